"""A Cortex file, open: one writer, several readers. `read(fn)` and `write(fn)` are all that the rest of Cortex sees."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import TypeVar

import apsw

from cortex.base import limits, tracing
from cortex.base.system.files import stat_or_none
from cortex.db import migrate
from cortex.db.backup import check_integrity, copy_to
from cortex.db.connect import Tx, connect, create_file, enable_wal, integer, writable
from cortex.db.idle_file import is_outdated
from cortex.db.readers import Readers
from cortex.db.sqlite_errors import translate
from cortex.db.writer import Scope, Writer
from cortex.errors import Unavailable

SCRUB_WAIT_MS = 1_000
SCHEMA_COPIES_MAX = 100

T = TypeVar("T")
S = TypeVar("S")


class Database:
    """One open file. Made by `Database.open`; `close` finishes what is queued."""

    def __init__(
        self,
        path: Path,
        opened: Callable[[], apsw.Connection],
        writer: Writer,
        readers: Readers,
        kept: Path | None,
    ) -> None:
        self.path = path
        # The copy of the file as it was before its schema was changed; None where it was not.
        self.kept = kept
        self._opened = opened
        self._writer = writer
        self._readers = readers
        # A connection that never writes: to it, every commit is somebody else's.
        self._watch: apsw.Connection | None = opened()
        self._watch.set_busy_timeout(0)
        self._watching = threading.Lock()
        # The loop whose round this is, and the version in it.
        self._round: tuple[asyncio.AbstractEventLoop | None, int | None] = None, None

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
    ) -> "Database":
        """Open `path`, made and migrated first where need be. An older file is copied beside itself before.

        Raises Invalid for a foreign file, Unavailable for a missing (`create=False`), locked or newer one, Corrupt for
        a damaged one.
        """
        known = migrations if migrations is not None else migrate.load_migrations()
        if create and stat_or_none(path) is None:
            create_file(path)

        def opened() -> apsw.Connection:
            return connect(path, busy_timeout_ms=busy_timeout_ms, vfs=vfs, pages_kib=pages_kib)

        try:
            kept = _prepare(opened, path, known, busy_timeout_ms)
        except apsw.Error as error:
            raise translate(error, str(path)) from error
        writer = Writer(str(path), opened, len(known), batch_ops)
        writer.start()
        return cls(path, opened, writer, Readers(str(path), opened, readers), kept)

    async def write(self, run: Callable[[Tx], T]) -> T:
        """Run `run` in the writer's next transaction; returns its result after COMMIT.

        Once begun, a write cannot be taken back: a caller that is cancelled meanwhile leaves it to finish.
        """
        return await self.write_in_scope(nullcontext, run)

    async def write_in_scope(self, scope: Scope[S], run: Callable[[S], T]) -> T:
        """As `write`, with what `scope` makes of the transaction.

        Writes of one scope that follow each other in a transaction share it: it is entered before the first of them,
        and left after the last, before anything else happens there.
        """
        with tracing.span("database.write"):
            result: T = await self._writer.submit(run, scope)
        return result

    async def read(self, run: Callable[[Tx], T]) -> T:
        """Run `run` on a snapshot that sees every commit before it, of any process."""
        with tracing.span("database.read"):
            reading = self._readers.submit(run)
            try:
                result: T = await asyncio.wrap_future(reading.future)
            except asyncio.CancelledError:
                reading.interrupt()
                raise
        return result

    async def read_with(self, other: "Database", run: Callable[[Tx, Tx], T]) -> T:
        """Run `run` on a snapshot of this file and one of `other`. Always nest two files in the same order."""
        result: T = await self.read(lambda tx: other._readers.submit(partial(run, tx)).future.result())  # noqa: SLF001
        return result

    def version(self) -> int | None:
        """A number that changes with every commit of any process; None where it cannot be told without waiting.

        Takes microseconds: it may be called on the event loop. There it is looked up once in each of the loop's rounds:
        whoever asks in the same round waited for an answer before it began.
        """
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            return self.try_read_now(_version)
        if self._round[0] is not loop:
            self._round = loop, self.try_read_now(_version)
            loop.call_soon(self._end_round)
        return self._round[1]

    def _end_round(self) -> None:
        self._round = None, None

    def try_read_now(self, look: Callable[[Tx], T]) -> T | None:
        """What `look` finds in microseconds, such as one row by its key; None where it would have to wait.

        May be called on the event loop.
        """
        with self._watching:
            if self._watch is None or is_outdated(self._watch):
                return None
            try:
                return look(self._watch)
            except (apsw.Error, Unavailable):
                return None  # whoever asks reads the file, and is told what is wrong there

    def empty_log(self) -> bool:
        """Write the write-ahead log into the file and cut it to nothing.

        False where somebody still reads from it, or the disk does not take it now.

        Blocks for up to SCRUB_WAIT_MS; to be called off the event loop.
        """
        with self._alone() as connection:
            connection.set_busy_timeout(SCRUB_WAIT_MS)
            try:
                connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
            except (apsw.BusyError, apsw.FullError, apsw.IOError):
                return False
        return True

    def is_locked(self, wait_ms: int) -> bool:
        """Whether a writer still holds the file after `wait_ms`. Blocks; to be called off the event loop."""
        with self._alone() as connection:
            connection.set_busy_timeout(wait_ms)
            try:
                connection.execute("BEGIN IMMEDIATE; ROLLBACK")
            except apsw.BusyError:
                return True
        return False

    def rewrite(self) -> None:
        """Write every page of the file anew, so that nothing that was deleted stays in unused parts of a page.

        Blocks for as long as copying the file takes, and needs space for a second one; to be called off the event loop.
        """
        with self._alone() as connection:
            # A whole file does not fit the memory of every machine. SQLite's temporary file has no name once it is
            # open, and what it holds is what is kept.
            connection.execute("PRAGMA temp_store = FILE")
            connection.execute("VACUUM")

    def check_structure(self) -> None:
        """Raise Corrupt unless every page and index is sound. Blocks; to be called off the event loop.

        On a connection of its own: FTS5 checks a connection that has read the index before against what it remembers
        of it, and takes another connection's change for damage.
        """
        with self._alone() as connection:
            check_integrity(connection, str(self.path))

    @property
    def writes_waiting(self) -> int:
        """How many writes have not begun."""
        return self._writer.waiting

    @property
    def reads_waiting(self) -> int:
        """How many reads have not begun."""
        return self._readers.waiting

    @property
    def writable(self) -> bool:
        """Whether this process may write to the file."""
        return writable(self.path)

    @contextmanager
    def _alone(self) -> Iterator[apsw.Connection]:
        """A connection for one purpose, closed afterwards."""
        connection = self._opened()
        try:
            yield connection
        except apsw.Error as error:
            raise translate(error, str(self.path)) from error
        finally:
            connection.close()

    def close(self) -> None:
        """Finish what is queued and close every connection. Safe to call twice."""
        self._writer.close()
        self._readers.close()
        with self._watching:
            if self._watch is not None:
                self._watch.close()
                self._watch = None


def _version(tx: Tx) -> int:
    return integer(tx, "PRAGMA data_version")


def _prepare(
    opened: Callable[[], apsw.Connection], path: Path, known: tuple[migrate.Migration, ...], busy_timeout_ms: int
) -> Path | None:
    """Bring the file to the newest schema; several processes may do this at once. Returns the copy that was kept."""
    connection = opened()
    kept = None
    try:
        connection.execute("BEGIN")  # one snapshot: another process may be making the file right now
        waiting = migrate.pending_migrations(connection, str(path), known)
        connection.execute("COMMIT")
        if not waiting and connection.readonly("main"):
            return None
        enable_wal(connection, busy_timeout_ms)
        if not waiting:
            return None
        connection.execute("BEGIN IMMEDIATE")
        # Looked up again inside: another process may have been first.
        waiting = migrate.pending_migrations(connection, str(path), known)
        if waiting and migrate.version(connection):
            kept = _keep_copy(opened, path, migrate.version(connection))
        _migrate(connection, waiting, kept)
        connection.execute("COMMIT")
    finally:
        connection.close()
    return kept


def _migrate(tx: Tx, waiting: tuple[migrate.Migration, ...], kept: Path | None) -> None:
    try:
        migrate.apply(tx, waiting)
    except apsw.Error:
        # Nothing changed, and a program that is started again and again would fill the disk with copies.
        if kept is not None:
            kept.unlink(missing_ok=True)
        raise


def _keep_copy(opened: Callable[[], apsw.Connection], path: Path, version: int) -> Path:
    """Copy the file as it is before a migration, beside the copies that there may be of earlier times.

    Through a connection of its own: SQLite copies nothing out of a connection that is about to write.
    """
    first = path.with_name(f"{path.name}.schema-{version}.bak")
    names = (first, *(first.with_name(f"{first.name}.{number}") for number in range(1, SCHEMA_COPIES_MAX)))
    target = next((name for name in names if stat_or_none(name) is None and not name.is_symlink()), None)
    if target is None:
        raise Unavailable(f"there are {SCHEMA_COPIES_MAX} copies {first}.* already", "remove those that are not needed")
    reader = opened()
    try:
        copy_to(reader, target)
    finally:
        reader.close()
    return target
