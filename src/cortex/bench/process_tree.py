"""The CPU time of every process that a probe has started, including detached ones, and of a server (Linux only)."""

import ctypes
import sys
import time
from contextlib import suppress
from typing import Self

import psutil

from cortex.bench.clock import Lap
from cortex.errors import Unavailable

_PR_SET_CHILD_SUBREAPER = 36
# An idle process still polls.
_IDLE_CPU_MS_MAX = 25.0
_BUSY_SECONDS_MAX = 60


class ServerLap(Lap):
    """A lap whose CPU time includes all processes of a server, if its main process is passed."""

    def __init__(self, server_pid: int | None) -> None:
        super().__init__()
        self.server_ms = 0.0
        self._before_ms = 0.0
        self._pid = server_pid

    def __enter__(self) -> Self:
        self._before_ms = self._read_server_ms()
        return super().__enter__()

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        self.server_ms = self._read_server_ms() - self._before_ms
        self.cpu_ms += self.server_ms

    def _read_server_ms(self) -> float:
        return read_background_cpu_ms(self._pid, includes_ancestor=True) if self._pid else 0.0


def find_parent_by_title(text: str) -> int | None:
    """Return the parent of a process that has this text in its command line."""
    for process in psutil.process_iter(["cmdline", "ppid"]):
        if text in " ".join(process.info["cmdline"] or ()):
            return int(process.info["ppid"])
    return None


def adopt_orphans() -> None:
    """Adopt detached descendants for the rest of this process's life, so that their CPU time is still counted."""
    arguments = map(ctypes.c_ulong, (1, 0, 0, 0))
    if sys.platform != "linux" or ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, *arguments):
        raise Unavailable("the CPU time of background processes can be measured only on Linux")


def read_background_cpu_ms(ancestor: int | None = None, *, includes_ancestor: bool = False) -> float:
    """Return the CPU time of the unreaped descendants of a process (by default this one), and their children."""
    if sys.platform != "linux":
        return 0.0
    root = psutil.Process(ancestor)
    processes = root.children(recursive=True)
    if includes_ancestor:
        processes.append(root)
    total_ms = 0.0
    for process in processes:
        with suppress(psutil.NoSuchProcess):  # The process has just exited.
            used = process.cpu_times()
            total_ms += _read_cpu_ms(process.pid) + (used.children_user + used.children_system) * 1e3
    return total_ms


def wait_until_idle(idle_seconds: float) -> float:
    """Wait until the background processes have been idle for `idle_seconds`, and return their CPU time."""
    deadline = time.monotonic() + _BUSY_SECONDS_MAX
    before_ms = read_background_cpu_ms()
    if not before_ms:
        return 0.0
    while time.monotonic() < deadline:
        time.sleep(idle_seconds)
        after_ms = read_background_cpu_ms()
        if after_ms - before_ms <= _IDLE_CPU_MS_MAX:
            return after_ms
        before_ms = after_ms
    raise Unavailable(f"the background processes are still busy after {_BUSY_SECONDS_MAX} s")


def _read_cpu_ms(pid: int) -> float:
    """Read the process's CPU clock (clock_getcpuclockid(3)). The 10 ms steps of /proc are too coarse."""
    if sys.platform != "linux":
        return 0.0
    try:
        return time.clock_gettime(~pid << 3 | 2) * 1e3
    except OSError:  # The process has just exited.
        return 0.0
