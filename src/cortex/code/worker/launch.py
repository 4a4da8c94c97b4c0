"""Connecting to the worker: starting it if needed, replacing an outdated one, and stopping it."""

import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from cortex.base import channel
from cortex.base.system import file_lock
from cortex.base.system.circuit_breaker import compute_backoff
from cortex.base.system.daemon import launch
from cortex.base.system.daemon.launch import POLL_SECONDS, WaitCheck
from cortex.base.system.python_command import build_python_command
from cortex.code.worker.files import WorkerFiles, identify_build
from cortex.errors import CortexError, TimedOut, Unavailable

if TYPE_CHECKING:
    from cortex.base.channel import Channel

STARTS_MAX = 3
# The time that the worker of another mount namespace has to greet.
BORROW_SECONDS = 2

COMMAND = build_python_command("-m", "cortex.code.worker")

CHECK_SECONDS = 1.0
# The pause between restarts doubles up to this limit, in case the worker keeps crashing.
_PAUSE_SECONDS_MAX = 60.0


class WorkerLauncher:
    """A launcher for the worker of one code folder."""

    def __init__(self, files: WorkerFiles, *, may_start: bool = True) -> None:
        self._may_start = may_start
        self._files = files
        self._build = identify_build()

    def connect(self, check_cancelled: WaitCheck) -> Channel:
        """Return a connection that is ready for a job. Raises OSError if no worker can be started, or TimedOut."""
        check = launch.limit_wait(self._files, check_cancelled)
        while (connection := self._connect_to_current(check)) is None:
            if not self._may_start:
                raise Unavailable("the code worker has exited")
            with self._files.open_file(self._files.starting_lock) as handle, file_lock.try_lock(handle) as ours:
                if ours:
                    return self._connect_to_current(check) or self._start(check)
            check()
            time.sleep(POLL_SECONDS)
        return connection

    def borrow_workers(self, check_cancelled: WaitCheck) -> Iterator[Channel]:
        """Yield connections to the workers of other mount namespaces, unless this one has its own.

        A sandbox that is created for each command usually shows the host's files, and need not start a worker.
        """
        addresses = self._files.list_other_views()
        with suppress(OSError):  # a read-only folder, in which we cannot have started a worker
            if addresses and self._files.is_running():
                return
        for address in addresses:
            try:
                greeted = launch.await_greeting(
                    address, launch.limit_wait(self._files, check_cancelled, BORROW_SECONDS)
                )
            except OSError, TimedOut:
                continue
            if greeted and greeted[1].build == self._build:
                yield greeted[0]
            elif greeted:
                greeted[0].close()

    def _connect_to_current(self, check: WaitCheck) -> Channel | None:
        greeted = launch.await_greeting(self._files.address, check)
        if greeted is None:
            return None
        connection, greeting = greeted
        if greeting.build != self._build:
            self._build = identify_build()  # this process may be the outdated one
        if greeting.build == self._build:
            return connection
        launch.stop_process(connection, check)
        return None

    def _start(self, check: WaitCheck) -> Channel:
        if sys.platform == "linux":
            with suppress(ConnectionError, FileNotFoundError):  # fail at once if a sandbox forbids sockets
                channel.SocketChannel(os.devnull)
        for _ in range(STARTS_MAX):
            process = launch.spawn_detached(self._files, [*COMMAND, str(self._files.code_folder)])
            running = True
            while running:
                check()
                time.sleep(POLL_SECONDS)
                running = process.returncode is None
                if (connection := self._connect_to_current(check)) is not None:
                    return connection
            if process.returncode > 0:  # the worker exited with an error, so a retry would not help
                break
        raise ChildProcessError(f"the code worker exited during startup; see {self._files.log}")


def stop_workers(code_folder: Path) -> list[int]:
    return launch.stop_processes(WorkerFiles(code_folder))


@contextmanager
def keep_worker(files: WorkerFiles) -> Iterator[None]:
    """Hold a lease, and restart the worker if it is killed, but not if it was stopped or never ran."""
    closing = threading.Event()
    thread = threading.Thread(target=_restart_killed, args=(files, closing), name="cortex-code-keeper", daemon=True)
    with files.hold_lease():
        thread.start()
        try:
            yield
        finally:
            closing.set()
            thread.join()


def was_killed(files: WorkerFiles) -> bool:
    """Check for an address file without a running worker. A clean exit never leaves one behind. Raises OSError."""
    return files.address.exists() and not files.is_running() and files.address.exists()


def _restart_killed(files: WorkerFiles, closing: threading.Event) -> None:
    doublings = 0
    while not closing.wait(pause := compute_backoff(CHECK_SECONDS, doublings, _PAUSE_SECONDS_MAX)):
        with suppress(OSError, CortexError):  # the worker's log says why it does not start
            if was_killed(files):
                if pause < _PAUSE_SECONDS_MAX:
                    doublings += 1
                WorkerLauncher(files).connect(lambda: None).close()
            else:
                doublings = max(doublings - 1, 0)
