"""Starting child processes and sending requests to them. `child_main` is the child's side."""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from cortex.base.system.child_main import read_frame, write_frame
from cortex.base.system.process_memory import measure_resident_mb
from cortex.base.system.python_command import build_python_command
from cortex.errors import Unavailable

# Only Linux applies the limit that a child sets for itself to mapped memory, which is where malloc gets most of it.
_HAS_KERNEL_LIMIT = sys.platform == "linux"
_CHECK_SECONDS = 0.05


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


class LimitedProcess(ChildProcess):
    """A child that is ended if it uses more than `bytes_max` for a request. On Linux, it sets that limit itself."""

    def __init__(self, module: str, *arguments: str, bytes_max: int) -> None:
        super().__init__(module, *arguments)
        self._bytes_max = bytes_max

    def ask(self, request: bytes) -> bytes:
        if _HAS_KERNEL_LIMIT:
            return super().ask(request)
        answered = threading.Event()
        threading.Thread(target=self._watch, args=(answered,), name="cortex-memory-limit", daemon=True).start()
        try:
            return super().ask(request)
        finally:
            answered.set()

    def _watch(self, answered: threading.Event) -> None:
        while not answered.wait(_CHECK_SECONDS):
            if (measure_resident_mb(self.process.pid) or 0) * (1 << 20) > self._bytes_max:
                with suppress(OSError):  # it has ended by itself
                    self.process.kill()
                return
