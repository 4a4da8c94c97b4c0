"""The mounts of a Linux system, and the file systems that other systems can change too."""

import os
import sys
from pathlib import Path
from typing import NamedTuple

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
        call_statx(path, _AT_STATX_FORCE_SYNC, _STATX_BASIC_STATS)


def call_statx(path: Path | str, flags: int, mask: int) -> bytes | None:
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
