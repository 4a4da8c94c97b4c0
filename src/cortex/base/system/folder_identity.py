"""File systems: their mounts, and recognising a folder after it was renamed or moved within one."""

import os
import sys
from pathlib import Path
from typing import NamedTuple

# From statx(2). The structure has the same layout on every architecture.
_STATX_BTIME = 0x800
_MASK = slice(0, 4)
_BIRTH_SECONDS = slice(80, 88)
_BIRTH_NANOSECONDS = slice(88, 92)

# Only one kernel at a time uses these. Any other (NFS, SMB, FUSE, a virtual machine's shared folder) may be shared.
LOCAL_FILE_SYSTEMS = {"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "tmpfs", "overlay"}
UNKNOWN = "unknown"

# From statx(2).
_AT_FDCWD = -100
_STATX_BYTES = 256
_AT_STATX_FORCE_SYNC = 0x2000
_STATX_BASIC_STATS = 0x7FF


class Mount(NamedTuple):
    """The type of a path's file system as named in /proc/self/mounts, and whether the path is its mount point."""

    file_system: str
    is_point: bool


def find_mount(path: Path) -> Mount:
    """Find the mount that holds a resolved path. Its type is UNKNOWN on a system without /proc."""
    try:
        lines = Path("/proc/self/mounts").read_bytes().splitlines()
    except OSError:
        lines = []
    types = {}
    for line in lines:
        _, point, file_system, _ = line.split(b" ", 3)
        if b"\\" in point:  # Blanks are written as octal escapes.
            point = point.decode("unicode_escape").encode("latin-1")
        types[point] = file_system
    for above in (path, *path.parents):
        point = os.fsencode(above)
        if point in types:
            return Mount(types[point].decode(), is_point=above == path)
    return Mount(UNKNOWN, is_point=False)


def find_file_system(path: Path) -> str:
    return find_mount(path).file_system


def refresh_status(path: str) -> None:
    """Make Linux ask for a file's size and times again. It caches them, although another system may change the file."""
    if sys.platform == "linux":
        _call_statx(path, _AT_STATX_FORCE_SYNC, _STATX_BASIC_STATS)


def _call_statx(path: Path | str, flags: int, mask: int) -> bytes | None:
    """Return the raw result of statx(2), or None if the call fails or is unavailable."""
    try:
        import ctypes  # some Python builds lack it

        statx = ctypes.CDLL(None).statx
    except ImportError, OSError, AttributeError:
        return None
    result = ctypes.create_string_buffer(_STATX_BYTES)
    if statx(_AT_FDCWD, os.fsencode(path), flags, mask, result) != 0:
        return None
    return result.raw


class FolderIdentity(NamedTuple):
    """The inode and creation time of a folder. `created_ns` is 0 if the file system records none.

    The inode alone proves nothing, because a new folder often reuses the inode of a deleted one. The device number is
    left out because it can change with a reboot.
    """

    inode: int
    created_ns: int


def identify_folder(folder: Path) -> FolderIdentity | None:
    try:
        status = folder.stat()
    except OSError, ValueError:
        return None
    return FolderIdentity(status.st_ino, _read_creation_time_ns(folder, status))


def _read_creation_time_ns(folder: Path, status: os.stat_result) -> int:
    if (seconds := getattr(status, "st_birthtime", None)) is not None:
        return max(0, int(seconds * 1e9))
    return status.st_ctime_ns if os.name == "nt" else _ask_statx(folder)


def _ask_statx(folder: Path) -> int:
    """Return the creation time on Linux, where `os.stat` does not report it."""
    result = _call_statx(folder, 0, _STATX_BTIME)
    if result is None:
        return 0
    mask, seconds, nanoseconds = (
        int.from_bytes(result[field], sys.byteorder) for field in (_MASK, _BIRTH_SECONDS, _BIRTH_NANOSECONDS)
    )
    return seconds * 10**9 + nanoseconds if mask & _STATX_BTIME else 0
