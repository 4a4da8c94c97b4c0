"""Small pools of read-only connections and reader threads. Each read sees one snapshot."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Any

import apsw

from cortex.base import limits
from cortex.base.queue_pace import QueuePace
from cortex.base.system import blocking, forks, machine
from cortex.base.system.thread_pool import ThreadPool
from cortex.db.connect import Tx
from cortex.db.idle_file import is_outdated
from cortex.db.sqlite_errors import to_caller_error
from cortex.errors import Unavailable

READ_TURN_SECONDS = 0.02
BUSY = object()

# A read checks for interruption after this many SQLite VM steps, which take well under a millisecond.
_STEPS_BETWEEN_CHECKS = 10_000


class ReadJob:
    """A queued or running read that can be interrupted."""

    def __init__(self) -> None:
        self.future: Future[Any] = Future()
        self._stopped = False

    def is_stopped(self) -> bool:
        return self._stopped

    def interrupt(self) -> None:
        """Stop the read. If it is queued, it never starts. If it is running, it raises Unavailable."""
        self.future.cancel()
        self._stopped = True


class Readers:
    """A bounded pool of reader threads. Connections are opened on first use, and are not tied to a thread."""

    def __init__(self, path: str, connect: Callable[[], apsw.Connection], count: int) -> None:
        self._path = path
        self._connect = connect
        self._pool = ThreadPool(count, "cortex-reader")
        # The event loop and the writer need a core too. More reads at once would only contend for the GIL on every row.
        self._turns = threading.Semaphore(max(1, machine.count_cores() - 1))
        self._turn_taken_at = 0.0
        self._slots = threading.BoundedSemaphore(limits.READ_QUEUE_MAX)
        # Each running read holds one permit, which limits the number of connections.
        self._permits: SimpleQueue[None] = SimpleQueue()
        for _ in range(count):
            self._permits.put(None)
        # A stack, so that the connection with the warmest cache is used first.
        self._idle: list[apsw.Connection] = []
        self._is_closed = False
        self._lock = threading.Lock()
        self._waiting = 0
        self.pace = QueuePace()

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

    def try_run(self, read: Callable[[Tx], Any], is_stopped: Callable[[], bool] = blocking.is_interrupted) -> Any:
        """Run `read` on this thread, by default until Ctrl-C. Return BUSY if it has to be queued instead."""
        if self._waiting or self._is_closed:
            return BUSY
        try:
            self._permits.get_nowait()
        except Empty:
            return BUSY
        try:
            return self._read_snapshot(read, is_stopped)
        except (apsw.Error, UnicodeDecodeError, StopIteration) as error:
            raise to_caller_error(error, self._path) from error
        finally:
            self._permits.put(None)

    @property
    def has_idle_connection(self) -> bool:
        return bool(self._idle)

    @property
    def waiting(self) -> int:
        return self._waiting

    def _adjust_waiting(self, delta: int) -> None:
        with self._lock:
            self._waiting += delta

    def close(self) -> None:
        """Wait for the queued reads. A read on its caller's thread closes its own connection when it ends."""
        self._pool.shutdown(wait=True)
        self._is_closed = True
        self.disconnect()

    def disconnect(self) -> None:
        """Close the idle connections."""
        with suppress(IndexError):
            while True:
                self._idle.pop().close()

    def _run(self, reading: ReadJob, read: Callable[[Tx], Any]) -> None:
        self._adjust_waiting(-1)
        self.pace.record_start(self._waiting)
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
        """Wait briefly for a free core, then run the read. A slow read delays others only at its start."""
        seconds_left = self._turn_taken_at + READ_TURN_SECONDS - time.monotonic()
        acquired = self._turns.acquire(timeout=max(0, seconds_left))
        if acquired:
            self._turn_taken_at = time.monotonic()
        self._permits.get()
        try:
            return self._read_snapshot(read, reading.is_stopped)
        finally:
            self._permits.put(None)
            if acquired:
                self._turns.release()

    def _read_snapshot(self, read: Callable[[Tx], Any], is_stopped: Callable[[], bool]) -> Any:
        connection = self._take_connection()
        try:
            connection.execute("BEGIN")
            # `connection.interrupt` would stop only the running statement, and the read would start its next one.
            connection.set_progress_handler(is_stopped, _STEPS_BETWEEN_CHECKS)
            return read(connection)
        finally:
            connection.set_progress_handler(None)
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            self._idle.append(connection)
            if self._is_closed or forks.GATE.is_closed:
                self.disconnect()

    def _take_connection(self) -> apsw.Connection:
        with suppress(IndexError):
            while is_outdated(connection := self._idle.pop()):
                connection.close()
            return connection
        connection = self._connect()
        connection.execute("PRAGMA query_only = ON")
        return connection
