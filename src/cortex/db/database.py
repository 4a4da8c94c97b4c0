"""An open database with one writer and several readers, used through `read(fn)` and `write(fn)`."""

import asyncio
import threading
from collections.abc import Callable, Hashable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

import apsw

from cortex.base import limits, tracing
from cortex.base.system import blocking, forks
from cortex.base.system.files import stat_or_none
from cortex.db import migrate, mount_lock
from cortex.db.backup import check_integrity, copy_to
from cortex.db.brief_reads import BriefReads
from cortex.db.connect import (
    Tx,
    connect,
    connect_reader,
    create_file,
    enable_wal,
    is_connected,
    is_taken_over,
    is_writable,
    refuse_taken_over,
    set_lock_wait,
)
from cortex.db.idle_file import is_outdated
from cortex.db.readers import BUSY, Readers
from cortex.db.sqlite_errors import translate
from cortex.db.writer import Scope, Writer
from cortex.errors import Corrupt, CortexError, Unavailable

SCRUB_WAIT_MS = 1_000
SCHEMA_COPIES_MAX = 100
LOOKUPS_CACHED_MAX = 10_000
_VERSIONS_PER_CONNECTION = 1 << 32


class Database:
    """An open database. Create one with `Database.open`."""

    # Replaced by `expire_versions`.
    _call: ClassVar[object] = None

    def __init__(
        self,
        path: Path,
        open_connection: Callable[[], apsw.Connection],
        open_reader: Callable[[], apsw.Connection],
        writer: Writer,
        readers: Readers,
        schema_backup: Path | None,
        watch: apsw.Connection | None,
    ) -> None:
        self.path = path
        self.sweep_lock_path = f"{path}.sweep-lock"
        # The backup taken before a schema migration, or None if no migration ran.
        self.kept = schema_backup
        self._open_connection = open_connection
        self._open_reader = open_reader
        self._writer = writer
        self._readers = readers
        self._brief_reads = BriefReads(readers)
        # This connection never writes, so its `data_version` changes with every commit.
        self._watch: apsw.Connection | None = self._open_watch(watch)
        # Each new connection counts from the start, so this offset keeps a version from being repeated.
        self._version_offset = 0
        self._watch_lock = threading.Lock()
        # The event loop, the latest call, and the version that is cached for the loop's current iteration.
        self._round: tuple[asyncio.AbstractEventLoop | None, object, int | None] = None, None, None
        # A version, and the results of `try_read_cached` at that version.
        self._lookups: tuple[int | None, dict[Hashable, Any]] = None, {}
        self._is_closed = False
        forks.GATE.owners.add(self)

    @classmethod
    def open(
        cls,
        path: Path,
        *,
        create: bool = True,
        readers: int = limits.READERS_MAX,
        batch_ops: int = limits.BATCH_OPS_MAX,
        busy_timeout_ms: int = limits.BUSY_TIMEOUT_MS,
        vfs: str | None = None,
        pages_kib: int = limits.PAGES_KIB,
        migrations: tuple[migrate.Migration, ...] | None = None,
    ) -> Database:
        """Open `path`, creating or migrating it if needed. An older database is backed up before migration.

        Raises Invalid if the file is not a Cortex database, and Corrupt if it is damaged. Raises Unavailable if it is
        locked, has a newer schema, or is missing and `create` is false.
        """
        known = migrations if migrations is not None else migrate.load_migrations()
        if create and stat_or_none(path) is None:
            create_file(path)
        mount_lock.refuse_file_mount(path)

        def open_connection() -> apsw.Connection:
            return connect(path, busy_timeout_ms=busy_timeout_ms, vfs=vfs, pages_kib=pages_kib)

        def open_reader() -> apsw.Connection:
            return connect_reader(path, busy_timeout_ms=busy_timeout_ms, vfs=vfs, pages_kib=pages_kib)

        try:
            # Each connection parses the schema, which takes milliseconds, so the first one is used again.
            watch = _open_if_current(open_reader, path, known, busy_timeout_ms)
            schema_backup = None if watch else _prepare_schema(open_connection, path, known, busy_timeout_ms)
        except apsw.Error as error:
            raise translate(error, str(path)) from error
        writer = Writer(str(path), open_connection, len(known), batch_ops)
        writer.start()
        pool = Readers(str(path), open_reader, readers)
        return cls(path, open_connection, open_reader, writer, pool, schema_backup, watch)

    async def write[T](self, run: Callable[[Tx], T]) -> T:
        """Run `run` in the writer's next transaction, and return its result after COMMIT.

        A write that has started runs to completion even if the caller is cancelled.
        """
        return await self.write_in_scope(nullcontext, run)

    async def write_in_scope[S, T](self, scope: Scope[S], run: Callable[[S], T]) -> T:
        """Like `write`, but pass `run` the context that `scope` builds from the transaction.

        Consecutive writes in one transaction share the context if they have the same scope. The context is entered
        before the first of these writes. It is exited after the last, before any other write runs.
        """
        with tracing.start_span("database.write"):
            result: T = await self._writer.submit(run, scope)
        return result

    async def read[T](self, run: Callable[[Tx], T]) -> T:
        """Run `run` on a snapshot that includes all earlier commits from every process."""
        result: T
        with tracing.start_span("database.read"):
            if blocking.is_blocking_call():
                try:
                    result = self._readers.try_run(run)
                finally:
                    if blocking.is_interrupted():
                        await asyncio.sleep(0)  # receive the cancellation
                if result is not BUSY:
                    return result
            reading = self._readers.submit(run)
            try:
                result = await asyncio.wrap_future(reading.future)
            except asyncio.CancelledError:
                reading.interrupt()
                raise
        return result

    def read_blocking[T](self, run: Callable[[Tx], T]) -> T:
        """Like `read`, for a background thread that has no event loop."""
        result: T = self._readers.submit(run).future.result()
        return result

    async def read_briefly[T](self, run: Callable[[Tx], T]) -> T:
        """Like `read`, but first try on a server's event loop, where a read of a few milliseconds costs less.

        `run` must spend its time in SQLite, which can be interrupted, and must be safe to call twice.
        """
        with tracing.start_span("database.read"):
            result: T = await self._brief_reads.try_run(run)
        return await self.read(run) if result is BUSY else result

    async def read_with[T](self, other: Database, run: Callable[[Tx, Tx], T]) -> T:
        """Run `run` on snapshots of this database and `other`. Always nest two databases in the same order."""
        try:
            result: T = await self.read(lambda tx: other._readers.submit(partial(run, tx)).future.result())
        except Corrupt:
            await asyncio.to_thread(self.check_structure)  # The error names `other`, whichever of the two is damaged.
            raise
        return result

    def version(self) -> int | None:
        """Return a number that changes whenever any process commits. Return None if reading it would block.

        This takes microseconds, so it may be called on the event loop. The value is then cached for one loop iteration.
        That is safe because all requests handled in an iteration arrived before it began.
        """
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            return self.try_read_now(self._read_version)
        if blocking.is_blocking_call():  # the whole call may be one iteration
            return self.try_read_now(self._read_version)
        call = self._call
        cached_loop, cached_call, version = self._round
        if cached_loop is not loop:
            loop.call_soon(self._end_round)
        if cached_loop is not loop or cached_call is not call:
            version = self.try_read_now(self._read_version)
            self._round = loop, call, version
        return version

    def get_iteration(self) -> object:
        """Return an object that stays the same while the result of `version` is cached, and otherwise a new one."""
        current = self._round
        return object() if current[0] is None else current

    @classmethod
    def expire_versions(cls) -> None:
        """Make every database read its version again. Unlike a request, a program's call can begin in mid-iteration."""
        cls._call = object()

    def _read_version(self, tx: Tx) -> int:
        version: int = tx.execute("PRAGMA data_version").get
        return self._version_offset + version

    def order_writes(self, take_turn: Callable[[], AbstractContextManager[object]]) -> None:
        """Run each write transaction inside `take_turn`, which waits for the writers of other processes."""
        self._writer.take_turn = take_turn

    def is_replaced(self) -> bool:
        """Check whether the path now leads to another file, as after the restore of a deleted database."""
        with self._watch_lock:
            return self._writer.is_replaced() or is_taken_over(self._watch)

    def refuse_replaced(self) -> None:
        """Raise Unavailable if the file was replaced. The open one would never see a later erasure or revocation."""
        self._writer.refuse_replaced()
        with self._watch_lock:
            refuse_taken_over(self._watch)

    def _end_round(self) -> None:
        self._round = None, None, None

    def try_read_now[T](self, lookup: Callable[[Tx], T]) -> T | None:
        """Run a lookup that takes microseconds, such as one row by key. Return None if it would block.

        This may be called on the event loop.
        """
        with self._watch_lock:
            if self._watch is None or is_outdated(self._watch):
                return None
            try:
                return lookup(self._watch)
            except apsw.Error, Unavailable:
                return None  # the caller falls back to a normal read, which reports the error

    def try_read_cached[T](self, lookup: Callable[..., T], *arguments: Hashable) -> T | None:
        """Like `try_read_now`, but reuse the result of `lookup(tx, *arguments)` for as long as `version` is the same.

        The result must be immutable, and must not contain the text of a fact.
        """
        version = self.version()
        cached_at, results = self._lookups
        if version is None or version != cached_at:
            results = {}
            self._lookups = version, results
        result: T | None = results.get((lookup, arguments))
        if result is None:
            # This read may be newer than `version`. If so, the version has changed and the next call reads again.
            result = self.try_read_now(lambda tx: lookup(tx, *arguments))
            if len(results) < LOOKUPS_CACHED_MAX:
                results[lookup, arguments] = result
        return result

    def wait_for_readers(self, seconds: float = 0) -> bool:
        """Return False if a long reader keeps the log from being emptied. Call this off the event loop."""
        from cortex.db import restore_journal  # only an erasure needs it

        with self._open_temporary_connection() as connection, suppress(apsw.FullError, apsw.IOError):
            return restore_journal.wait_for_readers(connection, max(seconds, SCRUB_WAIT_MS / 1_000))
        return False

    def empty_log(self) -> bool:
        """Checkpoint and truncate the write-ahead log.

        Returns False if a reader still uses the log or the disk write fails. It waits for readers, so call it off
        the event loop.
        """
        if not self.wait_for_readers():
            return False
        with self._open_temporary_connection() as connection:
            set_lock_wait(connection, SCRUB_WAIT_MS)
            try:
                connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
            except apsw.BusyError, apsw.FullError, apsw.IOError:
                return False
        return True

    def is_locked(self, wait_ms: int) -> bool:
        """Check whether a writer still holds the lock after `wait_ms`. Call this off the event loop."""
        with self._open_temporary_connection() as connection:
            set_lock_wait(connection, wait_ms)
            try:
                connection.execute("BEGIN IMMEDIATE; ROLLBACK")
            except apsw.BusyError:
                return True
        return False

    def clear_unused_space(self, retry_seconds: float = 0) -> bool:
        """Remove deleted data from the file and its log, without blocking writers for long. Call it off the event loop.

        Return False if a reader is still in the way after `retry_seconds`, or if a close or a fork interrupts this.
        """
        from cortex.db import unused_space  # only an erasure needs it

        def is_stopped() -> bool:
            return self._is_closed or forks.GATE.is_closed

        if not self.wait_for_readers(retry_seconds):
            return False
        with ExitStack() as stack:
            connections = [stack.enter_context(self._open_temporary_connection()) for _ in range(3)]
            # Closing a file that was opened directly would drop this process's locks on it.
            file = apsw.VFSFile("", str(self.path), [apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_MAIN_DB, 0])
            stack.callback(file.xClose)
            self.refuse_replaced()
            if unused_space.is_supported(connections[0], file):
                clearer = unused_space.SpaceClearer(connections, file, is_stopped)
                try:
                    if not clearer.run(lock_seconds=SCRUB_WAIT_MS / 1_000, retry_seconds=retry_seconds):
                        return False
                except apsw.BusyError, apsw.FullError, apsw.IOError:
                    return False
            else:
                self.rewrite()
        return unused_space.retry(self.empty_log, retry_seconds, is_stopped)

    def rewrite(self) -> None:
        """Rewrite every page, so that no deleted data remains in unused space.

        This needs the time and disk space of a full copy. Call it off the event loop.
        """
        with self._open_temporary_connection() as connection:
            # The database may not fit in memory, so use a temporary file. That is safe here: SQLite unlinks the file
            # after opening it, and the file holds no deleted data.
            connection.execute("PRAGMA temp_store = FILE")
            connection.execute("VACUUM")

    def check_structure(self) -> None:
        """Raise Corrupt if any page or index is damaged. Call this off the event loop.

        The check opens a new connection. On a connection that has already read the index, FTS5 uses cached state and
        would report another connection's change as damage.
        """
        with self._open_temporary_connection() as connection:
            check_integrity(connection, str(self.path))

    @property
    def writes_waiting(self) -> int:
        return self._writer.waiting

    @property
    def reads_waiting(self) -> int:
        return self._readers.waiting

    def are_writes_overloaded(self) -> bool:
        return self._writer.pace.is_overloaded(self._writer.waiting)

    def are_reads_overloaded(self) -> bool:
        return self._readers.pace.is_overloaded(self._readers.waiting) or self._brief_reads.is_overloaded()

    @property
    def writable(self) -> bool:
        return is_writable(self.path)

    @contextmanager
    def _open_temporary_connection(self) -> Iterator[apsw.Connection]:
        connection = self._open_connection()
        try:
            yield connection
        except apsw.Error as error:
            raise translate(error, str(self.path)) from error
        finally:
            connection.close()

    def close(self) -> None:
        """Finish queued work and close every connection. Safe to call twice."""
        self._is_closed = True
        self._writer.close()
        self._readers.close()
        self._close_watch()
        forks.GATE.owners.discard(self)

    def disconnect(self) -> bool:
        """Close the idle connections before a fork. Return True if this process has no others to the file."""
        self._writer.disconnect()
        self._readers.disconnect()
        self._close_watch()
        return not is_connected(self.path)

    def reconnect(self) -> None:
        with suppress(CortexError):  # Without this connection, callers use normal reads, which report the error.
            watch = self._open_watch()
            with self._watch_lock:
                if self._is_closed or self._watch is not None:
                    watch.close()
                else:
                    self._version_offset += _VERSIONS_PER_CONNECTION
                    self._watch = watch

    def _open_watch(self, reused: apsw.Connection | None = None) -> apsw.Connection:
        watch = reused or self._open_reader()
        watch.set_busy_timeout(0)
        return watch

    def _close_watch(self) -> None:
        with self._watch_lock:
            if self._watch is not None:
                self._watch.close()
                self._watch = None


def _open_if_current(
    open_reader: Callable[[], apsw.Connection], path: Path, known: tuple[migrate.Migration, ...], busy_timeout_ms: int
) -> apsw.Connection | None:
    """Return a connection, or None if the database must be migrated first."""
    with ExitStack() as cleanup:
        connection = cleanup.enter_context(closing(open_reader()))
        connection.execute("BEGIN")  # one snapshot, as another process may be creating the database
        pending = migrate.list_pending_migrations(connection, str(path), known)
        connection.execute("COMMIT")
        if pending:
            return None
        if not connection.readonly("main"):
            enable_wal(connection, busy_timeout_ms)
        cleanup.pop_all()
        return connection


def _prepare_schema(
    open_connection: Callable[[], apsw.Connection],
    path: Path,
    known: tuple[migrate.Migration, ...],
    busy_timeout_ms: int,
) -> Path | None:
    """Migrate to the newest schema, and return the path of the backup if one was made.

    Several processes may call this at once.
    """
    connection = open_connection()
    backup = None
    try:
        enable_wal(connection, busy_timeout_ms)
        connection.execute("BEGIN IMMEDIATE")
        # Check again under the write lock, because another process may have migrated first.
        pending = migrate.list_pending_migrations(connection, str(path), known)
        if pending and migrate.read_version(connection):
            backup = _back_up_before_migration(open_connection, path, migrate.read_version(connection))
        _migrate(connection, pending, backup)
        connection.execute("COMMIT")
    finally:
        connection.close()
    return backup


def _migrate(tx: Tx, pending: tuple[migrate.Migration, ...], backup: Path | None) -> None:
    try:
        migrate.apply(tx, pending)
    except apsw.Error:
        # Nothing changed, so delete the backup. Otherwise a restart loop would fill the disk with copies.
        if backup is not None:
            backup.unlink(missing_ok=True)
        raise


def _back_up_before_migration(open_connection: Callable[[], apsw.Connection], path: Path, version: int) -> Path:
    """Copy the database to the first unused backup name.

    This opens a separate connection, because SQLite cannot back up a connection during its write transaction.
    """
    first = path.with_name(f"{path.name}.schema-{version}.bak")
    names = (first, *(first.with_name(f"{first.name}.{number}") for number in range(1, SCHEMA_COPIES_MAX)))
    target = next((name for name in names if stat_or_none(name) is None and not name.is_symlink()), None)
    if target is None:
        raise Unavailable(
            f"cannot back up before migrating: {SCHEMA_COPIES_MAX} backups named {first}.* already exist",
            "remove the backups that you no longer need",
        )
    reader = open_connection()
    try:
        copy_to(reader, target)
    finally:
        reader.close()
    return target
