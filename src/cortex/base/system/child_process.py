"""Starting child processes and sending requests to them. `child_main` is the child's side."""

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from cortex.base.system.child_main import read_frame, write_frame
from cortex.base.system.python_command import build_python_command
from cortex.errors import Unavailable


def start_process(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a process that Ctrl-C and a closed terminal do not reach. Raises OSError.

    `options` are those of `Popen`. The standard streams default to the null device.
    """
    options = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL) | options
    if sys.platform == "win32":  # Git inherits this hidden console. Without one, each git call would open a window.
        options["creationflags"] = subprocess.CREATE_NO_WINDOW | subprocess.CREATE_NEW_PROCESS_GROUP
    return subprocess.Popen(command, start_new_session=True, **options)  # noqa: S603 - no shell is involved


def kill_process_group(pid: int) -> None:
    """Kill a process that leads its own group, and its descendants."""
    with suppress(OSError):  # the processes have already exited
        if sys.platform == "win32":
            subprocess.run(["taskkill", "/F", "/T", "/PID", str(pid)], capture_output=True, check=False)  # noqa: S603, S607
        else:
            os.killpg(pid, signal.SIGKILL)


class ChildProcess:
    """A Cortex module that runs in its own process and handles one request at a time."""

    def __init__(self, module: str, *arguments: str) -> None:
        command = build_python_command("-m", module, *arguments)
        folder = Path(__file__).parents[3]
        try:
            self.process = start_process(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except OSError as error:
            raise Unavailable(f"cannot start the process {module} ({error.strerror})", "try again") from None

    def receive(self) -> bytes:
        """Return the next message, or an empty one if the process has ended."""
        assert self.process.stdout is not None
        return read_frame(self.process.stdout)

    def ask(self, request: bytes) -> bytes:
        """Return the response to a request, or an empty one if the process has ended."""
        assert self.process.stdin is not None
        with suppress(OSError):  # the empty response reports that the process has ended
            write_frame(self.process.stdin, request)
        return self.receive()

    def close(self, *, kill: bool = True) -> int:
        """End the process and return its exit code. Without `kill`, close its pipes and wait until it exits."""
        with suppress(OSError), self.process:  # closing the pipe fails if a request was not sent in full
            if kill:
                self.process.kill()
        return self.process.wait()
