"""Copies of a file while it is in use, and putting one back: both verified before they count."""

import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

import apsw

from cortex.base.system.files import new_file_at
from cortex.db.connect import Tx, value
from cortex.errors import Corrupt

# With the journal in the main file, a copy is one file.
_SINGLE_FILE = "PRAGMA journal_mode = DELETE"
# Two bytes of the SQLite header say whether a file needs a write-ahead log.
_JOURNAL_MODE_OFFSET, _ROLLBACK_JOURNAL = 18, b"\1\1"
# The tables that only backups have: the work files of code memory and the private file, in parts.
PACKED_WORK_FILES = "CREATE TABLE packed_work_file (workspace TEXT NOT NULL, data BLOB NOT NULL) STRICT"
PACKED_PRIVATE_FILE = "CREATE TABLE packed_private_file (data BLOB NOT NULL) STRICT"


def read_memory_id(tx: Tx) -> str:
    """What a memory file has in common with its backups, and with no other file. Empty before schema 8."""
    return str(value(tx, "SELECT hex(name) FROM answer_lock")) if tx.table_exists("main", "answer_lock") else ""


def copy_to(tx: Tx, target: Path, extend: Callable[[Tx], None] | None = None) -> None:
    """Write a consistent copy of the open file to `target` (mode 0600), synced and checked before it takes that name.

    `extend` may add to the copy.
    Raises Conflict where `target` exists, Unavailable where it cannot be written, Corrupt where the copy is damaged.
    """
    with new_file_at(target) as temporary:
        _copy(tx, temporary, extend)


def _copy(source: Tx, temporary: Path, extend: Callable[[Tx], None] | None) -> None:
    target = apsw.Connection(str(temporary))
    try:
        with target.backup("main", source, "main") as backup:
            backup.step(-1)
        target.execute(_SINGLE_FILE).fetchall()
        if extend:
            extend(target)
        check_integrity(target, str(temporary))
    finally:
        target.close()


@contextmanager
def open_unnamed_copy(source: Tx, folder: Path, extend: Callable[[Tx], None] | None = None) -> Iterator[BinaryIO]:
    """A copy of the open file, made in `folder` and unlinked while still empty, so that a kill leaves no plain text."""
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
            if extend:
                target.release_memory()  # drops the cached header, which asks for a write-ahead log
                extend(target)
        file.seek(0)
        yield file


def overwrite(target: Tx, source: Tx) -> None:
    """Replace the content of the open file `target` by that of `source`, in one transaction for other processes."""
    with target.backup("main", source, "main") as backup:
        backup.step(-1)


def check_integrity(tx: Tx, path: str) -> None:
    """Raise Corrupt with SQLite's first findings if the file's structure is not sound."""
    found = [row[0] for row in tx.execute("PRAGMA integrity_check(5)")]
    if found != ["ok"]:
        raise Corrupt(f"{path} is damaged: {'; '.join(found)}", "restore a backup with `cortex restore FROM`")
