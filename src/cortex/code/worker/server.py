"""The worker process: takes connections, runs their jobs, and ends when it is idle, unreachable or told to."""

import gc
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from multiprocessing.connection import Connection, Listener
from pathlib import Path
from typing import NoReturn

from msgspec import Raw

from cortex.code.versions.watch_threads import WATCHERS
from cortex.code.worker import endpoint, messages
from cortex.code.worker.files import WorkerFiles, identify_build
from cortex.code.worker.handlers import HANDLERS, Handler
from cortex.code.worker.memory_limit import MemoryLimit
from cortex.code.worker.messages import Greeting, JobFailure, JobSuccess, ProgressUpdate, RunOrder, StopOrder
from cortex.code.worker.runner import JobRunner
from cortex.errors import CortexError, Internal, Unavailable
from cortex.system import file_lock, machine

JOBS_MAX = 128
LOG_BYTES_MAX = 1 << 20
PROGRESS_SECONDS = 0.1
CHECK_SECONDS = 0.5
# How long a new worker waits for its first job, and a connection for its order.
ORDER_SECONDS = 60
# Allocations between two collections. Memos are many small objects that stay, and the default is 700.
GC_THRESHOLD = 50_000

logger = logging.getLogger("cortex.code.worker")


def main(handlers: Iterable[Handler] = HANDLERS) -> NoReturn:
    """Serve the code folder that the first argument names."""
    logging.basicConfig(level=logging.WARNING, format="%(asctime)s process %(process)d: %(message)s")
    logger.setLevel(logging.INFO)
    machine.save_memory(small=True)  # each job has a new thread, which should reuse what the last one freed
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD)
    files = WorkerFiles(Path(sys.argv[1]))
    server = WorkerServer(files, handlers)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with (
        suppress(KeyboardInterrupt),
        files.listening_lock.open("ab") as lock,
        file_lock.locked(lock.fileno(), files.listening_lock, seconds=2),
        endpoint.listen(files) as listener,
    ):
        logger.info("started")
        WATCHERS.resume(files.code_folder)
        server.serve(listener)
    server.close()
    WATCHERS.stop()
    os._exit(0)  # threads still wait at their connections, and freeing the memos one by one would take long


class _RunningJob:
    """What the thread of a job shares with the thread of its connection."""

    def __init__(self) -> None:
        self.cancelled = threading.Event()
        self.update: ProgressUpdate | None = None
        self.outcome: JobSuccess | JobFailure = JobFailure.from_error(Internal("the code job gave no result"))

    def report(self, done: int, total: int, label: str) -> None:
        self.update = ProgressUpdate(done, total, label)


class WorkerServer:
    """A thread for each connection and another for its job, so that a caller that stops reading holds up nobody."""

    def __init__(self, files: WorkerFiles, handlers: Iterable[Handler]) -> None:
        self._files = files
        self._greeting = messages.encode(Greeting(os.getpid(), identify_build()))
        self._memory = MemoryLimit()
        self._runner = JobRunner(handlers, in_worker=True, has_room=self._memory.make_room)
        self._job_types = {job.__name__: job for job in self._runner.handlers}
        self._stopping = threading.Event()
        self._changed = threading.Condition()
        self._connections = 0
        # Left open until the process ends, which is how their clients learn of it.
        self._stoppers: list[Connection] = []
        self._used_at = time.monotonic()
        self._idle_seconds = ORDER_SECONDS

    def serve(self, listener: Listener) -> None:
        """Return when it is time to end."""
        threading.Thread(target=self._accept, args=(listener,), daemon=True).start()
        while not self._stopping.wait(CHECK_SECONDS) and endpoint.is_reachable(self._files, listener):
            with self._changed:
                is_idle = not self._connections and time.monotonic() - self._used_at > self._idle_seconds
                if is_idle and not self._files.is_leased() and not WATCHERS.is_needed(self._idle_seconds):
                    self._stopping.set()
            if os.fstat(sys.stderr.fileno()).st_size > LOG_BYTES_MAX:
                os.ftruncate(sys.stderr.fileno(), 0)
                logger.info("emptied the log")

    def close(self) -> None:
        """End the jobs, close the workspaces, and let the last outcomes go out."""
        self._stopping.set()
        self._runner.close()
        with self._changed:
            self._changed.wait_for(lambda: not self._connections, 1)

    def _accept(self, listener: Listener) -> None:
        while True:
            try:
                connection = listener.accept()
            except OSError as error:
                logger.warning("a connection was not accepted: %s", error)
                time.sleep(CHECK_SECONDS)
                continue
            with self._changed:
                if self._stopping.is_set():
                    connection.close()  # not greeted, so its client starts a new worker
                    continue
                self._connections += 1
            threading.Thread(target=self._serve_connection, args=(connection,), daemon=True).start()

    def _serve_connection(self, connection: Connection) -> None:
        try:
            with suppress(EOFError, OSError):  # the client left
                connection.send_bytes(self._greeting)
                if connection.poll(ORDER_SECONDS):
                    self._follow_order(connection)
        finally:
            if connection not in self._stoppers:
                connection.close()
            with self._changed:
                self._connections -= 1
                self._used_at = time.monotonic()
                self._changed.notify_all()

    def _follow_order(self, connection: Connection) -> None:
        try:
            order = messages.decode(connection.recv_bytes(), RunOrder | StopOrder)
            if isinstance(order, StopOrder):
                self._stoppers.append(connection)
                self._stopping.set()
            elif self._connections > JOBS_MAX:
                raise Unavailable(f"the code worker has {JOBS_MAX} jobs", "try again", retry_after_ms=1_000)
            else:
                self._supervise(connection, order)
        except CortexError as error:
            connection.send_bytes(messages.encode(JobFailure.from_error(error)))

    def _supervise(self, connection: Connection, order: RunOrder) -> None:
        """Run a job, pass on its progress and outcome, and cancel it if the client leaves."""
        self._idle_seconds, self._memory.limit_mb = order.settings.idle_seconds, order.settings.memory_mb
        job, sent, finished = _RunningJob(), None, False
        thread = threading.Thread(target=self._run, args=(order, job), daemon=True)
        thread.start()
        try:
            while not finished:
                thread.join(PROGRESS_SECONDS)
                finished = not thread.is_alive()
                if connection.poll():  # a client sends nothing more, so this is the end of its connection
                    return
                if (update := job.update) is not None and update != sent:
                    connection.send_bytes(messages.encode(update))
                    sent = update
            connection.send_bytes(messages.encode(job.outcome))
        finally:
            if not order.detached:
                job.cancelled.set()
            thread.join()

    def _run(self, order: RunOrder, running: _RunningJob) -> None:
        try:
            if order.kind not in self._job_types:
                raise messages.version_error(f"it has no job {order.kind}")
            job = messages.decode(order.job, self._job_types[order.kind])
            result = self._runner.run(job, order.caller, order.settings, running.report, running.cancelled.is_set)
            running.outcome = JobSuccess(Raw(messages.encode(result)))
        except CortexError as error:
            running.outcome = JobFailure.from_error(error)
        except Exception as error:  # a fault of ours is logged and reported to its caller; other jobs go on
            logger.exception("%s failed", order.kind)
            fault = Internal(f"{order.kind} failed with {type(error).__name__}", f"{self._files.log} has the details")
            running.outcome = JobFailure.from_error(fault)
