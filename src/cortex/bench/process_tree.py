"""The CPU time of every process that a probe has started, including detached ones, and of a server (Linux only)."""

import ctypes
import os
import sys
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import Self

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
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # The process has just exited.
            if text.encode() in (folder / "cmdline").read_bytes():
                return int((folder / "stat").read_bytes().rpartition(b")")[2].split()[1])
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
    children: defaultdict[int, list[int]] = defaultdict(list)
    waited_ticks = {}
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, IndexError):  # The process has just exited.
            fields = (folder / "stat").read_bytes().rpartition(b")")[2].split()  # Starts at field 3 of proc(5).
            waited_ticks[int(folder.name)] = int(fields[13]) + int(fields[14])
            children[int(fields[1])].append(int(folder.name))
    total_ms = 0.0
    ancestor = ancestor or os.getpid()
    pending = [ancestor] if includes_ancestor else children[ancestor]
    while pending:
        pid = pending.pop()
        total_ms += _read_cpu_ms(pid) + waited_ticks[pid] * 1e3 / os.sysconf("SC_CLK_TCK")
        pending += children[pid]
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
