"""A small pool of reader threads, each with a read-only connection. Each read sees one snapshot."""

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import apsw

from cortex.base import limits
from cortex.base.system import machine
from cortex.db.connect import Tx
from cortex.db.idle_file import is_outdated
from cortex.db.sqlite_errors import to_caller_error
from cortex.errors import Unavailable

READ_TURN_SECONDS = 0.02

# A read checks for interruption after this many SQLite VM steps, which take well under a millisecond.
_STEPS_BETWEEN_CHECKS = 10_000


class ReadJob:
    """A queued or running read that can be interrupted."""

    def __init__(self) -> None:
        self.future: Future[Any] = Future()
        self._stopped = False

    def run(self, connection: apsw.Connection, read: Callable[[Tx], Any]) -> Any:
        connection.execute("BEGIN")
        # `connection.interrupt` would stop only the running statement, and the read would start its next one.
        connection.set_progress_handler(lambda: self._stopped, _STEPS_BETWEEN_CHECKS)
        try:
            return read(connection)
        finally:
            connection.set_progress_handler(None)
            if connection.in_transaction:
                connection.execute("ROLLBACK")

    def interrupt(self) -> None:
        """Stop the read. If it is queued, it never starts. If it is running, it raises Unavailable."""
        self.future.cancel()
        self._stopped = True


class Readers:
    """A bounded pool of reader threads. Each opens its connection on first use."""

    def __init__(self, path: str, connect: Callable[[], apsw.Connection], count: int) -> None:
        self._path = path
        self._connect = connect
        self._local = threading.local()
        self._pool = ThreadPoolExecutor(count, thread_name_prefix="cortex-reader")
        # With more concurrent reads than cores, the threads only contend for the GIL on every row.
        self._turns = threading.Semaphore(machine.count_cores())
        self._slots = threading.BoundedSemaphore(limits.READ_QUEUE_MAX)
        self._open: list[apsw.Connection] = []
        self._lock = threading.Lock()
        self._waiting = 0

    def submit(self, read: Callable[[Tx], Any]) -> ReadJob:
        """Queue `read` to run on its own snapshot. Raises Unavailable if the queue is full or the pool is closed."""
        if not self._slots.acquire(blocking=False):
            raise Unavailable(
                f"the read queue is full ({limits.READ_QUEUE_MAX} reads are waiting)", "try again", retry_after_ms=100
            )
        reading = ReadJob()
        self._adjust_waiting(1)
        try:
            self._pool.submit(self._run, reading, read)
        except RuntimeError:
            self._adjust_waiting(-1)
            self._slots.release()
            raise Unavailable(f"{self._path} is closed", "open it again") from None
        return reading

    @property
    def waiting(self) -> int:
        return self._waiting

    def _adjust_waiting(self, delta: int) -> None:
        with self._lock:
            self._waiting += delta

    def close(self) -> None:
        self._pool.shutdown(wait=True)
        for connection in self._open:
            connection.close()

    def _run(self, reading: ReadJob, read: Callable[[Tx], Any]) -> None:
        self._adjust_waiting(-1)
        future = reading.future
        result: Any = None
        failure: Exception | None = None
        # Release the queue slot before waking the caller, whose next read may need it.
        try:
            if not future.set_running_or_notify_cancel():
                return
            result = self._run_throttled(reading, read)
        except Exception as error:  # noqa: BLE001  # noqa: BLE001 - every exception goes to the caller
            failure = to_caller_error(error, self._path)
        finally:
            self._slots.release()
        if failure is None:
            future.set_result(result)
        else:
            future.set_exception(failure)

    def _run_throttled(self, reading: ReadJob, read: Callable[[Tx], Any]) -> Any:
        """Wait briefly for a free core, then run the read. The wait is limited so slow reads cannot block others."""
        acquired = self._turns.acquire(timeout=READ_TURN_SECONDS)
        try:
            return reading.run(self._get_connection(), read)
        finally:
            if acquired:
                self._turns.release()

    def _get_connection(self) -> apsw.Connection:
        connection: apsw.Connection | None = getattr(self._local, "connection", None)
        if connection is not None and is_outdated(connection):
            with self._lock:
                self._open.remove(connection)
            connection.close()
            connection = self._local.connection = None
        if connection is None:
            connection = self._connect()
            connection.execute("PRAGMA query_only = ON")
            self._local.connection = connection
            with self._lock:
                self._open.append(connection)
        return connection
