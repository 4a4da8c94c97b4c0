"""How much memory this process has, and giving back what it does not use."""

import gc
import os
import sys
from contextlib import suppress
from pathlib import Path


def resident_mb(pid: int | None = None) -> float | None:
    """The memory that a process has, by default this one, in MiB; None where the system does not tell it."""
    try:
        pages = int(Path(f"/proc/{pid or 'self'}/statm").read_text().split()[1])
    except (OSError, ValueError, IndexError):
        return None
    return pages * os.sysconf("SC_PAGE_SIZE") / (1 << 20)


def container_room_mb(cgroup: Path = Path("/sys/fs/cgroup")) -> int | None:
    """What the processes of this container leave of its memory limit, in MiB; None where there is no limit to read."""
    for limit, used in ((cgroup / "memory.max", "anon"), (cgroup / "memory" / "memory.limit_in_bytes", "total_rss")):
        with suppress(OSError, ValueError):  # the other version of cgroups, or the limit "max"
            figures = limit.with_name("memory.stat").read_text().split()
            return (int(limit.read_text()) - int(figures[figures.index(used) + 1])) >> 20
    return None


def trim() -> None:
    """Give memory that is not used back to the system, where its C library can."""
    gc.collect()
    if sys.platform == "linux":
        import ctypes  # slow to load, and a command never trims

        release = getattr(ctypes.CDLL(None), "malloc_trim", None)
        if release is not None:
            release(0)
