"""The parts of a backup that belong to this machine's owner: the private database and the followed files.

They go into tables that only backups have.
"""

from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import apsw

from cortex.base.system import files
from cortex.db import backup
from cortex.db.connect import Tx, connect, connect_reader, query_value
from cortex.db.sqlite_errors import translate
from cortex.errors import Corrupt, CortexError, Invalid
from cortex.memory.projects import private_record
from cortex.settings import Settings, state_files

PRIVATE_ONLY_NOTE = "only your private facts are in this backup; the shared facts are on the server"

_PART_BYTES = 1 << 20
_CONTAINER_ID = 0x43747850  # "CtxP"


def refuse_plain_backup(settings: Settings) -> None:
    if settings.backup_passphrase is not None:
        raise Invalid(
            "cannot write an unencrypted backup, because a passphrase is set",
            "run `cortex backup --all` on the machine that has the database, or unset CORTEX_BACKUP_PASSPHRASE",
        )


def pack_personal_files(settings: Settings, target: Tx) -> str | None:
    """Add the private database and the state files to a backup. Return an error message if the former is left out."""
    target.execute("DROP TABLE IF EXISTS packed_private_file; DROP TABLE IF EXISTS packed_state_file")
    if entries := state_files.list_entries(settings, "every"):
        target.execute(backup.PACKED_STATE_FILES)
        for name, path in entries.items():
            with suppress(FileNotFoundError):  # its source has just been removed
                target.execute("INSERT INTO packed_state_file VALUES (?, ?)", (name, path.read_bytes()))
    if loss := private_record.find_loss(settings):
        return f"{loss.message}, so the backup has no private facts; {loss.hint}"
    return _pack_private_file(settings.private_db, target, settings.busy_timeout_ms)


def _pack_private_file(path: Path, target: Tx, busy_timeout_ms: int) -> str | None:
    """Add the private database at `path`, if any, to the backup `target`. Return an error message if that fails."""
    try:
        if files.stat_or_none(path) is not None:
            with closing(connect_reader(path, busy_timeout_ms=busy_timeout_ms)) as source:
                _stream_database(source, target)
    except (apsw.Error, CortexError) as error:
        target.execute("DROP TABLE IF EXISTS packed_private_file")
        cause = error if isinstance(error, CortexError) else translate(error, str(path))
        return f"the private database was left out: {cause.message}"
    return None


def _stream_database(source: Tx, target: Tx) -> None:
    source.execute("BEGIN")
    backup.check_integrity(source, source.filename)
    if not query_value(source, "PRAGMA page_count"):  # another process is creating it
        return
    # The database's own disk may be full, which is a reason for a backup.
    with backup.open_unnamed_copy(source, Path(target.filename).parent) as copy:
        target.execute(backup.PACKED_PRIVATE_FILE)
        while part := copy.read(_PART_BYTES):
            target.execute("INSERT INTO packed_private_file VALUES (?)", (part,))


def add_to_node_backup(settings: Settings, target: Path) -> str | None:
    """Like `pack_personal_files`, for a backup that a server has sent."""
    try:
        with closing(connect(target, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            tx.execute("BEGIN IMMEDIATE")
            error = pack_personal_files(settings, tx)
            tx.execute("COMMIT")
    except apsw.Error as cause:
        return f"the private database was left out: {translate(cause, str(target)).message}"
    return error


def create_container() -> Tx:
    """Create the start of a backup that has no shared database.

    It has its own application id, so that no version of Cortex restores it as an empty shared database.
    """
    container = apsw.Connection(":memory:")
    container.execute(f"PRAGMA application_id = {_CONTAINER_ID}")
    return container


def is_private_only(tx: Tx) -> bool:
    return bool(query_value(tx, "PRAGMA application_id") == _CONTAINER_ID)


def unpack_private_file(tx: Tx, path: Path) -> Path | None:
    """Extract a backup's private database to `path`. Return None if it has none."""
    if not tx.table_exists("main", "packed_private_file"):
        return None
    rows: Any = tx.execute("SELECT data FROM packed_private_file ORDER BY rowid")
    with files.create_file(path) as file:
        file.writelines(data for (data,) in rows)
    with closing(connect(path, busy_timeout_ms=0)) as unpacked:
        backup.check_integrity(unpacked, "the private database in the backup")
    return path


def read_state_files(tx: Tx) -> dict[str, bytes]:
    """Return the content of a backup's state files by their entry names."""
    if not tx.table_exists("main", "packed_state_file"):
        return {}
    entries = {}
    for name, data in tx.execute("SELECT name, data FROM packed_state_file"):
        if not (isinstance(name, str) and isinstance(data, bytes) and state_files.is_entry(name, "every")):
            raise Corrupt(f"the backup contains an unexpected entry: {str(name)[:200]!r}", "nothing was changed")
        entries[name] = data
    return entries
