"""The plain backup of a server's client."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path

from msgspec import structs

from cortex.admin import private_backups
from cortex.admin.database_file import BackedUp, Backup
from cortex.base import times
from cortex.base.progress import ignore_progress
from cortex.db import backup
from cortex.db.connect import Tx
from cortex.errors import Corrupt, Forbidden
from cortex.memory.projects import private_record
from cortex.settings import Settings, kept_copies
from cortex.trust.ops.verification.restorable import find_restore_error


async def back_up(settings: Settings, request: Backup, on_node: Callable[[Backup], Awaitable[BackedUp]]) -> BackedUp:
    """Back up the server's database and the private one. Without an admin API key, back up only the latter."""
    private_backups.refuse_plain_backup(settings)
    began_at = times.now()
    target = Path(request.target)
    try:
        result = await on_node(request)
    except Forbidden:
        private_record.refuse_loss(settings)
        if not private_record.has_content(settings.private_db):
            raise
        result = await asyncio.to_thread(_back_up_private_facts, settings, target)
    else:
        error = await asyncio.to_thread(private_backups.add_to_node_backup, settings, target)
        result = structs.replace(result, bytes=(await asyncio.to_thread(target.stat)).st_size, private_error=error)
    await asyncio.to_thread(kept_copies.record_backup, settings, result.path, began_at)
    error = await find_restore_error(settings, ignore_progress, with_private=result.private_error is None)
    return structs.replace(result, restore_error=result.restore_error or error)


def _back_up_private_facts(settings: Settings, target: Path) -> BackedUp:
    def pack(copy: Tx) -> None:
        if error := private_backups.pack_personal_files(settings, copy):
            raise Corrupt(error, "no backup was written")

    with closing(private_backups.create_container()) as container:
        backup.copy_to(container, target, pack)
    note = f"{private_backups.PRIVATE_ONLY_NOTE}, and need an admin API key"
    return BackedUp(path=str(target.absolute()), bytes=target.stat().st_size, note=note)
