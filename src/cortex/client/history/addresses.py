"""Removes a server's folder when a clone disconnects, and moves it when the server has a new URL."""

import shutil
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from cortex.base.plurals import format_count
from cortex.client.history import checking, record
from cortex.client.history.checking import HistoryClient
from cortex.client.history.record import ServerHistory
from cortex.errors import Unavailable
from cortex.ops.client import recent_writes
from cortex.settings import Settings
from cortex.settings.connections import Connection, read_connections
from cortex.settings.server_folders import list_server_folders, locate_server_folder


async def leave_server(
    settings: Settings, leaving: Connection, remaining: list[Connection], check: Callable[[], Awaitable[ServerHistory]]
) -> list[str]:
    """Remove the copies of a connection's writes, and the record with its server's last project. Return any note.

    They stay while the copies may be the only ones, or else a restored server at a new URL would lose them.
    """
    folder = locate_server_folder(settings, leaving.url)
    is_last = all(connection.url != leaving.url for connection in remaining)
    copies = [write.fact for write in recent_writes.list_writes(folder) if is_last or leaving.binds(write.fact.project)]
    history = await check() if copies else record.read_history(folder)
    if history.awaits_acceptance or (copies and history.problem):
        reason = "its history has changed" if history.awaits_acceptance else "it could not be checked"
        kept = f"the record of {leaving.url} and {format_count(len(copies), 'copy', 'copies')} of your recent writes"
        return [f"kept {kept}, because {reason}; if you will not connect to that server again, delete {folder}"]
    try:
        recent_writes.remove_writes(folder, [fact.id for fact in copies])
        if is_last:
            with suppress(FileNotFoundError):
                shutil.rmtree(folder)
    except OSError as error:
        raise Unavailable(f"cannot remove the copies in {folder} ({error.strerror})", "delete them yourself") from None
    return []


async def check_new_address(client: HistoryClient) -> ServerHistory:
    """Check a server that was just connected. If the clone knows it from another URL, continue that record."""
    settings = client.settings
    folder = locate_server_folder(settings)
    is_known = record.read_history(folder).key is not None
    history = await checking.check_history(client)
    if is_known or history.key is None:
        return history
    connected = {locate_server_folder(settings, connection.url) for connection in read_connections(settings)}
    for former in set(list_server_folders(settings)) - connected:
        if record.list_nodes(record.read_history(former)) & record.list_nodes(history):
            async with checking.lock_history(settings):
                _move_files(former, folder)
            return await checking.check_history(client)
    return history


def _move_files(source: Path, target: Path) -> None:
    shutil.copytree(source, target, dirs_exist_ok=True, ignore=shutil.ignore_patterns(checking.LOCK))
    shutil.rmtree(source)
