"""uvicorn's process manager, adapted to workers that open their own application and have fixed numbers."""

import logging
import multiprocessing
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from multiprocessing import reduction
from typing import Any

import uvicorn
from uvicorn.config import STARTUP_FAILURE
from uvicorn.supervisors.multiprocess import SIGNALS, Multiprocess, Process

from cortex.base import limits
from cortex.base.system import server_state
from cortex.base.version import __version__
from cortex.errors import CortexError, Unavailable
from cortex.server.workers.shared_memory import SharedMemory, create_memory

# A worker is replaced if its event loop sends no report for this long. A replacement has longer to send its first.
HUNG_SECONDS = 60
START_SECONDS = 300
# A worker that a signal has suspended is replaced sooner, because it may hold the write lock.
SUSPENDED_SECONDS = 2
# A stopping worker finishes its requests, and then closes the database. After this long it is killed.
STOP_SECONDS = limits.HTTP_STOP_SECONDS + 15
_POLL_SECONDS = 0.02
# How often uvicorn calls `keep_subprocess_alive`.
_CHECK_SECONDS = 0.5
_SAFE_PATH = "PYTHONSAFEPATH"

logger = logging.getLogger("cortex.serving.workers")

# A worker's main function, which must be picklable. It gets the shared memory, the worker's number, the listening
# sockets, and a function to call once it accepts requests.
Serve = Callable[[SharedMemory, int, list[socket.socket], Callable[[], None]], None]


class Supervisor(Multiprocess):
    """The parent of the workers. It calls `ready` once all accept requests, and then `check` twice a second.

    `run` returns after SIGTERM or SIGINT. It raises a CortexError if a worker fails, or if `check` raises one.
    """

    def __init__(
        self,
        count: int,
        serve: Serve,
        sockets: list[socket.socket],
        ready: Callable[[], None],
        check: Callable[[], None],
    ) -> None:
        ignored = {number for number in SIGNALS if signal.getsignal(number) == signal.SIG_IGN}
        super().__init__(uvicorn.Config("", workers=count, log_config=None), sockets)
        # uvicorn installs a handler for every signal, which would undo `nohup`.
        for number in ignored - {signal.SIGINT, signal.SIGTERM}:
            signal.signal(number, signal.SIG_IGN)
        self._serve = serve
        self._ready = ready
        self._check = check
        self._handle = create_memory(count)
        self._memory = SharedMemory(self._handle, count)
        self._failures = self._memory.open_table("failures", tuple[str, str])
        self._heartbeats: dict[int, _Heartbeat] = {}

    def run(self) -> None:
        try:
            super().run()
        except BaseException:
            self.terminate_all()
            self.join_all()
            raise

    def init_processes(self) -> None:
        for number in range(self.processes_num):
            self.processes.append(self._start_worker(number))
        for number, process in enumerate(self.processes):
            while not self._heartbeats[number].has_started():
                self.handle_signals()
                if self.should_exit.wait(_POLL_SECONDS):
                    return
                if process.exitcode is not None:
                    raise self._explain_failure(number)
        self._ready()

    def keep_subprocess_alive(self) -> None:
        for number, process in enumerate(self.processes):
            if self.should_exit.is_set():
                return
            if process.exitcode is None:
                if self._heartbeats[number].check(is_suspended=_is_suspended(process.pid)):
                    continue
                logger.warning("worker %d does not respond; killing it", process.pid)
            process.kill()
            process.join()
            if (process.exitcode or 0) > 0:  # it was not killed, so its replacement would probably fail too
                raise self._explain_failure(number)
            logger.warning("worker %d ended with code %s; starting another", process.pid, process.exitcode)
            self.processes[number] = self._start_worker(number)
        self._check()

    def terminate_all(self) -> None:
        for listening in self.sockets:
            listening.close()
        super().terminate_all()

    def join_all(self) -> None:
        """Wait for the workers to stop. A second signal kills them, which loses no acknowledged write."""
        self.signal_queue.clear()
        for _ in range(round(STOP_SECONDS / _POLL_SECONDS)):
            running = [process for process in self.processes if process.exitcode is None]
            if not running or {signal.SIGINT, signal.SIGTERM} & {*self.signal_queue}:
                break
            running[0].process.join(_POLL_SECONDS)
        for process in self.processes:
            process.kill()
            process.join()

    def handle_hup(self) -> None:
        """Stop, as a single process does when its terminal is closed."""
        self.should_exit.set()

    def handle_quit(self) -> None:
        self.should_exit.set()

    def handle_ttin(self) -> None:
        """Ignore the signal, since the number of workers is fixed."""

    def handle_ttou(self) -> None:
        """Ignore the signal, since the number of workers is fixed."""

    def _start_worker(self, number: int) -> Process:
        worker = _Worker(self._serve, number, self.processes_num, _InheritedDescriptor(self._handle))
        process = _WorkerProcess(self.config, self.sockets, worker)
        self._heartbeats[number] = _Heartbeat(self._memory, number)
        with _protect_new_process():
            process.start()
        return process

    def _explain_failure(self, number: int) -> Unavailable:
        unknown = f"it ended with code {self.processes[number].exitcode}", "see the log above"
        with self._failures.edit() as failures:
            message, hint = failures.get(str(number), unknown)
        return Unavailable(f"a worker failed: {message}", hint)


class _Heartbeat:
    """The reports of one worker process.

    Silence is counted in checks and not by a clock, so that suspending the whole server kills no worker.
    """

    def __init__(self, memory: SharedMemory, number: int) -> None:
        self._memory = memory
        self._number = number
        self._before_start = memory.read_report_time(number)
        self._latest = self._before_start
        self._silent_checks = 0

    def has_started(self) -> bool:
        return self._memory.read_report_time(self._number) != self._before_start

    def check(self, *, is_suspended: bool) -> bool:
        """Return False if the worker has been silent for too long."""
        latest = self._memory.read_report_time(self._number)
        if latest != self._latest:
            self._latest = latest
            self._silent_checks = 0
            return True
        self._silent_checks += 1
        limit_seconds = HUNG_SECONDS if self.has_started() else START_SECONDS
        if is_suspended:
            limit_seconds = SUSPENDED_SECONDS
        return self._silent_checks * _CHECK_SECONDS < limit_seconds


def _is_suspended(pid: int | None) -> bool:
    if sys.platform == "linux" and pid is not None:
        with suppress(ChildProcessError):  # it has just exited
            return os.waitid(os.P_PID, pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT) is not None
    return False


@contextmanager
def _protect_new_process() -> Iterator[None]:
    """Make a new process ignore Ctrl-C, and keep it from importing a `signal.py` in the working directory."""
    handler = signal.signal(signal.SIGINT, signal.SIG_IGN)
    is_set = _SAFE_PATH in os.environ
    os.environ.setdefault(_SAFE_PATH, "1")
    try:
        yield
    finally:
        if not is_set:
            del os.environ[_SAFE_PATH]
        signal.signal(signal.SIGINT, handler)


class _InheritedDescriptor:
    """A file descriptor that a new process inherits."""

    def __init__(self, handle: int) -> None:
        self.handle = handle

    def __getstate__(self) -> Any:
        if sys.platform == "win32":
            raise OSError("Windows has no workers")
        return reduction.DupFd(self.handle)

    def __setstate__(self, duplicate: Any) -> None:
        self.handle = duplicate.detach()
        os.set_inheritable(self.handle, False)  # noqa: FBT003


class _Worker:
    """The code of a worker process. uvicorn calls `run`, as it would for its own server."""

    def __init__(self, serve: Serve, number: int, count: int, memory: _InheritedDescriptor) -> None:
        self.started = False
        self._serve = serve
        self._number = number
        self._count = count
        self._memory = memory
        self._version = __version__
        self._has_safe_path = _SAFE_PATH in os.environ

    def run(self, sockets: list[socket.socket]) -> None:
        if not self._has_safe_path:
            del os.environ[_SAFE_PATH]  # it would affect the user's commands that the worker runs
        for listening in sockets:
            listening.set_inheritable(False)
        threading.Thread(target=_stop_with_supervisor, name="cortex-supervised", daemon=True).start()
        memory = server_state.current = SharedMemory(self._memory.handle, self._count)
        try:
            if self._version != __version__:
                raise Unavailable("another version of Cortex was installed", "start the server again")
            self._serve(memory, self._number, sockets, self._mark_started)
        except Exception as error:
            if self.started:
                raise
            reason = (error.message, error.hint) if isinstance(error, CortexError) else (repr(error), "")
            with memory.open_table("failures", tuple[str, str]).edit() as failures:
                failures[str(self._number)] = reason
            sys.exit(STARTUP_FAILURE)

    def _mark_started(self) -> None:
        self.started = True


class _WorkerProcess(Process):
    def __init__(self, config: uvicorn.Config, sockets: list[socket.socket], worker: _Worker) -> None:
        super().__init__(config, sockets)
        self._worker = worker

    @property
    def server(self) -> Any:
        return self._worker


def _stop_with_supervisor() -> None:
    """Stop this worker once the supervisor has ended, even if it was killed."""
    supervisor = multiprocessing.parent_process()
    assert supervisor is not None
    supervisor.join()
    os.kill(os.getpid(), signal.SIGTERM)
    threading.Event().wait(STOP_SECONDS)
    os._exit(1)
