"""The private file inside a backup of the shared one, in a table that only backups have."""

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
    """Add the private file `path`, if it exists, to the backup `target`. Returns why it had to be left out."""
    if not path.exists():
        return None
    try:
        with closing(connect(path, busy_timeout_ms=busy_timeout_ms)) as source:
            source.execute("BEGIN")
            backup.check_integrity(source, str(path))
            data = source.serialize("main")
    except (apsw.Error, CortexError) as error:
        cause = error if isinstance(error, CortexError) else translate(error, str(path))
        return f"the private file was left out: {cause.message}"
    if not data:  # empty: another process is creating it
        return None
    target.execute(backup.PACKED_PRIVATE_FILE)
    parts = ((data[start : start + _PART_BYTES],) for start in range(0, len(data), _PART_BYTES))
    target.executemany("INSERT INTO packed_private_file VALUES (?)", parts)
    return None


def add_to_node_backup(settings: Settings, target: Path) -> str | None:
    """Add the private file, which `settings` are of, to a backup from a node. Returns why it had to be left out."""
    try:
        with closing(connect(target, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            tx.execute("BEGIN IMMEDIATE")
            error = pack_private_file(settings.db, tx, settings.busy_timeout_ms)
            tx.execute("COMMIT")
    except apsw.Error as cause:
        return f"the private file was left out: {translate(cause, str(target)).message}"
    return error


def unpack_private_file(settings: Settings, copy: Path) -> Path | None:
    """Take the private file out of a backup's working copy, leaving no trace there. None if it has none."""
    path = copy.with_name("private.db")
    with closing(connect(copy, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
        if not tx.table_exists("main", "packed_private_file"):
            return None
        rows: Any = tx.execute("SELECT data FROM packed_private_file ORDER BY rowid")
        with files.new_file(path) as file:
            file.writelines(data for (data,) in rows)
        tx.execute("PRAGMA secure_delete = ON").fetchall()
        tx.execute("DROP TABLE packed_private_file")
    _carry_keeps_user(settings, path)
    return path


def _carry_keeps_user(settings: Settings, unpacked: Path) -> None:
    """A backup from before `user` became private must not start sharing it again."""
    keeps = False
    # A damaged file is left to the restore, which reports it.
    with suppress(apsw.Error, CortexError):
        if settings.private_db.exists():
            with closing(connect(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as current:
                keeps = private_facts.keeps_user(current)
    if keeps:
        with closing(connect(unpacked, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            private_facts.set_keeps_user(tx, keeps=True)
