"""Low-level copying of a database that is in use, for backup and restore."""

import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

import apsw

from cortex.base.system.files import create_file_at, read_start
from cortex.db.connect import Tx, query_value
from cortex.errors import Corrupt

# The facts that await a sweep. This must match the condition of the partial index.
UNSCRUBBED = "erased_at IS NOT NULL AND scrubbed_at IS NULL"
# With a rollback journal instead of a write-ahead log, the copy is a single file.
_SINGLE_FILE = "PRAGMA journal_mode = DELETE"
# Two bytes of the SQLite header specify whether the database uses a write-ahead log.
_JOURNAL_MODE_OFFSET = 18
_ROLLBACK_JOURNAL = b"\1\1"
# Only backups have these tables. They store the workspace databases and the private database as chunks.
PACKED_WORK_FILES = "CREATE TABLE packed_work_file (workspace TEXT NOT NULL, data BLOB NOT NULL) STRICT"
PACKED_PRIVATE_FILE = "CREATE TABLE packed_private_file (data BLOB NOT NULL) STRICT"
# This one stores small state files, such as the list of followed files.
PACKED_STATE_FILES = "CREATE TABLE packed_state_file (name TEXT NOT NULL, data BLOB NOT NULL) STRICT"


def read_memory_id(tx: Tx) -> str:
    """Return the random ID that identifies a database and its backups. Return "" before schema 8."""
    return str(query_value(tx, "SELECT hex(name) FROM answer_lock")) if tx.table_exists("main", "answer_lock") else ""


def is_raw_copy(path: Path) -> bool:
    """Check whether another tool, such as Litestream, copied this file. Cortex's backups have no write-ahead log."""
    return not read_start(path, _JOURNAL_MODE_OFFSET + len(_ROLLBACK_JOURNAL)).endswith(_ROLLBACK_JOURNAL)


def copy_to(tx: Tx, target: Path, extend: Callable[[Tx], None] | None = None) -> None:
    """Write a consistent copy of the database to `target`, with mode 0600.

    The copy is synced and checked before it gets its final name. `extend` may add data to it. Raises Conflict if
    `target` exists, Unavailable if it cannot be written, and Corrupt if the copy is damaged.
    """
    with create_file_at(target) as temporary:
        _copy(tx, temporary, extend)


def copy_pages(tx: Tx, target: Path) -> None:
    """Like `copy_to`, but copy damaged pages too."""
    with create_file_at(target) as temporary, closing(apsw.Connection(str(temporary))) as copy:
        overwrite(copy, tx)
        copy.execute(_SINGLE_FILE).fetchall()


def _copy(source: Tx, temporary: Path, extend: Callable[[Tx], None] | None) -> None:
    target = apsw.Connection(str(temporary))
    try:
        with target.backup("main", source, "main") as backup:
            backup.step(-1)
        target.execute(_SINGLE_FILE).fetchall()
        remove_traces(target)
        if extend:
            extend(target)
        check_integrity(target, str(temporary))
    finally:
        target.close()


@contextmanager
def open_unnamed_copy(source: Tx, folder: Path, extend: Callable[[Tx], None] | None = None) -> Iterator[BinaryIO]:
    """Yield a temporary copy of the database, created in `folder`.

    The file is unlinked while it is empty, so a killed process leaves no unencrypted copy behind.
    """
    with ExitStack() as stack:
        handle, name = tempfile.mkstemp(prefix=".copy-", dir=folder)
        stack.callback(Path(name).unlink, missing_ok=True)
        file = stack.enter_context(os.fdopen(handle, "rb+"))
        with closing(apsw.Connection(name)) as target:
            target.execute("PRAGMA journal_mode = OFF").fetchall()
            with suppress(PermissionError):  # Windows cannot unlink an open file
                Path(name).unlink()
            overwrite(target, source)
            file.seek(_JOURNAL_MODE_OFFSET)
            file.write(_ROLLBACK_JOURNAL)
            file.flush()
            target.release_memory()  # drop the cached header, which still says WAL mode
            remove_traces(target)
            if extend:
                extend(target)
        file.seek(0)
        yield file


def _awaits_sweep(tx: Tx) -> bool:
    return tx.table_exists("main", "fact") and bool(query_value(tx, f"SELECT 1 FROM fact WHERE {UNSCRUBBED} LIMIT 1"))


def remove_traces(copy: Tx) -> None:
    """Scrub a copy that was made while erased facts awaited their sweep."""
    if _awaits_sweep(copy):
        from cortex.db import separators  # imported late for fast start-up

        with copy:
            separators.replace_stale(copy, separators.list_stale(copy))
        copy.execute("PRAGMA temp_store = FILE; VACUUM")


def overwrite(target: Tx, source: Tx) -> None:
    """Replace the content of `target` with that of `source`. Other processes see this as one transaction."""
    with target.backup("main", source, "main") as backup:
        backup.step(-1)


def check_integrity(tx: Tx, path: str) -> None:
    problems = [row[0] for row in tx.execute("PRAGMA integrity_check(5)")]
    if problems != ["ok"]:
        raise Corrupt(f"{path} is damaged: {'; '.join(problems)}", "restore a backup with `cortex restore FROM`")
