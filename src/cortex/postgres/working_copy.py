"""A working copy: the rows of one user in an SQLite database in memory, on which the usual operations run."""

import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from weakref import WeakValueDictionary

from cortex.base.system import forks
from cortex.db import migrate, unused_space
from cortex.db.connect import Tx, connect_in_memory, query_integer
from cortex.db.database import Database
from cortex.db.writer import Scope
from cortex.memory.index import full_text
from cortex.postgres.connections import Connection, make_busy_error
from cortex.postgres.tables import ChainRow
from cortex.settings.table import NO_FILE

# A process keeps the copies of its latest users, up to these limits.
COPIES_MAX = 100
COPIES_BYTES_MAX = 256 << 20
# An unused copy may have text that another host has erased since.
COPY_IDLE_SECONDS = 300
# How long a request waits for others that use the same user.
USER_WAIT_SECONDS = 30
# An emptied copy keeps its prepared statements, which cost more than loading a small user.
_SPARE_COPIES_MAX = 8
_INDEXES = (full_text.FACTS.table, full_text.WINDOWS.table)


class OutdatedCopyError(Exception):
    """Another host has erased rows during a read, so their ids may now belong to other texts."""


class WorkingCopy(Database):
    """A `Database` without files or threads. One thread uses it at a time.

    `transactions.py` makes its changes durable.
    Unless it comes from an image, it stays in one transaction, so that a rollback empties it.
    """

    def __init__(self) -> None:
        self.path = NO_FILE
        self._reusable = connect_in_memory()
        self.tx = self._reusable
        migrate.create_tables(self.tx)
        for table in _INDEXES:  # `_purge_index` is much faster
            self.tx.execute(f"INSERT INTO {table} ({table}, rank) VALUES ('secure-delete', 0)")
        self.tx.execute("DROP TRIGGER learn_user_wrote")  # a load would fire it, so `transactions.py` does its work
        self.project = ""
        self.used_at = 0.0
        self.size_bytes = 0
        # The connection that holds the user's lock, during a write.
        self.connection: Connection | None = None
        self.clear()

    def clear(self, *, ignores_image: bool = False) -> None:
        """Empty the copy. With `ignores_image`, the next load reads the user's rows themselves."""
        if self.tx is not self._reusable:
            self.tx.close()
            self.tx = self._reusable
        if self.tx.in_transaction:
            self.tx.execute("ROLLBACK")
        self.tx.execute("BEGIN")
        # The state of PostgreSQL that the copy reflects, or None if nothing is loaded.
        self.row: ChainRow | None = None
        # The parts that only some operations need (`loading.Part`).
        self.parts: set[str] = set()
        self.ignores_image = ignores_image
        self.has_foreign_image = False

    def serialize(self) -> bytearray:
        """Return the database's pages, without any trace of the rows that were deleted."""
        for table in _INDEXES:
            _purge_index(self.tx, table)
        return unused_space.serialize_cleared(self.tx)

    def deserialize(self, pages: memoryview) -> None:
        self.clear()
        self.tx = connect_in_memory()
        self.tx.deserialize("main", pages)
        self.tx.execute("PRAGMA secure_delete = ON")  # deserializing resets it

    def measure_bytes(self) -> int:
        return query_integer(self.tx, "PRAGMA page_count") * query_integer(self.tx, "PRAGMA page_size")

    def is_mostly_free(self) -> bool:
        return 2 * query_integer(self.tx, "PRAGMA freelist_count") > query_integer(self.tx, "PRAGMA page_count")

    async def read[T](self, run: Callable[[Tx], T]) -> T:
        return run(self.tx)

    async def read_briefly[T](self, run: Callable[[Tx], T]) -> T:
        return run(self.tx)

    def try_read_now[T](self, lookup: Callable[[Tx], T]) -> T:
        return lookup(self.tx)

    def try_read_cached[T](self, lookup: Callable[..., T], *arguments: Hashable) -> T:
        return lookup(self.tx, *arguments)

    async def write_in_scope[S, T](self, scope: Scope[S], run: Callable[[S], T]) -> T:
        with self.tx, scope(self.tx) as entered:
            result = run(entered)
        return result  # noqa: RET504 - to mypy, the connection might suppress an error

    def close(self) -> None:
        self.tx.close()
        self._reusable.close()


def _purge_index(tx: Tx, table: str) -> None:
    """Remove the words of deleted rows from a full-text index, which only marks them as deleted."""
    tx.execute(f"INSERT INTO {table} ({table}) VALUES ('optimize')")
    # FTS5 drops the marks only if it merges into its top level, which `optimize` may not do in a small index.
    # The structure record ends with two zeros if that level is empty (sqlite.org/fts5.html, 9).
    if tx.execute(f"SELECT block FROM {table}_data WHERE id = 10").get.endswith(bytes(2)):
        tx.execute(f"INSERT INTO {table} ({table}) VALUES ('rebuild')")


@contextmanager
def hold_lock(
    lock: threading.Lock | threading.Semaphore, wait_seconds: float, make_error: Callable[[], Exception]
) -> Iterator[None]:
    if not lock.acquire(timeout=wait_seconds):
        raise make_error()
    try:
        yield
    finally:
        lock.release()


class UserLocks:
    """A lock for each user, within this process."""

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, threading.Lock] = WeakValueDictionary()
        self._guard = threading.Lock()

    @contextmanager
    def hold(self, project: str, wait_seconds: float) -> Iterator[None]:
        """Hold the user's lock. Raises Unavailable if it is not free in time."""
        with self._guard:
            lock = self._locks.setdefault(project, threading.Lock())
        with hold_lock(lock, wait_seconds, make_busy_error):
            yield


class CopyCache:
    """The working copies that are not in use, least recently used first."""

    def __init__(self) -> None:
        self._idle: OrderedDict[str, WorkingCopy] = OrderedDict()
        self._spare: list[WorkingCopy] = []
        self._guard = threading.Lock()
        self._users = UserLocks()

    @contextmanager
    def borrow(self, project: str) -> Iterator[WorkingCopy]:
        """Lend a user's copy, which may be empty or outdated. After any error it is discarded."""
        with self._users.hold(project, USER_WAIT_SECONDS):
            copy = self._take(project) or WorkingCopy()
            copy.project = project
            try:
                yield copy
            except BaseException:
                copy.close()
                raise
            self._keep(copy)

    def discard_idle(self, seconds: float = COPY_IDLE_SECONDS) -> None:
        """Discard the copies that were not used for this long."""
        with forks.GATE.delay_fork(), self._guard:
            for project, copy in list(self._idle.items()):
                if time.monotonic() - copy.used_at >= seconds:
                    self._recycle(self._idle.pop(project))

    def close(self) -> None:
        self.discard_idle(0)
        with self._guard:
            while self._spare:
                self._spare.pop().close()

    def _take(self, project: str) -> WorkingCopy | None:
        with self._guard:
            if project not in self._idle and self._spare:
                return self._spare.pop()
            return self._idle.pop(project, None)

    def _keep(self, copy: WorkingCopy) -> None:
        copy.used_at = time.monotonic()
        copy.size_bytes = copy.measure_bytes()
        with self._guard:
            if copy.row is None:
                self._recycle(copy)
                return
            # The newest copy does not count, so that one large user does not displace all others at each request.
            while len(self._idle) >= COPIES_MAX or self._count_bytes() > COPIES_BYTES_MAX:
                self._recycle(self._idle.popitem(last=False)[1])
            self._idle[copy.project] = copy

    def _count_bytes(self) -> int:
        return sum(copy.size_bytes for copy in self._idle.values())

    def _recycle(self, copy: WorkingCopy) -> None:
        if len(self._spare) < _SPARE_COPIES_MAX:
            copy.clear()
            self._spare.append(copy)
        else:
            copy.close()
