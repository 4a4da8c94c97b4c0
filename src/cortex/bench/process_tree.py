"""The CPU time of every process that a probe has started, including detached ones (Linux only)."""

import ctypes
import os
import sys
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

from cortex.errors import Unavailable

_PR_SET_CHILD_SUBREAPER = 36
# An idle process still polls.
_IDLE_CPU_MS_MAX = 25.0
_BUSY_SECONDS_MAX = 60


def adopt_orphans() -> None:
    """Adopt detached descendants for the rest of this process's life, so that their CPU time is still counted."""
    arguments = map(ctypes.c_ulong, (1, 0, 0, 0))
    if sys.platform != "linux" or ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, *arguments):
        raise Unavailable("the CPU time of background processes can be measured only on Linux")


def read_background_cpu_ms(ancestor: int | None = None) -> float:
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
    pending = children[ancestor or os.getpid()]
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
