"""Recognising a folder after it was renamed or moved within its file system."""

import os
import sys
from pathlib import Path
from typing import NamedTuple

from cortex.base.system.mounts import call_statx

# From statx(2). The structure has the same layout on every architecture.
_STATX_BTIME = 0x800
_MASK = slice(0, 4)
_BIRTH_SECONDS = slice(80, 88)
_BIRTH_NANOSECONDS = slice(88, 92)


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
    result = call_statx(folder, 0, _STATX_BTIME)
    if result is None:
        return 0
    mask, seconds, nanoseconds = (
        int.from_bytes(result[field], sys.byteorder) for field in (_MASK, _BIRTH_SECONDS, _BIRTH_NANOSECONDS)
    )
    return seconds * 10**9 + nanoseconds if mask & _STATX_BTIME else 0
