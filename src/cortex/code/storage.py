"""Transactions and inter-process locks, shared by the index database and the workspace database."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cortex.base.progress import Progress, ignore_progress
from cortex.base.system.file_lock import try_lock
from cortex.base.system.files import stat_or_none
from cortex.base.system.private_files import open_private
from cortex.db.connect import Tx, refuse_taken_over
from cortex.errors import Unavailable

BUSY_TIMEOUT_MS = 30_000
LOCK_SECONDS_MAX = 600

_LOCK_POLL_SECONDS = 0.02


class LockBusy(Unavailable):
    """Another process held a lock for longer than the caller could wait."""


@contextmanager
def transaction(db: Tx) -> Iterator[Tx]:
    """Open a write transaction, or a savepoint inside one. The write lock is taken first, so reads stay valid."""
    if db.in_transaction:
        with db:
            yield db
        return
    refuse_taken_over(db)
    db.execute("BEGIN IMMEDIATE")
    try:
        yield db
        db.execute("COMMIT")
        refuse_taken_over(db)
    finally:
        if not db.get_autocommit():
            db.execute("ROLLBACK")


@contextmanager
def unsynced_transaction(db: Tx) -> Iterator[Tx]:
    """Open a transaction that skips fsync. Its commit survives a killed process, but a power cut may undo it."""
    with ExitStack() as stack:
        if not db.in_transaction:
            stack.callback(db.pragma, "synchronous", db.pragma("synchronous"))
            db.pragma("synchronous", "NORMAL")
        yield stack.enter_context(transaction(db))


@contextmanager
def hold_lock(path: Path, progress: Progress = ignore_progress, deadline: float | None = None) -> Iterator[None]:
    """Hold a lock file. The system releases it if the process is killed. Raises LockBusy past the deadline."""
    deadline = time.monotonic() + LOCK_SECONDS_MAX if deadline is None else deadline
    handle = open_private(path, os.O_RDWR | os.O_CREAT, "try again")
    try:
        while True:
            with try_lock(handle) as acquired:
                if acquired:
                    yield
                    return
            if time.monotonic() > deadline:
                raise LockBusy(f"another process holds the lock {path}", "try again", retry_after_ms=1_000)
            progress(0, 0, "waiting for another process")
            time.sleep(_LOCK_POLL_SECONDS)
    finally:
        os.close(handle)


def identify_file(path: Path) -> tuple[int, int] | None:
    """Return a file's device and inode, which show whether an open database was deleted or replaced."""
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_dev, status.st_ino


def measure_database(path: Path) -> int:
    return sum(status.st_size for file in (path, Path(f"{path}-wal")) if (status := stat_or_none(file)))
