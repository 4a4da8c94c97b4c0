"""Reading files of a tree without following links, and computing their blob ids."""

import errno
import hashlib
import os
import stat
import time
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from cortex.git.model import EXECUTABLE, LINK, REGULAR, FileEntry

# Larger files are listed, but their content is never loaded.
CONTENT_BYTES_MAX = 16 << 20
LFS_HEADER = b"version https://git-lfs.github.com/spec/v1\n"

# A second write within one tick of the file system's clock leaves the timestamps unchanged. These are upper bounds for
# the tick.
_FINE_TICK_NS = 50_000_000
_COARSE_TICK_NS = 2_500_000_000
_OPEN_FLAGS = os.O_RDONLY | sum(getattr(os, flag, 0) for flag in ("O_NONBLOCK", "O_NOFOLLOW", "O_BINARY"))


def hash_blob(content: bytes, algorithm: str) -> str:
    digest = hashlib.new(algorithm, b"blob %d\0" % len(content), usedforsecurity=False)
    digest.update(content)
    return digest.hexdigest()


def make_placeholder_blob(status: os.stat_result, algorithm: str) -> str:
    """Return a placeholder id for a file that is too large to hash. It changes with the file's size and times."""
    return hash_blob(b"\0%d %d %d" % (status.st_size, status.st_mtime_ns, status.st_ctime_ns), algorithm)


def file_mode(status: os.stat_result) -> int | None:
    """Return git's mode for a file or link, or None for folders, pipes, sockets and devices."""
    if stat.S_ISREG(status.st_mode):
        return EXECUTABLE if status.st_mode & stat.S_IXUSR else REGULAR
    return LINK if stat.S_ISLNK(status.st_mode) else None


def read_content(path: str, mode: int) -> bytes | None:
    """Return a file's bytes or a link's target, or None if the file is too large. Raises OSError."""
    if mode == LINK:
        return os.fsencode(os.readlink(path))  # noqa: PTH115 (a Path would normalise the target)
    handle, size = _open_handle(path)  # a file object would double the system calls of a scan
    try:
        if size > CONTENT_BYTES_MAX:
            return None
        content = b""
        while len(content) < size and (chunk := os.read(handle, size - len(content))):
            content += chunk
        return content
    finally:
        os.close(handle)


def make_lfs_pointer(path: str) -> bytes:
    """Return the pointer that Git LFS would commit in place of this file. Raises OSError."""
    digest = hashlib.sha256()
    with open_regular(path) as file:
        while chunk := file.read(1 << 20):
            digest.update(chunk)
        return LFS_HEADER + f"oid sha256:{digest.hexdigest()}\nsize {file.tell()}\n".encode()


def stamp_status(status: os.stat_result) -> int:
    """Hash the stat fields that a write changes. A tuple of integers has the same hash in every process."""
    return hash((status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns, status.st_mode))


def fingerprint(entry: FileEntry, status: os.stat_result) -> int:
    """Hash an entry with its file's stat data into 64 bits. An outdated fingerprint simply matches nothing."""
    inode = status.st_ino & 0xFFFFFFFF  # as in git's index
    stat_data = file_mode(status) or 0, inode, status.st_size, status.st_mtime_ns, status.st_ctime_ns
    return combine_fingerprint(entry.blob, entry.mode, stat_data)


def combine_fingerprint(blob: str, mode: int, stat_data: tuple[int, int, int, int, int]) -> int:
    return hash((int(blob[:15], 16), mode, stat_data))


def is_settled(status: os.stat_result) -> bool:
    """Check whether the file is old enough that any further write must change its stat data."""
    return has_tick_passed(status.st_mtime_ns if os.name == "nt" else status.st_ctime_ns, time.time_ns())


def has_tick_passed(changed_ns: int, now_ns: int) -> bool:
    """Check whether the file system's clock has certainly ticked between `changed_ns` and `now_ns`."""
    return now_ns - changed_ns > (_FINE_TICK_NS if changed_ns % 10_000_000 else _COARSE_TICK_NS)


def stamp_file(path: Path) -> object:
    """Return a value that equals an earlier one only if the file is unchanged, or None for a missing file."""
    try:
        status = path.stat()
    except OSError:
        return None
    return stamp_status(status) if is_settled(status) else object()


def open_regular(path: str) -> BinaryIO:
    """Open a regular file, refusing links, pipes and devices. Raises OSError."""
    handle, _ = _open_handle(path)
    return os.fdopen(handle, "rb")


def _open_handle(path: str) -> tuple[int, int]:
    handle = os.open(path, _OPEN_FLAGS)
    status = os.fstat(handle)
    if not stat.S_ISREG(status.st_mode):
        os.close(handle)
        raise OSError(errno.EINVAL, "not a regular file", path)
    return handle, status.st_size


def decode_text(content: bytes) -> str | None:
    with suppress(UnicodeDecodeError):
        return None if b"\0" in content else content.decode()
    return None
