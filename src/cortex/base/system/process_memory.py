"""Measuring and releasing this process's memory."""

import gc
import os
import sys
from contextlib import suppress
from pathlib import Path

_PROC = Path("/proc")
_PS_SECONDS_MAX = 5
# The part of the mapped files that counts as needed, because running code must stay in memory.
_MAPPED_NEEDED_MB = 16
# From macOS's sys/proc_info.h: PROC_PIDTASKINFO, and the 64-bit words of its result. The second is the resident size.
_TASK_INFO = 4
_TASK_INFO_WORDS = 12
# From Windows: PROCESS_QUERY_LIMITED_INFORMATION.
_QUERY_PROCESS = 0x1000


def measure_resident_mb(pid: int | None = None) -> float | None:
    """Return the resident memory of a process (by default this one) in MiB, or None if it is not available."""
    size = _measure_resident_bytes(pid or os.getpid())
    return size / (1 << 20) if size else None


def measure_needed_mb() -> float | None:
    """Return this process's resident memory in MiB, less the mapped files that Linux can drop when memory is low."""
    resident_mb = measure_resident_mb()
    if resident_mb is None:
        return None
    try:
        fields = (_PROC / "self/status").read_bytes().split()
        mapped_mb = int(fields[fields.index(b"RssFile:") + 1]) / 1024
    except OSError, ValueError:  # other systems do not report it
        return resident_mb
    return resident_mb - max(0, mapped_mb - _MAPPED_NEEDED_MB)


if sys.platform == "win32":

    def _measure_resident_bytes(pid: int) -> int | None:
        import ctypes  # slow to import
        from ctypes import wintypes

        kernel = ctypes.WinDLL("kernel32")
        kernel.OpenProcess.restype = wintypes.HANDLE
        if not (process := wintypes.HANDLE(kernel.OpenProcess(_QUERY_PROCESS, 0, pid))):
            return None
        # PROCESS_MEMORY_COUNTERS: two 32-bit fields, then eight sizes, of which the second is the working set.
        word = ctypes.sizeof(ctypes.c_size_t)
        counters = ctypes.create_string_buffer(8 + 8 * word)
        try:
            is_read = kernel.K32GetProcessMemoryInfo(process, counters, len(counters))
        finally:
            kernel.CloseHandle(process)
        return int.from_bytes(counters.raw[8 + word : 8 + 2 * word], "little") if is_read else None

elif sys.platform == "darwin":

    def _measure_resident_bytes(pid: int) -> int | None:
        import ctypes  # slow to import

        info = (ctypes.c_uint64 * _TASK_INFO_WORDS)()
        filled = ctypes.CDLL(None).proc_pidinfo(pid, _TASK_INFO, ctypes.c_uint64(0), info, ctypes.sizeof(info))
        return int(info[1]) if filled == ctypes.sizeof(info) else _ask_ps(pid)

else:

    def _measure_resident_bytes(pid: int) -> int | None:
        try:
            pages = int((_PROC / ("self" if pid == os.getpid() else str(pid)) / "statm").read_bytes().split()[1])
        except OSError, ValueError, IndexError:
            return None if (_PROC / "self/statm").exists() else _ask_ps(pid)
        return pages * os.sysconf("SC_PAGE_SIZE")


def _ask_ps(pid: int) -> int | None:
    import subprocess  # slow to import

    with suppress(OSError, ValueError, subprocess.SubprocessError):
        command = ["/bin/ps", "-o", "rss=", "-p", str(pid)]
        return int(subprocess.run(command, capture_output=True, timeout=_PS_SECONDS_MAX, check=True).stdout) << 10  # noqa: S603
    return None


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
