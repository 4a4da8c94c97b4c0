"""Measuring and releasing this process's memory."""

import gc
import sys
from contextlib import suppress
from pathlib import Path

# The part of the mapped files that counts as needed, because running code must stay in memory.
_MAPPED_NEEDED_MB = 16


def measure_resident_mb(pid: int | None = None) -> float | None:
    """Return the resident memory of a process (by default this one) in MiB, or None if it is not available."""
    import psutil  # slow to import, and most commands measure nothing

    try:
        return psutil.Process(pid).memory_info().rss / (1 << 20) or None
    except psutil.Error:
        return None


def measure_needed_mb() -> float | None:
    """Return this process's resident memory in MiB, less the mapped files that Linux can drop when memory is low."""
    import psutil  # slow to import, and most commands measure nothing

    try:
        memory = psutil.Process().memory_info()
    except psutil.Error:
        return None
    mapped_mb: float = getattr(memory, "shared", 0) / (1 << 20)  # only Linux reports it
    return memory.rss / (1 << 20) - max(0, mapped_mb - _MAPPED_NEEDED_MB)


def measure_container_free_mb(cgroup: Path = Path("/sys/fs/cgroup")) -> int | None:
    """Return the unused part of this container's memory limit in MiB, or None if no limit can be read."""
    for limit, used in ((cgroup / "memory.max", "anon"), (cgroup / "memory" / "memory.limit_in_bytes", "total_rss")):
        with suppress(OSError, ValueError):  # the other cgroup version is in use, or the limit is "max"
            stats = limit.with_name("memory.stat").read_text(encoding="utf-8").split()
            return (int(limit.read_text()) - int(stats[stats.index(used) + 1])) >> 20
    return None


def trim() -> None:
    gc.collect()
    if sys.platform == "linux":
        import ctypes  # slow to load, and short-lived commands never release memory

        release = getattr(ctypes.CDLL(None), "malloc_trim", None)
        if release is not None:
            release(0)
