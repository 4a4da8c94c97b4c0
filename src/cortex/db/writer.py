"""The one writer thread: drains what is queued into one transaction, and acknowledges only after COMMIT.

A batch runs without savepoints, since each one makes FTS5 flush what it holds in memory. Where an operation of it is
refused, the transaction is rolled back and the batch runs again with a SAVEPOINT round each operation, so that the
refused ones leave the others alone: operations are functions of the transaction and can be run twice.

SQLite's own rollback (disk full, I/O error) destroys savepoints: after every error the writer looks whether it is still
inside the transaction, and if not, the whole batch fails. An error at COMMIT leaves the outcome open; every commit
writes a token, and after reopening the file the token tells which it was.
"""

import asyncio
import itertools
import os
import queue
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from operator import attrgetter
from typing import Any, NamedTuple, TypeAlias, TypeVar

import apsw

from cortex.base import limits, metrics, tracing
from cortex.db.connect import Tx, value
from cortex.db.sqlite_errors import caller_error
from cortex.errors import CortexError, Unavailable

# One transaction takes what is queued for so long at most; after one of several changes it waits a moment for those
# who were just told.
BATCH_WORK_MS = 20
BATCH_GATHER_MS = 1

_OPERATIONS = metrics.COMMIT_OPERATIONS.labels()
_SECONDS = metrics.COMMIT_SECONDS.labels()

S = TypeVar("S")
# Makes something of a transaction that several operations use, one after the other.
Scope: TypeAlias = Callable[[Tx], AbstractContextManager[S]]


class WriteJob(NamedTuple):
    """A function of a transaction, or of what its scope makes of that, and where its result goes."""

    run: Callable[[Any], Any]
    scope: Scope[Any]
    loop: asyncio.AbstractEventLoop
    future: "asyncio.Future[Any]"
    # The span that waits for it.
    span: Any


class JobResult(NamedTuple):
    """What a job came to inside the transaction; true for its caller only once that is committed."""

    job: WriteJob
    result: Any
    error: Exception | None = None


class _RolledBackError(Exception):
    """SQLite gave the transaction up; `error` is what made it."""

    def __init__(self, error: Exception) -> None:
        super().__init__()
        self.error = error


class _RefusedError(Exception):
    """An operation of a batch was refused: the batch is to run again, each operation for itself."""


class Writer:
    """Owns the writing connection and the thread that uses it, from `start` to `close`."""

    def __init__(
        self, path: str, connect: Callable[[], apsw.Connection], schema: int, batch_ops: int = limits.BATCH_OPS_MAX
    ) -> None:
        self._path = path
        self._connect = connect
        self._schema = schema
        self._batch_ops = batch_ops
        self._queue: queue.SimpleQueue[WriteJob | None] = queue.SimpleQueue()
        self._connection: apsw.Connection | None = None
        self._thread = threading.Thread(target=self._work, name="cortex-writer", daemon=True)
        self._lock = threading.Lock()
        self._closed = False

    def start(self) -> None:
        """Start the thread; the connection opens with the first write."""
        self._thread.start()

    def submit(self, run: Callable[[Any], Any], scope: Scope[Any] = nullcontext) -> "asyncio.Future[Any]":
        """Queue `run`, from an event loop. The future resolves after COMMIT.

        Raises Unavailable when the queue is full or closed.
        """
        loop = asyncio.get_running_loop()
        future: asyncio.Future[Any] = loop.create_future()
        with self._lock:
            if self._closed:
                raise Unavailable(f"{self._path} is closed", "open it again")
            if self._queue.qsize() >= limits.QUEUE_OPS_MAX:
                raise Unavailable(f"{limits.QUEUE_OPS_MAX} writes are waiting", "try again", retry_after_ms=100)
            self._queue.put(WriteJob(run, scope, loop, future, tracing.current_span()))
        return future

    @property
    def waiting(self) -> int:
        """How many operations are queued."""
        return self._queue.qsize()

    def close(self) -> None:
        """Finish what is queued, then stop."""
        with self._lock:
            if self._closed:
                return
            self._closed = True
            self._queue.put(None)
        self._thread.join()
        if self._connection is not None:
            self._connection.close()

    def _work(self) -> None:
        while (job := self._queue.get()) is not None:
            drain = _Drain(self._queue, job, self._batch_ops)
            begun = time.monotonic()
            _deliver(self._batch(drain))
            if drain.closed:
                return
            if len(drain.taken) > 1:
                # Those who were just told come back at once with their next change. Without a moment for them, the
                # writer would be at work on the others' by then, and there would be two commits where one does.
                time.sleep(min(BATCH_GATHER_MS / 1000, (time.monotonic() - begun) / 2))

    def _batch(self, drain: "_Drain") -> list[JobResult]:
        """One transaction, or two where an operation was refused in the first."""
        try:
            try:
                return self._transaction(drain, _plainly)
            except _RefusedError:
                self._roll_back()
                return self._transaction(list(drain.taken), _guarded)
        except Exception as error:  # noqa: BLE001 - every caller of the batch is told; if the thread ended, none would be
            failure = self._clean_up(error)
            # Nothing is taken yet where the transaction could not begin: then all that is queued fails with it.
            return [JobResult(job, None, failure) for job in drain.taken or list(drain)]

    def _transaction(
        self,
        jobs: "Iterator[WriteJob] | list[WriteJob] | _Drain",
        attempt: Callable[[Tx, Iterable[WriteJob]], Iterator[JobResult]],
    ) -> list[JobResult]:
        connection = self._begin()
        begun, at_ns = time.perf_counter(), time.time_ns()
        outcomes = list(attempt(connection, jobs))
        # Refusals alone change nothing; committing them would only cost a sync.
        if kept := sum(outcome.error is None for outcome in outcomes):
            self._commit(connection)
            _SECONDS.observe(time.perf_counter() - begun)
            _OPERATIONS.observe(kept)
            tracing.record_span("database.commit", at_ns, [outcome.job.span for outcome in outcomes], operations=kept)
        else:
            connection.execute("ROLLBACK")
        return outcomes

    def _begin(self) -> apsw.Connection:
        if self._connection is None:
            self._connection = self._reached()
        self._connection.execute("BEGIN IMMEDIATE")
        schema = value(self._connection, "PRAGMA user_version")
        if schema != self._schema:
            raise Unavailable(
                f"{self._path} was changed to schema {schema} by another version of Cortex",
                "start this process again with that version",
            )
        return self._connection

    def _reached(self) -> apsw.Connection:
        try:
            return self._connect()
        except OSError as error:
            raise Unavailable(
                f"{self._path} cannot be opened ({error.strerror or error})", "check the disk, then try again"
            ) from error

    def _commit(self, connection: apsw.Connection) -> None:
        token = os.urandom(12)
        connection.execute("UPDATE file_state SET change_seq = change_seq + 1, commit_token = ?", (token,))
        try:
            connection.execute("COMMIT")
        except apsw.Error as error:
            if not self._was_committed(token, error):
                raise

    def _was_committed(self, token: bytes, error: apsw.Error) -> bool:
        """Look the outcome of a failed COMMIT up, and make sure of it on the disk.

        What is found in the write-ahead log may be in the system's memory only: it counts once it is synced in the file
        itself. Where it was not committed, a new token is, which overwrites what the failed attempt left in the log, so
        that no later recovery brings it back.
        """
        self._drop_connection()
        try:
            self._connection = self._reached()
            self._connection.execute("BEGIN IMMEDIATE")
            if value(self._connection, "SELECT commit_token FROM file_state") == token:
                self._connection.execute("ROLLBACK")
                self._connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_FULL)
                return True
            self._connection.execute("UPDATE file_state SET commit_token = ?", (os.urandom(12),))
            self._connection.execute("COMMIT")
        except (apsw.Error, CortexError) as second:
            self._drop_connection()
            raise Unavailable(
                f"outcome unknown: the disk failed while {self._path} was being written ({error}), and again when"
                f" looking whether the change was kept ({second})",
                "check the disk, then look whether the change is there before trying again",
            ) from error
        return False

    def _clean_up(self, error: Exception) -> Exception:
        """Nothing of this batch was kept. Returns what every caller of it is told."""
        cause = error.error if isinstance(error, _RolledBackError) else error
        self._roll_back()
        if isinstance(cause, apsw.IOError | apsw.CorruptError):
            self._drop_connection()
        return caller_error(cause, self._path)

    def _roll_back(self) -> None:
        connection = self._connection
        if connection is not None and connection.in_transaction:
            try:
                connection.execute("ROLLBACK")
            except apsw.Error:
                self._drop_connection()

    def _drop_connection(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            try:
                connection.close()
            except apsw.Error:
                # What cannot even be closed is left to the end of the process; the callers are told of the error
                # that came before.
                pass


class _Drain:
    """The jobs of a batch: the first, then whatever is queued, within the bounds of a batch."""

    def __init__(self, source: "queue.SimpleQueue[WriteJob | None]", first: WriteJob, most: int) -> None:
        self._source = source
        self._first = first
        self._most = most
        self.taken: list[WriteJob] = []
        self.closed = False

    def __iter__(self) -> Iterator[WriteJob]:
        deadline = time.monotonic() + BATCH_WORK_MS / 1000
        job: WriteJob | None = self._first
        while job is not None:
            if not job.future.cancelled():
                self.taken.append(job)
                yield job
            if len(self.taken) >= self._most or time.monotonic() > deadline:
                return
            try:
                job = self._source.get_nowait()
            except queue.Empty:
                return
        self.closed = True


def _plainly(connection: Tx, jobs: Iterable[WriteJob]) -> Iterator[JobResult]:
    try:
        for scope, following in itertools.groupby(jobs, attrgetter("scope")):
            with scope(connection) as given:
                for job in following:
                    yield JobResult(job, job.run(given))
    except Exception as error:  # whatever it is, the second run of the batch tells its caller
        if not connection.in_transaction:
            raise _RolledBackError(error) from error
        raise _RefusedError from error


def _guarded(connection: Tx, jobs: Iterable[WriteJob]) -> Iterator[JobResult]:
    for job in jobs:
        connection.execute("SAVEPOINT operation")
        try:
            with job.scope(connection) as given:
                result = job.run(given)
            connection.execute("RELEASE operation")
        except Exception as error:  # whatever it is, the caller of this operation is told, and no other
            if not connection.in_transaction:
                raise _RolledBackError(error) from error
            connection.execute("ROLLBACK TO operation")
            connection.execute("RELEASE operation")
            yield JobResult(job, None, caller_error(error, connection.filename))
        else:
            yield JobResult(job, result)


def _deliver(outcomes: list[JobResult]) -> None:
    """Wake each event loop once for all that it waits for."""
    for loop in {outcome.job.loop for outcome in outcomes}:
        mine = [outcome for outcome in outcomes if outcome.job.loop is loop]
        try:
            loop.call_soon_threadsafe(_settle, mine)
        except RuntimeError:
            pass  # that loop has ended, and with it whoever waited


def _settle(outcomes: list[JobResult]) -> None:
    for outcome in outcomes:
        if outcome.job.future.cancelled():
            continue
        if outcome.error is None:
            outcome.job.future.set_result(outcome.result)
        else:
            outcome.job.future.set_exception(outcome.error)
