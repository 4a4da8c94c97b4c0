"""Reaching the worker: starting it where none runs, replacing an outdated one, and stopping it."""

import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection
from pathlib import Path

from cortex.code.trees.git_program import list_program_folders, read_neutral_environment
from cortex.code.worker import endpoint, messages
from cortex.code.worker.files import PACKAGE, WorkerFiles, identify_build
from cortex.code.worker.messages import Greeting, StopOrder
from cortex.errors import TimedOut, Unavailable
from cortex.system import file_lock
from cortex.system.python_command import build_python_command

ANSWER_SECONDS = 60
POLL_SECONDS = 0.02
STARTS_MAX = 3

COMMAND = build_python_command("-m", "cortex.code.worker")

# Called during every wait; ends it by raising.
WaitCheck = Callable[[], None]


class WorkerLauncher:
    """Connects to the worker of a folder."""

    def __init__(self, files: WorkerFiles, *, may_start: bool = True) -> None:
        self._may_start = may_start
        self._files = files
        self._build = identify_build()

    def connect(self, check_cancelled: WaitCheck) -> Connection:
        """A connection that is ready for a job. Raises OSError where no worker can be had, TimedOut."""
        check = _limit_wait(self._files, check_cancelled)
        while (connection := self._connect_to_current(check)) is None:
            if not self._may_start:
                raise Unavailable("the code worker has ended")
            with self._files.open_file(self._files.starting_lock) as handle, file_lock.try_lock(handle) as ours:
                if ours:
                    return self._connect_to_current(check) or self._start(check)
            check()
            time.sleep(POLL_SECONDS)
        return connection

    def _connect_to_current(self, check: WaitCheck) -> Connection | None:
        greeted = _await_greeting(self._files.address, check)
        if greeted is None:
            return None
        connection, greeting = greeted
        if greeting.build != self._build:
            self._build = identify_build()  # this process may be the outdated one
        if greeting.build == self._build:
            return connection
        _stop(connection, check)
        return None

    def _start(self, check: WaitCheck) -> Connection:
        for _ in range(STARTS_MAX):
            process, running = spawn_detached(self._files, [*COMMAND, str(self._files.code_folder)]), True
            while running:
                check()
                time.sleep(POLL_SECONDS)
                running = process.returncode is None
                if (connection := self._connect_to_current(check)) is not None:
                    return connection
            if process.returncode > 0:  # it gave up, and was neither killed nor stopped
                break
        raise ChildProcessError(f"it ended at its start, see {self._files.log}")


def stop_workers(code_folder: Path) -> list[int]:
    """End the workers of a folder, of any installation, and wait for that. Returns their process ids."""
    files, stopped = WorkerFiles(code_folder), []
    check = _limit_wait(files, lambda: None)
    for address_file in files.list_addresses():
        if (greeted := _await_greeting(address_file, check)) is not None:
            connection, greeting = greeted
            _stop(connection, check)
            stopped.append(greeting.pid)
    return stopped


def receive(connection: Connection, check: WaitCheck) -> bytes | None:
    """The next message; None where the worker is gone."""
    try:
        while not connection.poll(POLL_SECONDS):
            check()
        return connection.recv_bytes()
    except (EOFError, OSError):
        return None


def _await_greeting(address_file: Path, check: WaitCheck) -> tuple[Connection, Greeting] | None:
    if (connection := endpoint.connect(address_file)) is None:
        return None
    with ExitStack() as unless_greeted:
        unless_greeted.enter_context(connection)
        if (data := receive(connection, check)) is None:
            return None
        greeting: Greeting = messages.decode(data, Greeting)
        unless_greeted.pop_all()
    return connection, greeting


def _stop(connection: Connection, check: WaitCheck) -> None:
    with connection, suppress(OSError):  # it is gone already
        connection.send_bytes(messages.encode(StopOrder()))
        receive(connection, check)


def _limit_wait(files: WorkerFiles, check_cancelled: WaitCheck) -> WaitCheck:
    deadline = time.monotonic() + ANSWER_SECONDS

    def check() -> None:
        check_cancelled()
        if time.monotonic() > deadline:
            raise TimedOut(
                f"the code worker did not answer within {ANSWER_SECONDS} s", f"end it: {files.log} has its process id"
            )

    return check


def spawn_detached(
    files: WorkerFiles, command: Sequence[str], stdin: int = subprocess.DEVNULL
) -> subprocess.Popen[bytes]:
    """Start a process that has nothing of this one: no pipe, terminal, process group or working directory."""
    flags = 0
    if sys.platform == "win32":  # a hidden console, which git inherits: without any, each git would open a window
        flags = subprocess.CREATE_NO_WINDOW | subprocess.CREATE_NEW_PROCESS_GROUP
    with files.open_file(files.log) as log:
        process = subprocess.Popen(  # noqa: S603 - our own words
            command,
            cwd=files.folder.anchor,
            env=_make_environment(),
            stdin=stdin,
            stdout=log,
            stderr=log,
            start_new_session=True,
            creationflags=flags,
        )
    threading.Thread(target=process.wait, name="cortex-code-reaper", daemon=True).start()
    return process


def _make_environment() -> dict[str, str]:
    """The environment without what belongs to this caller or its repository: the worker serves others too."""
    environ = {name: value for name, value in read_neutral_environment().items() if not name.startswith("CORTEX_")}
    environ["PATH"] = os.pathsep.join(list_program_folders())
    # Of the module path only installed packages stay, and Cortex itself: a project's sources are often on it.
    folders = [Path(folder).resolve() for folder in sys.path if folder]
    installed = [folder for folder in folders if folder == PACKAGE.parent or folder.name == "site-packages"]
    if "PYTHONPATH" in environ:
        environ["PYTHONPATH"] = os.pathsep.join(map(str, installed))
    return environ
