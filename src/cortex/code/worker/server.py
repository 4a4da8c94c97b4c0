"""The worker process: runs the jobs of its clients."""

import gc
import logging
import os
import sys
import threading
import time
from collections.abc import Callable, Iterable
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NoReturn

from msgspec import Raw

from cortex.base.system import process_memory
from cortex.base.system.daemon import endpoint
from cortex.base.system.daemon.server import DaemonServer, run_alone
from cortex.base.system.git_program import trust_folders
from cortex.base.system.mount_views import sees_same_files
from cortex.code.residents import ResidentPool, ResidentSlot
from cortex.code.resolve.cache import PROCESS_CACHE
from cortex.code.versions.watch_threads import WATCHERS
from cortex.code.worker import messages
from cortex.code.worker.files import WorkerFiles, identify_build
from cortex.code.worker.messages import JobDeclined, JobFailure, JobSuccess, ProgressUpdate, RunOrder
from cortex.code.worker.runner import HANDLERS, Handler, JobRunner
from cortex.errors import CortexError, Internal, Unavailable

JOBS_MAX = 128
PROGRESS_SECONDS = 0.1
# A new worker exits if no job arrives within this time.
FIRST_JOB_SECONDS = 60
# Allocations between garbage collections. The default of 700 is too low for the many long-lived objects in caches.
GC_THRESHOLD = 50_000

logger = logging.getLogger("cortex.code.worker")

# Background work stops at this fraction of the limit, so that it does not fill caches that must then be emptied.
BACKGROUND_SHARE = 0.85
# After this long without a job, caches are emptied in all but the workspace that was used last.
UNUSED_SECONDS = 600
# Caches in use are emptied at most this often, so that a workspace that needs more than the limit stays usable.
TRIM_SECONDS = 30


def main(handlers: Iterable[Handler] = HANDLERS) -> NoReturn:
    os.environ.pop("GIT_CONFIG_PARAMETERS", None)  # `git -c` meant these for the one command whose hook started us
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD)
    files = WorkerFiles(Path(sys.argv[1]))
    server = WorkerServer(files, handlers)
    with run_alone(files), endpoint.listen(files) as listener:
        WATCHERS.resume(files.code_folder)
        server.serve(listener)
    server.close()
    WATCHERS.stop()
    os._exit(0)  # threads still wait on their connections, and freeing the caches one by one would be slow


def _sees_callers_files(order: RunOrder) -> bool:
    """Compare the caller's view with ours. Without /proc, only its folder reveals another mount namespace."""
    view = order.view
    if view is None:
        return True
    if view.folder_identity != messages.identify_caller_folder(order.caller):
        return False
    return view.mounts is None or sees_same_files(view.mounts, order.caller.folder if view.is_confined else None)


class _RunningJob:
    """State that is shared between a job's thread and its connection's thread."""

    def __init__(self) -> None:
        self.cancelled = threading.Event()
        self.update: ProgressUpdate | None = None
        self.outcome: JobSuccess | JobFailure = JobFailure.from_error(Internal("the code job returned no result"))

    def report(self, done: int, total: int, label: str) -> None:
        self.update = ProgressUpdate(done, total, label)


class WorkerServer(DaemonServer):
    """A server that runs each job in its own thread, while the connection's thread watches for a disconnect."""

    def __init__(self, files: WorkerFiles, handlers: Iterable[Handler]) -> None:
        super().__init__(files, idle_seconds=FIRST_JOB_SECONDS, build=identify_build())
        self._worker_files = files
        self._memory = MemoryLimit()
        PROCESS_CACHE.measure_room_mb = self._memory.measure_room_mb
        self._runner = JobRunner(handlers, in_worker=True, has_room=self._memory.make_room)
        self._job_types = {job.__name__: job for job in self._runner.handlers}

    def is_needed(self) -> bool:
        return self._worker_files.is_leased() or WATCHERS.is_needed(self.idle_seconds)

    def close(self) -> None:
        self.stopping.set()
        self._runner.close()
        super().close()

    def follow_order(self, connection: Connection, order: bytes) -> bool:
        try:
            if self.connections > JOBS_MAX:
                raise Unavailable(
                    f"the code worker is at its limit of {JOBS_MAX} jobs", "try again", retry_after_ms=1_000
                )
            run_order = messages.decode(order, RunOrder)
            if not _sees_callers_files(run_order):
                connection.send_bytes(messages.encode(JobDeclined()))
                return False
            self._supervise(connection, run_order)
        except CortexError as error:
            connection.send_bytes(messages.encode(JobFailure.from_error(error)))
        return True

    def _supervise(self, connection: Connection, order: RunOrder) -> None:
        """Run a job, forward its progress and outcome, and cancel it if the client disconnects."""
        self.idle_seconds, self._memory.limit_mb = order.settings.idle_seconds, order.settings.memory_mb
        trust_folders(order.trusted_folders)
        job = _RunningJob()
        sent = None
        finished = False
        thread = threading.Thread(target=self._run, args=(order, job), daemon=True)
        thread.start()
        try:
            while not finished:
                thread.join(PROGRESS_SECONDS)
                finished = not thread.is_alive()
                if connection.poll():  # the client sends nothing more, so readable means disconnected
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
                raise messages.make_version_error(f"it has no job {order.kind}")
            job = messages.decode(order.job, self._job_types[order.kind])
            result = self._runner.run(job, order.caller, order.settings, running.report, running.cancelled.is_set)
            running.outcome = JobSuccess(Raw(messages.encode(result)))
        except CortexError as error:
            running.outcome = JobFailure.from_error(error)
        except Exception as error:  # a bug: log it and report it to the caller, so that other jobs continue
            logger.exception("%s failed", order.kind)
            fault = Internal(f"{order.kind} failed with {type(error).__name__}", f"{self.files.log} has the details")
            running.outcome = JobFailure.from_error(fault)


class MemoryLimit:
    """The memory limit, which is enforced by emptying the caches of open resources, least recently used first."""

    def __init__(self, measure_mb: Callable[[], float | None] = process_memory.measure_resident_mb) -> None:
        self.limit_mb = float("inf")
        self._measure_mb = measure_mb

    def make_room(self, residents: ResidentPool) -> bool:
        """Trim caches as needed, and return whether there is room for background work."""
        slots = residents.list_slots()
        now = time.monotonic()
        for slot in reversed(slots):
            may_trim = slot.trimmed_at < min(slot.used_at, now - TRIM_SECONDS)
            is_unused = slot is not slots[0] and now - slot.used_at > UNUSED_SECONDS
            if may_trim and (is_unused or self._exceeds(1)):
                _trim(slot, in_use=slot is slots[0])
        return not self._exceeds(BACKGROUND_SHARE)

    def measure_room_mb(self) -> float:
        return self.limit_mb - (self._measure_mb() or 0)

    def _exceeds(self, share: float) -> bool:
        return (self._measure_mb() or 0) > share * self.limit_mb


def _trim(slot: ResidentSlot, *, in_use: bool) -> None:
    if not slot.users:
        slot.visit(lambda resident: resident.trim_in_use() if in_use else resident.trim())
        slot.trimmed_at = time.monotonic()
        process_memory.trim()
