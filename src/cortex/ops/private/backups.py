"""The private file inside a backup of the shared one, in a table that only backups have."""

from contextlib import closing
from pathlib import Path
from typing import Any

from cortex.db import backup
from cortex.db.connect import Tx, connect
from cortex.settings import Settings
from cortex.system import files

_PART_BYTES = 1 << 20


def pack_private_file(settings: Settings, target: Tx) -> None:
    """Add the private file, if there is one, to the backup `target`. Raises Corrupt if it is damaged."""
    if not settings.private_db.exists():
        return
    with closing(connect(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as source:
        source.execute("BEGIN")
        backup.check_integrity(source, str(settings.private_db))
        data = source.serialize("main")
    target.execute(backup.PACKED_PRIVATE_FILE)
    parts = ((data[start : start + _PART_BYTES],) for start in range(0, len(data), _PART_BYTES))
    target.executemany("INSERT INTO packed_private_file VALUES (?)", parts)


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
    return path
