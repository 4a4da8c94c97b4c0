"""SQLite connections with Cortex's settings, and handling of missing, unrelated or read-only files."""

import errno
import os
import stat
import sys
import time
import urllib.parse
import weakref
from collections.abc import Callable, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any

import apsw

from cortex.base import limits, rule_scopes
from cortex.base.system import folder_identity, forks
from cortex.base.system.files import stat_or_none
from cortex.db import mount_lock
from cortex.db.idle_file import open_if_idle
from cortex.db.mount_record import SUFFIX
from cortex.db.sqlite_errors import is_out_of_space, translate
from cortex.errors import Invalid, Unavailable

# The write-ahead log is checkpointed after this many 4 KiB pages. A checkpoint writes each changed page only once, so a
# longer log is cheaper: 4,000 pages instead of the default 1,000 made stores 10% faster, and 8,000 a little more.
LOG_PAGES = 8_000
# The size of the prepared statement cache. The statements for stores and for commits must all fit.
STATEMENTS = 300

# Domain functions take a `Tx`: a connection with an open transaction.
type Tx = apsw.Connection

APPLICATION_ID = 0x43747831  # "Ctx1" in the file header, which identifies a Cortex database

_LOG_POLL_SECONDS = 0.005
_OPEN_RETRIES = 20

# secure_delete overwrites deleted data. temp_store keeps sorted text out of temporary files. trusted_schema stops the
# schema of a malicious database from calling functions. fullfsync makes macOS empty the drive's cache too.
_PRAGMAS = """
PRAGMA foreign_keys = ON;
PRAGMA secure_delete = ON;
PRAGMA synchronous = FULL;
PRAGMA fullfsync = ON;
PRAGMA temp_store = MEMORY;
PRAGMA trusted_schema = OFF;
PRAGMA cell_size_check = ON;
"""

_ROWS_IN_STATEMENT = 25


class _TrackedConnection(apsw.Connection):
    """A connection that is listed in `_open_connections`, and holds its mount lock, until it is closed."""

    lock: mount_lock.MountLock | None = None

    def close(self, force: bool = False) -> None:
        if is_taken_over(self):
            # The log under this name now belongs to the other side.
            self.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        super().close(force)
        _open_connections.pop(weakref.ref(self), None)
        if (lock := self.lock) is not None:
            self.lock = None
            lock.release()

    def __del__(self) -> None:
        if self.lock is not None:
            self.close(force=True)


_open_connections: dict[weakref.ref[apsw.Connection], Path] = {}
# The connections that were open during a fork. Even closing one could damage its database, so they stay referenced.
_inherited: dict[apsw.Connection | None, Path] = {}


def is_connected(path: Path) -> bool:
    return path in _open_connections.copy().values()


def is_taken_over(connection: apsw.Connection | None) -> bool:
    """Check whether another system has taken over the connection's database (see mount_lock.py)."""
    lock = connection.lock if isinstance(connection, _TrackedConnection) else None
    return lock is not None and lock.is_lost()


def refuse_taken_over(connection: apsw.Connection | None) -> None:
    """Raise Unavailable if another system has taken over. Call this before a write, and again before confirming it."""
    lock = connection.lock if isinstance(connection, _TrackedConnection) else None
    if lock is not None:
        lock.refuse_lost()


def record_inherited() -> None:
    """Make a forked child refuse the databases that its parent could not close (see base/system/forks.py)."""
    _inherited.update({reference(): path for reference, path in _open_connections.copy().items()})


def create_file(path: Path) -> None:
    """Create an empty file with mode 0600 unless it exists. SQLite gives -wal and -shm the same mode."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_RDWR, 0o600))
    except FileExistsError:
        if not _database_exists(path):
            raise Unavailable(f"{path.parent} is not a folder", "pass a path inside a folder") from None
    except OSError as error:
        raise Unavailable(f"cannot create {path}: {error.strerror}", "pass another --db") from None


def connect(
    path: Path, *, busy_timeout_ms: int, vfs: str | None = None, pages_kib: int = limits.PAGES_KIB
) -> apsw.Connection:
    """Connect to an existing database, read-only if the file is not writable.

    Raises Invalid for a folder or a file that is not SQLite, and Unavailable if it cannot be opened.
    """
    if path in _inherited.values():
        raise Unavailable(
            f"cannot use {path}: this process was forked during a transaction",
            "fork when no long call is running, or start processes with the method `spawn`",
        )
    if not _database_exists(path):
        raise Unavailable(f"database {path} does not exist", "create it with `cortex init`")
    # Retry, because a read-only open fails while the file's owner creates or removes the write-ahead log.
    for _ in range(0 if is_writable(path) else _OPEN_RETRIES):
        try:
            return _connect_once(path, busy_timeout_ms, vfs, pages_kib)
        except Unavailable as error:
            if isinstance(error.__cause__, apsw.BusyError):
                raise
            time.sleep(_LOG_POLL_SECONDS)
    return _connect_once(path, busy_timeout_ms, vfs, pages_kib)


def connect_reader(
    path: Path, *, busy_timeout_ms: int, vfs: str | None = None, pages_kib: int = limits.PAGES_KIB
) -> apsw.Connection:
    """Like `connect`, but return a read-only connection if the disk has no room for SQLite's -wal and -shm files."""
    try:
        return connect(path, busy_timeout_ms=busy_timeout_ms, vfs=vfs, pages_kib=pages_kib)
    except Unavailable as error:
        if not is_out_of_space(error):
            raise
        connection = open_if_idle(path)
        if connection is None:
            raise
    return _configure(connection, path, busy_timeout_ms, pages_kib)


def connect_in_memory() -> apsw.Connection:
    """Open an empty database in memory. It checks no foreign keys, so that it can hold a part of the rows."""
    connection = apsw.Connection(":memory:", statementcachesize=STATEMENTS)
    _configure(connection, Path(":memory:"), 0, limits.PAGES_KIB).execute("PRAGMA foreign_keys = OFF")
    return connection


def _connect_once(path: Path, busy_timeout_ms: int, vfs: str | None, pages_kib: int) -> apsw.Connection:
    try:
        with forks.GATE.delay_fork():
            connection = _open(path, vfs)
            if isinstance(connection, _TrackedConnection):
                _open_connections[weakref.ref(connection, _untrack)] = path
    except apsw.Error as error:
        raise translate(error, str(path)) from error
    return _configure(connection, path, busy_timeout_ms, pages_kib)


def _untrack(reference: weakref.ref[apsw.Connection]) -> None:
    _open_connections.pop(reference, None)


def _configure(connection: apsw.Connection, path: Path, busy_timeout_ms: int, pages_kib: int) -> apsw.Connection:
    try:
        set_lock_wait(connection, busy_timeout_ms)
        # Without this, SQLite plans some queries by their bound values and prepares the statement again for each value.
        # That includes the statements that FTS5 runs internally for each word.
        connection.config(apsw.SQLITE_DBCONFIG_ENABLE_QPSG, 1)
        measure_row: Callable[..., int] = rule_scopes.measure_row
        is_rule_document: Callable[..., bool] = rule_scopes.is_rule_document
        connection.create_scalar_function(rule_scopes.DISTANCE_FUNCTION, measure_row, deterministic=True)
        connection.create_scalar_function(rule_scopes.IS_RULE_FUNCTION, is_rule_document)
        connection.execute(
            f"{_PRAGMAS} PRAGMA cache_size = -{pages_kib}; PRAGMA wal_autocheckpoint = {LOG_PAGES}"
        ).fetchall()  # if a pragma returns a row, the later pragmas run only after that row is read
    except apsw.Error as error:
        connection.close()
        raise translate(error, str(path)) from error
    return connection


def set_lock_wait(connection: apsw.Connection, wait_ms: int) -> None:
    """Set how long a statement waits for another connection's lock."""
    connection.set_busy_timeout(wait_ms)
    if sys.platform == "win32":
        # Poll instead of blocking. Wine does not wake a blocked waiter when the lock is released.
        connection.setlk_timeout(0, 0)


def is_writable(path: Path) -> bool:
    """Check write access to the database and to its folder, which holds the write-ahead log."""
    return os.access(path, os.W_OK) and os.access(path.parent, os.W_OK)


def _database_exists(path: Path) -> bool:
    status = stat_or_none(path)
    if status is None and path.is_symlink():
        raise Unavailable(f"{path} is a broken symlink to {path.readlink()}", "fix or remove the link")
    if status is None:
        return False
    if not stat.S_ISREG(status.st_mode):
        raise Invalid(
            f"{path} is a {'folder' if stat.S_ISDIR(status.st_mode) else 'device or pipe'}, not a database",
            "pass the path of a file",
            reason="unreadable_database",
        )
    if status.st_nlink > 1:
        # A shared folder may still count the temporary link through which the file was just created.
        folder_identity.refresh_status(str(path))
        status = stat_or_none(path) or status
    if status.st_nlink > 1:
        # Each hard link would get its own write-ahead log. Two logs would corrupt the database.
        raise Unavailable(
            f"cannot open {path}: it has {status.st_nlink} hard links", "remove the other hard links, then try again"
        )
    return True


def _open(path: Path, vfs: str | None) -> apsw.Connection:
    flags = apsw.SQLITE_OPEN_URI | apsw.SQLITE_OPEN_NOMUTEX
    size = STATEMENTS
    if is_writable(path):
        return open_locked(path, flags=flags | apsw.SQLITE_OPEN_READWRITE, vfs=vfs, statementcachesize=size)
    if not os.access(path.parent, os.W_OK) and (idle := open_if_idle(path)) is not None:
        return idle
    uri = f"file:{urllib.parse.quote(str(path))}?mode=ro"
    return _TrackedConnection(uri, flags=flags | apsw.SQLITE_OPEN_READONLY, vfs=vfs, statementcachesize=size)


def open_locked(path: Path, **options: Any) -> apsw.Connection:
    """Open an existing database without Cortex's settings. Raises Unavailable if another system has it open."""
    attempts = 0
    while True:
        try:
            lock = mount_lock.acquire(path)
            break
        except OSError as error:
            attempts += 1
            # A sandbox can forbid writes although `os.access` allows them. A reader needs no lock.
            connection = _TrackedConnection(str(path), **options)
            if connection.readonly("main"):
                return connection
            connection.close()
            # A new lock file gets its mode a moment later, and Windows denies access to one that is being removed.
            if not isinstance(error, PermissionError) or attempts > _OPEN_RETRIES:
                kind = apsw.FullError if error.errno in (errno.ENOSPC, errno.EDQUOT) else apsw.CantOpenError
                raise kind(f"{path}{SUFFIX}: {error.strerror}") from error
            time.sleep(_LOG_POLL_SECONDS)
    try:
        connection = _TrackedConnection(str(path), **options)
    except BaseException:  # re-raised below
        lock.release()
        raise
    connection.lock = lock
    lock.refuse_lost()  # The first read would reset the shared memory of a side that has taken over meanwhile.
    return connection


def enable_wal(connection: apsw.Connection, wait_ms: int) -> None:
    """Switch to write-ahead logging, which lets reads run during a write. The mode is persistent.

    SQLite ignores the busy timeout here and fails at once if another process is also switching, so this retries.
    """
    deadline = time.monotonic() + wait_ms / 1000
    while query_value(connection, "PRAGMA journal_mode") != "wal":
        try:
            connection.execute("PRAGMA journal_mode = WAL").fetchall()
        except apsw.BusyError:
            if time.monotonic() > deadline:
                raise
            time.sleep(_LOG_POLL_SECONDS)


type Bindings = Sequence[Any] | Mapping[str, Any]


def query_value(tx: Tx, sql: str, bindings: Bindings = ()) -> Any:
    row = tx.execute(sql, bindings).fetchone()
    return None if row is None else row[0]


def query_integer(tx: Tx, sql: str, bindings: Bindings = ()) -> int:
    result = query_value(tx, sql, bindings)
    assert isinstance(result, int), f"{sql} gave {result!r}"
    return result


def insert_rows(tx: Tx, insert: str, rows: Sequence[tuple[Any, ...]]) -> None:
    """Insert rows like `executemany`. The `insert` statement must end with the VALUES clause for one row."""
    batched_count = len(rows) - len(rows) % _ROWS_IN_STATEMENT
    if batched_count:
        multi_row_insert = insert + f",{insert.rpartition('VALUES')[2]}" * (_ROWS_IN_STATEMENT - 1)
        for start in range(0, batched_count, _ROWS_IN_STATEMENT):
            tx.execute(multi_row_insert, tuple(chain.from_iterable(rows[start : start + _ROWS_IN_STATEMENT])))
    tx.executemany(insert, rows[batched_count:])
