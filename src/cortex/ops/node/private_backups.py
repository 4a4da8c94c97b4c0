"""Packs the private database into a backup of the shared one. It goes into a table that only backups have."""

from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import apsw

from cortex.base.system import files
from cortex.db import backup
from cortex.db.connect import Tx, connect
from cortex.db.sqlite_errors import translate
from cortex.errors import CortexError
from cortex.memory import private_facts
from cortex.settings import Settings

_PART_BYTES = 1 << 20


def pack_private_file(path: Path, target: Tx, busy_timeout_ms: int) -> str | None:
    """Add the private database at `path`, if any, to the backup `target`. Return an error message if that fails."""
    if not path.exists():
        return None
    try:
        with closing(connect(path, busy_timeout_ms=busy_timeout_ms)) as source:
            source.execute("BEGIN")
            backup.check_integrity(source, str(path))
            data = source.serialize("main")
    except (apsw.Error, CortexError) as error:
        cause = error if isinstance(error, CortexError) else translate(error, str(path))
        return f"the private database was left out: {cause.message}"
    if not data:  # empty: another process is creating it
        return None
    target.execute(backup.PACKED_PRIVATE_FILE)
    parts = ((data[start : start + _PART_BYTES],) for start in range(0, len(data), _PART_BYTES))
    target.executemany("INSERT INTO packed_private_file VALUES (?)", parts)
    return None


def add_to_node_backup(settings: Settings, target: Path) -> str | None:
    """Add the private database of `settings` to a backup from a server. Return an error message if that fails."""
    try:
        with closing(connect(target, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            tx.execute("BEGIN IMMEDIATE")
            error = pack_private_file(settings.db, tx, settings.busy_timeout_ms)
            tx.execute("COMMIT")
    except apsw.Error as cause:
        return f"the private database was left out: {translate(cause, str(target)).message}"
    return error


def unpack_private_file(settings: Settings, copy: Path) -> Path | None:
    """Extract the private database from a backup's working copy and erase it there. Return None if it has none."""
    path = copy.with_name("private.db")
    with closing(connect(copy, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
        if not tx.table_exists("main", "packed_private_file"):
            return None
        rows: Any = tx.execute("SELECT data FROM packed_private_file ORDER BY rowid")
        with files.create_file(path) as file:
            file.writelines(data for (data,) in rows)
        tx.execute("PRAGMA secure_delete = ON").fetchall()
        tx.execute("DROP TABLE packed_private_file")
    _carry_keeps_user(settings, path)
    return path


def _carry_keeps_user(settings: Settings, unpacked: Path) -> None:
    """Keep the `user` project private, even if the restored backup is from before it became private."""
    keeps = False
    # Ignore a damaged database here. The restore reports it.
    with suppress(apsw.Error, CortexError):
        if settings.private_db.exists():
            with closing(connect(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as current:
                keeps = private_facts.has_private_user_project(current)
    if keeps:
        with closing(connect(unpacked, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            private_facts.set_keeps_user(tx, keeps=True)
