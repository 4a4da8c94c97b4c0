"""Starting a background process, waiting for its greeting, and stopping it."""

import os
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from cortex.base import channel
from cortex.base.system.daemon.files import DaemonFiles
from cortex.base.system.daemon.handshake import STOP_ORDER, Greeting
from cortex.errors import TimedOut

if TYPE_CHECKING:
    from subprocess import Popen

    from cortex.base.channel import Channel

ANSWER_SECONDS = 60
# A process that is to be stopped and has not greeted by then hangs.
GREETING_SECONDS = 15
POLL_SECONDS = 0.02

# Called during every wait; ends it by raising.
WaitCheck = Callable[[], None]


def await_greeting(address_file: Path, check: WaitCheck) -> "tuple[Channel, Greeting] | None":
    """Connect and wait for the greeting; None if no process takes the connection. Raises OSError."""
    if (connection := channel.connect(address_file)) is None:
        return None
    with ExitStack() as unless_greeted:
        unless_greeted.callback(connection.close)
        if (data := receive(connection, check)) is None:
            return None
        greeting = msgspec.msgpack.decode(data, type=Greeting)
        unless_greeted.pop_all()
    return connection, greeting


def receive(connection: "Channel", check: WaitCheck) -> bytes | None:
    """Wait for the next message; None if the process is gone."""
    try:
        while not connection.poll(POLL_SECONDS):
            check()
        return connection.recv_bytes()
    except (EOFError, OSError):
        return None


def stop_process(connection: "Channel", check: WaitCheck) -> None:
    """End the process that has greeted on a connection, and wait until it is gone."""
    with closing(connection), suppress(OSError):  # it is gone already
        connection.send_bytes(STOP_ORDER)
        receive(connection, check)


def stop_processes(files: DaemonFiles, seconds: float = ANSWER_SECONDS) -> list[int]:
    """End the processes of all installations, and wait for that. Returns their ids. Raises OSError, TimedOut."""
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
    """A check that raises TimedOut from `seconds` on."""
    deadline = time.monotonic() + seconds

    def check() -> None:
        check_cancelled()
        if time.monotonic() > deadline:
            raise TimedOut(
                f"{files.title} did not answer within {seconds:g} s", f"end it: {files.log} has its process id"
            )

    return check


def spawn_detached(files: DaemonFiles, command: Sequence[str], *, piped: bool = False) -> "Popen[bytes]":
    """Start a process that has nothing of this one: no terminal, process group or working directory.

    Its standard input is a pipe if `piped`, and otherwise empty.
    """
    # Imported here, because most clients find the process running.
    from subprocess import DEVNULL, PIPE

    from cortex.base.system.child_process import start_process

    stdin, environ = PIPE if piped else DEVNULL, _make_environment()
    with files.open_file(files.log) as log:
        process = start_process(command, cwd=files.folder.anchor, env=environ, stdin=stdin, stdout=log, stderr=log)
    threading.Thread(target=process.wait, name="cortex-reaper", daemon=True).start()
    return process


def _make_environment() -> dict[str, str]:
    """The environment without what belongs to this caller or its repository: the process serves others too."""
    from cortex.base.system.git_program import list_program_folders, read_neutral_environment  # only for a start

    environ = {name: value for name, value in read_neutral_environment().items() if not name.startswith("CORTEX_")}
    environ["PATH"] = os.pathsep.join(list_program_folders())
    # Of the module path only installed packages stay, and Cortex itself: a project's sources are often on it.
    folders, own = [Path(folder).resolve() for folder in sys.path if folder], Path(channel.PACKAGE).parent
    if "PYTHONPATH" in environ:
        installed = [folder for folder in folders if folder == own or folder.name == "site-packages"]
        environ["PYTHONPATH"] = os.pathsep.join(map(str, installed))
    return environ
