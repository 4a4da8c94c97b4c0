"""Starting a background process, waiting for its greeting, and stopping it."""

import os
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct

from cortex.base import channel, module_path
from cortex.base.system.daemon.files import DaemonFiles
from cortex.errors import TimedOut

if TYPE_CHECKING:
    from subprocess import Popen

    from cortex.base.channel import Channel

ANSWER_SECONDS = 60
# When stopping a process, assume that it hangs if it sends no greeting within this time.
GREETING_SECONDS = 15
POLL_SECONDS = 0.02

# Called repeatedly during a wait. It raises to end the wait.
WaitCheck = Callable[[], None]


def await_greeting(address_file: Path, check: WaitCheck) -> tuple[Channel, Greeting] | None:
    """Connect and wait for the greeting. Return None if no process accepts the connection. Raises OSError."""
    if (connection := channel.connect(address_file)) is None:
        return None
    with ExitStack() as unless_greeted:
        unless_greeted.callback(connection.close)
        if (data := receive(connection, check)) is None:
            return None
        greeting = msgspec.msgpack.decode(data, type=Greeting)
        unless_greeted.pop_all()
    return connection, greeting


def receive(connection: Channel, check: WaitCheck) -> bytes | None:
    """Wait for the next message. Return None if the process has exited."""
    try:
        while not connection.poll(POLL_SECONDS):
            check()
        return connection.recv_bytes()
    except EOFError, OSError:
        return None


def stop_process(connection: Channel, check: WaitCheck) -> None:
    with closing(connection), suppress(OSError):  # the process has already exited
        connection.send_bytes(STOP_ORDER)
        receive(connection, check)


def stop_processes(files: DaemonFiles, seconds: float = ANSWER_SECONDS) -> list[int]:
    """Stop the processes of all installations, wait for them, and return their pids. Raises OSError or TimedOut."""
    stopped = []
    for address_file in files.list_addresses():
        check = limit_wait(files, seconds=min(seconds, GREETING_SECONDS))
        if (greeted := await_greeting(address_file, check)) is not None:
            connection, greeting = greeted
            stop_process(connection, limit_wait(files, seconds=seconds))
            stopped.append(greeting.pid)
    return stopped


def limit_wait(
    files: DaemonFiles, check_cancelled: WaitCheck = lambda: None, seconds: float = ANSWER_SECONDS
) -> WaitCheck:
    """Return a check that raises TimedOut after `seconds`."""
    deadline = time.monotonic() + seconds

    def check() -> None:
        check_cancelled()
        if time.monotonic() > deadline:
            raise TimedOut(
                f"{files.title} did not respond within {seconds:g} s", f"kill it; its process id is in {files.log}"
            )

    return check


def spawn_detached(files: DaemonFiles, command: Sequence[str], *, piped: bool = False) -> Popen[bytes]:
    """Start a process that does not share this one's terminal, process group or working directory.

    Its standard input is a pipe if `piped`, and otherwise empty.
    """
    # Imported here, because most clients find the process running.
    from subprocess import DEVNULL, PIPE

    from cortex.base.system.child_process import start_process

    stdin = PIPE if piped else DEVNULL
    environ = _make_environment()
    with files.open_file(files.log) as log:
        os.lseek(log, 0, os.SEEK_END)  # on Windows, a child does not inherit the append mode
        process = start_process(command, cwd=files.folder.anchor, env=environ, stdin=stdin, stdout=log, stderr=log)
    threading.Thread(target=process.wait, name="cortex-reaper", daemon=True).start()
    return process


def _make_environment() -> dict[str, str]:
    """Return the environment without caller- or repository-specific variables. The process serves many clients."""
    # needed only to start a process
    from cortex.base.system.git_program import list_program_folders, read_neutral_environment

    environ = {name: value for name, value in read_neutral_environment().items() if not name.startswith("CORTEX_")}
    environ["PATH"] = os.pathsep.join(list_program_folders())
    # PYTHONPATH often includes a project's sources. Keep only installed packages and Cortex itself.
    folders = [Path(folder).resolve() for folder in module_path.list_python_path()]
    own = Path(channel.PACKAGE).parent
    if "PYTHONPATH" in environ:
        installed = [folder for folder in folders if folder == own or folder.name == "site-packages"]
        environ["PYTHONPATH"] = os.pathsep.join(map(str, installed))
    return environ


# The two MessagePack messages that every background process supports. They never change, so that any version can stop
# any other.


class Greeting(Struct, frozen=True):
    """The first message on a connection. The process does not time out as idle while a connection is open."""

    pid: int
    build: int


# Stops the process. The connection closes once the process has exited.
STOP_ORDER = msgspec.msgpack.encode({"type": "stop"})
