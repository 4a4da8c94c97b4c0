"""The client that runs jobs in the shared worker, or in this process if no worker is available."""

import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from typing import TYPE_CHECKING, cast

from msgspec import Raw, Struct
from msgspec.structs import replace

from cortex.base.channel import read_mount_table
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system import invocation
from cortex.base.system.daemon.launch import WaitCheck, receive
from cortex.base.system.git_program import list_trusted_folders
from cortex.code.jobs import CodeSettings, Job, JobCaller, TreeJob, find_result_type
from cortex.code.worker import launch, messages
from cortex.code.worker.files import WorkerFiles
from cortex.code.worker.messages import CallerView, JobDeclined, JobFailure, JobSuccess, ProgressUpdate, RunOrder
from cortex.errors import Unavailable
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.base.channel import Channel
    from cortex.code.worker.runner import JobRunner

# None means that the worker died.
type _Outcome = Raw | JobDeclined | None

READ_ATTEMPTS_MAX = 3
# After a worker fails to start, jobs run in this process for this long.
FALLBACK_SECONDS = 60


class CodeClient:
    """A thread-safe job client. If `may_start` is false, a job fails instead of starting a worker."""

    def __init__(self, settings: Settings, *, may_start: bool = True) -> None:
        fields = {name: getattr(settings, f"code_{name}") for name in CodeSettings.__struct_fields__}
        self._settings = CodeSettings(**fields)
        self._files = WorkerFiles(settings.code_folder)
        self._launcher = (
            launch.WorkerLauncher(self._files, may_start=may_start) if settings.code_worker == "on" else None
        )
        self._fallback_until = 0.0
        self._lock = threading.Lock()
        self._runner: JobRunner | None = None
        self._resources = ExitStack()

    @property
    def uses_worker(self) -> bool:
        """False while jobs run in this process, and so end with it."""
        return self._launcher is not None and time.monotonic() >= self._fallback_until

    def keep_worker_alive(self) -> None:
        """Keep the worker from exiting when idle, and restart it if it is killed, until `close` is called."""
        if self._launcher is not None:
            with suppress(OSError, Unavailable):  # no worker can run if the folder is not writable
                self._resources.enter_context(launch.keep_worker(self._files))

    def run[R: Struct](
        self,
        job: Job[R],
        caller: JobCaller,
        progress: Progress = ignore_progress,
        is_cancelled: Callable[[], bool] = lambda: False,
        *,
        detached: bool = False,
    ) -> R:
        """Run a job and return its result. The worker finishes a `detached` job even if this process exits."""

        def check_cancelled() -> None:
            if is_cancelled():
                raise Unavailable("the code job was cancelled")

        is_confined = isinstance(job, TreeJob) and not (job.writes or job.workspace or job.tree)
        if not is_confined and invocation.CURRENT.get().is_from_other_view:
            invocation.require_own_process()  # the resident process has compared only the caller's tree
        view = CallerView(messages.identify_caller_folder(caller), is_confined)
        encoded = Raw(messages.encode(job))
        order = RunOrder(type(job).__name__, encoded, caller, self._settings, detached, list_trusted_folders(), view)
        for _ in range(1 if job.writes else READ_ATTEMPTS_MAX):
            result = self._send(order, view, progress, check_cancelled)
            if isinstance(result, JobDeclined):
                return cast("R", self._open_runner().run(job, caller, self._settings, progress, is_cancelled))
            if result is not None:
                return cast("R", messages.decode(result, find_result_type(type(job))))
        hint = "the change may have been made: check before repeating it" if job.writes else f"see {self._files.log}"
        raise Unavailable("the code worker exited before it responded", hint)

    def close(self) -> None:
        self._resources.close()

    def _send(self, order: RunOrder, view: CallerView, progress: Progress, check: WaitCheck) -> _Outcome:
        """Send a job to a worker that sees our files. It is declined if there is none."""
        if self._launcher is None or not self.uses_worker:
            return JobDeclined()
        for connection in self._launcher.borrow_workers(check):
            with_mounts = replace(order, view=replace(view, mounts=read_mount_table()))
            outcome = _exchange(connection, with_mounts, progress, check)
            if not isinstance(outcome, JobDeclined):
                return outcome
        try:
            connection = self._launcher.connect(check)
        except OSError:  # for example in a sandbox; `cortex code status` shows where jobs run
            self._fallback_until = time.monotonic() + FALLBACK_SECONDS
            return JobDeclined()
        return _exchange(connection, order, progress, check)

    def _open_runner(self) -> JobRunner:
        invocation.require_own_process()  # an index is too large to load in the resident process
        from cortex.code.worker.runner import JobRunner  # imported late: it loads the index and the resolver

        with self._lock:
            if self._runner is None:
                self._runner = JobRunner()
                self._resources.callback(self._runner.close)
            return self._runner


def _exchange(connection: Channel, order: RunOrder, progress: Progress, check: WaitCheck) -> _Outcome:
    """Send a request, wait for its result and close the connection."""
    with closing(connection):
        try:
            connection.send_bytes(messages.encode(order))
        except OSError:
            return None
        while (data := receive(connection, check)) is not None:
            match messages.decode(data, ProgressUpdate | JobSuccess | JobFailure | JobDeclined):
                case ProgressUpdate(done, total, label):
                    progress(done, total, label)
                case JobSuccess(result):
                    return result
                case JobFailure() as failure:
                    raise failure.to_error()
                case JobDeclined():
                    return JobDeclined()
    return None
