"""Measurement of the wall time, CPU time and memory of processes."""

import sys
import time
from pathlib import Path
from typing import Self

_KIB_PER_MIB = 1024


class Lap:
    """A context manager that measures wall and CPU milliseconds, across all threads of this process."""

    def __init__(self) -> None:
        self.wall_ms = self.cpu_ms = self._wall = self._cpu = 0.0

    def __enter__(self) -> Self:
        self._wall, self._cpu = time.perf_counter(), time.process_time()
        return self

    def __exit__(self, *_: object) -> None:
        self.cpu_ms = (time.process_time() - self._cpu) * 1e3
        self.wall_ms = (time.perf_counter() - self._wall) * 1e3


def read_resident_mib(pid: int | None = None) -> float | None:
    """Return the resident memory of a process (by default this one), or None if the system does not report it."""
    return _read_status_mib(pid, "VmRSS:")


def read_cpu_ms(pid: int) -> float | None:
    """Return a process's CPU time so far across all threads, or None if the system does not report it."""
    import psutil  # most probes do not need it, and it would count as their memory

    try:
        used = psutil.Process(pid).cpu_times()
    except psutil.Error:
        return None
    return (used.user + used.system) * 1e3


def read_children_cpu_ms() -> float | None:
    """Return the CPU time of all reaped child processes, or None on Windows, which does not report it."""
    if sys.platform == "win32":
        return None
    import resource  # Windows has no such module

    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (usage.ru_utime + usage.ru_stime) * 1e3


def read_peak_mib(pid: int | None = None) -> float | None:
    """Return the peak resident memory of a process (by default this one). `getrusage` inherits the parent's peak."""
    return _read_status_mib(pid, "VmHWM:")


def _read_status_mib(pid: int | None, name: str) -> float | None:
    try:
        lines = Path(f"/proc/{pid or 'self'}/status").read_text(encoding="ascii", errors="replace").splitlines()
    except OSError:
        return None
    return next((int(line.split()[1]) / _KIB_PER_MIB for line in lines if line.startswith(name)), None)
