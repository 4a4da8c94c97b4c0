"""The single writer thread, which batches queued writes into one transaction and replies only after COMMIT.

A batch first runs without savepoints, because each savepoint makes FTS5 flush its buffer. If an operation fails, the
batch is rolled back and runs again with a SAVEPOINT around each operation, so that failures do not affect the others.
Operations must therefore be safe to run twice.

SQLite's automatic rollback (disk full, I/O error) discards savepoints. If the transaction is gone after an error, the
whole batch fails. An error during COMMIT leaves the outcome unknown, so every commit writes a random token that the
writer can look up after reconnecting.
"""

import asyncio
import itertools
import os
import queue
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, nullcontext
from operator import attrgetter
from typing import Any, NamedTuple

import apsw

from cortex.base import limits, metrics, tracing
from cortex.base.queue_pace import QueuePace
from cortex.base.system import forks
from cortex.base.system.files import locate_restore_plan
from cortex.db.connect import Tx, query_integer, query_value, refuse_taken_over, set_lock_wait
from cortex.db.sqlite_errors import to_caller_error
from cortex.errors import CortexError, Unavailable

# A transaction accepts queued writes for at most BATCH_WORK_MS. After a batch of several writes, the writer pauses for
# up to BATCH_GATHER_MS so that callers can queue more writes.
BATCH_WORK_MS = 20
BATCH_GATHER_MS = 1
# How long a writer waits for SQLite's lock before it passes its turn to the next process.
TURN_LOCK_WAIT_MS = 50

_OPERATIONS = metrics.COMMIT_OPERATIONS.labels()
_SECONDS = metrics.COMMIT_SECONDS.labels()

# A function that builds a context from a transaction. Consecutive operations share that context.
type Scope[S] = Callable[[Tx], AbstractContextManager[S]]


class WriteJob(NamedTuple):
    """A queued write: the function to run, its scope, and the future for its result."""

    run: Callable[[Any], Any]
    scope: Scope[Any]
    loop: asyncio.AbstractEventLoop
    future: asyncio.Future[Any]
    # The tracing span of the waiting caller.
    span: Any


class JobResult(NamedTuple):
    """The outcome of a job. It is delivered to the caller only after the transaction ends."""

    job: WriteJob
    result: Any
    error: Exception | None = None


class _RolledBackError(Exception):
    """SQLite rolled back the transaction because of `error`."""

    def __init__(self, error: Exception) -> None:
        super().__init__()
        self.error = error


class _RefusedError(Exception):
    """An operation failed, so the batch must run again with a savepoint around each operation."""


class Writer:
    """The owner of the write connection and its thread, from `start` to `close`."""

    def __init__(
        self, path: str, connect: Callable[[], apsw.Connection], schema: int, batch_ops: int = limits.BATCH_OPS_MAX
    ) -> None:
        self._path = path
        self._restore_plan = locate_restore_plan(path)
        self._inode = _read_inode(path)
        self._connect = connect
        self._schema = schema
        self._batch_ops = batch_ops
        self._queue: queue.SimpleQueue[WriteJob | None] = queue.SimpleQueue()
        self._connection: apsw.Connection | None = None
        self._thread = threading.Thread(target=self._process_queue, name="cortex-writer", daemon=True)
        self._lock = threading.Lock()
        # Held while the connection is in use.
        self._busy = threading.Lock()
        self._closed = False
        self.pace = QueuePace()
        # Entered for each batch, to wait for the writers of other processes.
        self.take_turn: Callable[[], AbstractContextManager[object]] = nullcontext
        self._turn = ExitStack()
        self._lock_wait_ms = 0

    def is_replaced(self) -> bool:
        return _read_inode(self._path) not in (self._inode, None)

    def refuse_replaced(self) -> None:
        if self.is_replaced():
            raise Unavailable(f"{self._path} was replaced while this process had it open", "restart this process")

    def start(self) -> None:
        """Start the thread; the connection opens with the first write."""
        self._thread.start()

    def submit(self, run: Callable[[Any], Any], scope: Scope[Any] = nullcontext) -> asyncio.Future[Any]:
        """Queue `run` and return a future that resolves after COMMIT. Call this from an event loop.

        Raises Unavailable if the queue is full or closed.
        """
        loop = asyncio.get_running_loop()
        future: asyncio.Future[Any] = loop.create_future()
        with self._lock:
            if self._closed:
                raise Unavailable(f"{self._path} is closed", "open it again")
            if self._queue.qsize() >= limits.QUEUE_OPS_MAX:
                raise Unavailable(
                    f"the write queue is full ({limits.QUEUE_OPS_MAX} writes are waiting)",
                    "try again",
                    retry_after_ms=100,
                )
            self._queue.put(WriteJob(run, scope, loop, future, tracing.get_current_span()))
        return future

    @property
    def waiting(self) -> int:
        return self._queue.qsize()

    def close(self) -> None:
        with self._lock:
            if self._closed:
                return
            self._closed = True
            self._queue.put(None)
        self._thread.join()
        with self._busy:
            if self._connection is not None:
                self._connection.close()

    def disconnect(self) -> None:
        """Close the connection unless it is in use. The next write opens it again."""
        if self._busy.acquire(blocking=False):
            try:
                self._drop_connection()
            finally:
                self._busy.release()

    def _process_queue(self) -> None:
        while (job := self._queue.get()) is not None:
            drain = _Drain(self._queue, job, self._batch_ops, self.pace)
            started = time.monotonic()
            with self._busy:
                with self._turn:
                    self._turn.enter_context(self.take_turn())
                    outcomes = self._run_batch(drain)
                _deliver(outcomes)
            if drain.closed:
                return
            if len(drain.taken) > 1:
                # Callers often send their next write as soon as they get a result. A short pause lets those writes join
                # the next batch, which saves a commit.
                time.sleep(min(BATCH_GATHER_MS / 1000, (time.monotonic() - started) / 2))

    def _run_batch(self, drain: _Drain) -> list[JobResult]:
        """Run the batch in one transaction, and retry with savepoints if an operation fails."""
        try:
            try:
                return self._run_transaction(drain, _run_without_savepoints)
            except _RefusedError:
                self._roll_back()
                return self._run_transaction(list(drain.taken), _run_with_savepoints)
        except Exception as error:  # noqa: BLE001  # noqa: BLE001 - if the thread died, no caller would get a reply
            failure = self._clean_up(error)
            # If BEGIN failed, no job has been taken from the queue yet. Fail the queued jobs instead.
            return [JobResult(job, None, failure) for job in drain.taken or list(drain)]

    def _run_transaction(
        self,
        jobs: Iterator[WriteJob] | list[WriteJob] | _Drain,
        attempt: Callable[[Tx, Iterable[WriteJob]], Iterator[JobResult]],
    ) -> list[JobResult]:
        connection = self._begin()
        started = time.perf_counter()
        at_ns = time.time_ns()
        outcomes = list(attempt(connection, jobs))
        # If every operation failed, nothing changed and a commit would only cost an fsync.
        if succeeded := sum(outcome.error is None for outcome in outcomes):
            self._commit(connection)
            _SECONDS.observe(time.perf_counter() - started)
            _OPERATIONS.observe(succeeded)
            tracing.record_span(
                "database.commit", at_ns, [outcome.job.span for outcome in outcomes], operations=succeeded
            )
        else:
            connection.execute("ROLLBACK")
        return outcomes

    def _begin(self) -> apsw.Connection:
        if forks.GATE.is_closed:
            self._drop_connection()
        if self._connection is None:
            self._connection = self._open_connection()
        self._take_write_lock(self._connection)
        # Check under the write lock. A write between a restore's commit and its end would be overwritten.
        while os.access(self._restore_plan, os.F_OK):
            from cortex.db.restore_journal import finish_restore  # a restore is rarely unfinished

            self._connection.execute("ROLLBACK")
            finish_restore(self._path)
            self._take_write_lock(self._connection)
        self.refuse_replaced()
        refuse_taken_over(self._connection)
        schema = query_value(self._connection, "PRAGMA user_version")
        if schema != self._schema:
            raise Unavailable(
                f"{self._path} was migrated to schema {schema} by another version of Cortex",
                "restart this process with that version",
            )
        return self._connection

    def _take_write_lock(self, connection: apsw.Connection) -> None:
        """Begin a transaction. Processes that take turns wait for an outside writer together, not one after another."""
        if self.take_turn is nullcontext:
            connection.execute("BEGIN IMMEDIATE")
            return
        deadline = time.monotonic() + self._lock_wait_ms / 1000
        set_lock_wait(connection, min(TURN_LOCK_WAIT_MS, self._lock_wait_ms))
        try:
            while True:
                try:
                    connection.execute("BEGIN IMMEDIATE")
                except apsw.BusyError:
                    if time.monotonic() >= deadline:
                        raise
                else:
                    return
                self._turn.close()
                self._turn.enter_context(self.take_turn())
        finally:
            set_lock_wait(connection, self._lock_wait_ms)

    def _open_connection(self) -> apsw.Connection:
        try:
            connection = self._connect()
        except OSError as error:
            raise Unavailable(
                f"cannot open {self._path} ({error.strerror or error})", "check the disk, then try again"
            ) from error
        self._lock_wait_ms = query_integer(connection, "PRAGMA busy_timeout")
        return connection

    def _commit(self, connection: apsw.Connection) -> None:
        token = os.urandom(12)
        connection.execute("UPDATE file_state SET change_seq = change_seq + 1, commit_token = ?", (token,))
        refuse_taken_over(connection)
        try:
            connection.execute("COMMIT")
        except apsw.Error as error:
            if not self._was_committed(token, error):
                raise
        refuse_taken_over(connection)  # If this process was suspended meanwhile, the commit reached only the old file.

    def _was_committed(self, token: bytes, error: apsw.Error) -> bool:
        """Find out whether a COMMIT that raised an error took effect, and make that outcome durable.

        A commit found in the write-ahead log may exist only in the OS cache, so it counts only after a checkpoint. If
        the commit is not found, a new token is committed. That overwrites the failed attempt in the log, so that crash
        recovery cannot bring it back.
        """
        self._drop_connection()
        try:
            self._connection = self._open_connection()
            self._connection.execute("BEGIN IMMEDIATE")
            if query_value(self._connection, "SELECT commit_token FROM file_state") == token:
                self._connection.execute("ROLLBACK")
                self._connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_FULL)
                return True
            self._connection.execute("UPDATE file_state SET commit_token = ?", (os.urandom(12),))
            self._connection.execute("COMMIT")
        except (apsw.Error, CortexError) as second:
            self._drop_connection()
            raise Unavailable(
                f"outcome unknown: the disk failed while writing {self._path} ({error}), and again while checking "
                f"whether the change was saved ({second})",
                "check the disk, then check whether the change was saved before trying again",
            ) from error
        return False

    def _clean_up(self, error: Exception) -> Exception:
        cause = error.error if isinstance(error, _RolledBackError) else error
        self._roll_back()
        if isinstance(cause, apsw.IOError | apsw.CorruptError):
            self._drop_connection()
        return to_caller_error(cause, self._path)

    def _roll_back(self) -> None:
        connection = self._connection
        if connection is not None and connection.in_transaction:
            try:
                connection.execute("ROLLBACK")
            except apsw.Error:
                self._drop_connection()

    def _drop_connection(self) -> None:
        connection = self._connection
        self._connection = None
        if connection is not None:
            try:
                connection.close()
            except apsw.Error:
                # Abandon the connection and ignore this error. The callers receive the original error.
                pass


class _Drain:
    """An iterator that takes jobs from the queue until the batch reaches its size or time limit."""

    def __init__(
        self, source: queue.SimpleQueue[WriteJob | None], first: WriteJob, max_jobs: int, pace: QueuePace
    ) -> None:
        self._source = source
        self._pace = pace
        self._first = first
        self._max_jobs = max_jobs
        self.taken: list[WriteJob] = []
        self.closed = False

    def __iter__(self) -> Iterator[WriteJob]:
        deadline = time.monotonic() + BATCH_WORK_MS / 1000
        job: WriteJob | None = self._first
        while job is not None:
            self._pace.record_start(self._source.qsize())
            if not job.future.cancelled():
                self.taken.append(job)
                yield job
            if len(self.taken) >= self._max_jobs or time.monotonic() > deadline:
                return
            try:
                job = self._source.get_nowait()
            except queue.Empty:
                return
        self.closed = True


def _read_inode(path: str) -> int | None:
    try:
        return os.stat(path).st_ino  # noqa: PTH116 - this runs for every transaction
    except OSError:
        return None


def _run_without_savepoints(connection: Tx, jobs: Iterable[WriteJob]) -> Iterator[JobResult]:
    try:
        for scope, scope_jobs in itertools.groupby(jobs, attrgetter("scope")):
            with scope(connection) as context:
                for job in scope_jobs:
                    yield JobResult(job, job.run(context))
    except Exception as error:  # the batch is retried with savepoints, and that retry reports the error
        if not connection.in_transaction:
            raise _RolledBackError(error) from error
        raise _RefusedError from error


def _run_with_savepoints(connection: Tx, jobs: Iterable[WriteJob]) -> Iterator[JobResult]:
    for job in jobs:
        connection.execute("SAVEPOINT operation")
        try:
            with job.scope(connection) as context:
                result = job.run(context)
            connection.execute("RELEASE operation")
        except Exception as error:  # reported only to the caller of this operation
            if not connection.in_transaction:
                raise _RolledBackError(error) from error
            connection.execute("ROLLBACK TO operation")
            connection.execute("RELEASE operation")
            yield JobResult(job, None, to_caller_error(error, connection.filename))
        else:
            yield JobResult(job, result)


def _deliver(outcomes: list[JobResult]) -> None:
    """Deliver the results, waking each event loop only once."""
    for loop in {outcome.job.loop for outcome in outcomes}:
        loop_outcomes = [outcome for outcome in outcomes if outcome.job.loop is loop]
        try:
            loop.call_soon_threadsafe(_resolve_futures, loop_outcomes)
        except RuntimeError:
            pass  # the loop is closed, so no caller is waiting


def _resolve_futures(outcomes: list[JobResult]) -> None:
    for outcome in outcomes:
        if outcome.job.future.cancelled():
            continue
        if outcome.error is None:
            outcome.job.future.set_result(outcome.result)
        else:
            outcome.job.future.set_exception(outcome.error)
