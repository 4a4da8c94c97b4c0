"""A witness that is an append-only file of notes, one JSON object per line.

It is only as trustworthy as its location, which should be on another disk or on append-only storage.
"""

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.base.system import files
from cortex.base.system.file_lock import hold_lock
from cortex.base.system.files import sync_handle
from cortex.errors import Corrupt, CortexError, Unavailable
from cortex.ledger import checkpoint as checkpoints

WITNESS_FILE_BYTES_MAX = 1 << 30
# JSON escapes one byte of a note as at most six bytes.
WITNESS_LINE_BYTES_MAX = 6 * limits.NOTE_BYTES_MAX + 64

_BLOCK_BYTES = 64 << 10
_FLAGS = getattr(os, "O_NONBLOCK", 0) | getattr(os, "O_BINARY", 0)


class _Line(Struct, frozen=True, forbid_unknown_fields=True):
    note: str


def read_last_note(path: Path, origin: str) -> str | None:
    if files.stat_or_none(path) is None:
        return None
    with _open_file(path, os.O_RDONLY) as handle:
        return _find_last_note(handle, _find_last_line_end(handle), path, origin)


def store_note(path: Path, origin: str, note: str, is_newer: Callable[[str | None], bool]) -> None:
    """Append a note if `is_newer` returns true for the last note of the same log.

    The check and the append are atomic across processes.
    """
    is_new_file = files.stat_or_none(path) is None
    with _open_file(path, os.O_RDWR | os.O_APPEND | os.O_CREAT) as handle, hold_lock(handle, path):
        end = _find_last_line_end(handle)
        if not is_newer(_find_last_note(handle, end, path, origin)):
            return
        try:
            _append(handle, end, msgspec.json.encode(_Line(note)) + b"\n")
            if is_new_file:
                files.sync_folder(path.parent)
        except OSError as error:
            raise _make_file_error(path, error) from None


@contextmanager
def _open_file(path: Path, flags: int) -> Iterator[int]:
    try:
        handle = os.open(path, flags | _FLAGS, 0o600)
    except (OSError, ValueError) as error:
        raise _make_file_error(path, error) from None
    try:
        status = os.fstat(handle)
        if not stat.S_ISREG(status.st_mode):
            raise _make_file_error(path, OSError(errno.EINVAL, "not a regular file"))
        if status.st_size > WITNESS_FILE_BYTES_MAX:
            raise Unavailable(
                f"{path} is too large: {status.st_size} bytes, and the limit is {WITNESS_FILE_BYTES_MAX}",
                "start a new file, and keep this one",
            )
        yield handle
    finally:
        os.close(handle)


def _find_last_line_end(handle: int) -> int:
    """Return the end of the last complete line. Any bytes after it are an interrupted, unacknowledged write."""
    end = os.fstat(handle).st_size
    start = max(0, end - WITNESS_LINE_BYTES_MAX)
    tail = _read_at(handle, start, end - start)
    if start and b"\n" not in tail:
        raise Corrupt(
            "the last line of the witness file is too long for a note", "check whether another program writes to it"
        )
    return start + tail.rfind(b"\n") + 1


def _append(handle: int, end: int, line: bytes) -> None:
    """Durably append a line at `end`, the end of the last complete line. Undo the write if it fails."""
    if os.fstat(handle).st_size != end:
        os.ftruncate(handle, end)
    try:
        if os.write(handle, line) != len(line):
            raise OSError(errno.ENOSPC, "no space left")
        sync_handle(handle)
    except OSError:
        os.ftruncate(handle, end)
        raise


def _find_last_note(handle: int, end: int, path: Path, origin: str) -> str | None:
    for line in _iter_lines_reversed(handle, end):
        try:
            note = msgspec.json.decode(line, type=_Line).note
            head, _ = checkpoints.parse(note)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, CortexError) as error:
            raise Corrupt(
                f"{path} contains an invalid note: {str(error)[:100]}", "restore the file; do not truncate it"
            ) from None
        if head.origin == origin:
            return note
    return None


def _iter_lines_reversed(handle: int, end: int) -> Iterator[bytes]:
    """Yield the lines before `end` from last to first. `end` must directly follow a newline."""
    rest = b""
    while end > 0:
        start = max(0, end - _BLOCK_BYTES)
        first, *lines = (_read_at(handle, start, end - start) + rest).split(b"\n")
        yield from (line for line in reversed(lines) if line)
        rest = first
        end = start
        if len(rest) > WITNESS_LINE_BYTES_MAX:
            raise Corrupt(
                "a line of the witness file is too long for a note", "check whether another program writes to it"
            )
    if rest:
        yield rest


def _read_at(handle: int, start: int, length: int) -> bytes:
    os.lseek(handle, start, os.SEEK_SET)
    parts = []
    while length > 0 and (part := os.read(handle, length)):
        parts.append(part)
        length -= len(part)
    return b"".join(parts)


def _make_file_error(path: Path, error: OSError | ValueError) -> Unavailable:
    why = error.strerror if isinstance(error, OSError) else "not a path"
    return Unavailable(
        f"cannot use the witness file {path}: {why}", "check its folder, its permissions and the free disk space"
    )
