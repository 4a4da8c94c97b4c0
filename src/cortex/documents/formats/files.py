"""Size-limited reading of regular files, whole or line by line."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import TextIO

from cortex.base import limits
from cortex.base.system.files import BOM, read_up_to
from cortex.documents.formats import decoding
from cortex.errors import Invalid, NotFound, TooLarge, Unavailable

IMPORT_SNIFF_BYTES = 64 << 10

SQLITE_MAGIC = b"SQLite format 3\0"


def check_size(path: Path, bytes_max: int | None = None) -> int:
    """Return a file's size if it is within the limit. Reject pipes and devices, which may never end."""
    try:
        status = path.stat()
    except FileNotFoundError, NotADirectoryError:
        raise NotFound(f"file {str(path)!r} does not exist", "check the path") from None
    except (OSError, ValueError) as error:
        raise Unavailable(f"cannot open {str(path)!r}: {error}", "check the path") from None
    if not stat.S_ISREG(status.st_mode):
        raise Invalid(f"{str(path)!r} is not a regular file", "name the files to import")
    return _enforce_size_limit(path, status.st_size, bytes_max or limits.IMPORT_FILE_BYTES_MAX)


def is_missing(path: Path) -> bool:
    """Check whether the path is known not to exist. A path in an inaccessible folder does not count as missing."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return True
    except OSError:
        return False
    return False


def read_head(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(IMPORT_SNIFF_BYTES).removeprefix(BOM)


def is_sqlite(path: Path) -> bool:
    return read_head(path).startswith(SQLITE_MAGIC)


def contains_bytes(path: Path, needle: bytes) -> bool:
    with path.open("rb") as file:
        tail = b""
        while (block := file.read(IMPORT_SNIFF_BYTES)) and file.tell() <= limits.IMPORT_FILE_BYTES_MAX:
            if needle in tail + block:
                return True
            tail = block[-len(needle) :]
    return False


def read_whole(path: Path, bytes_max: int) -> bytes:
    with path.open("rb") as file:
        _enforce_size_limit(path, os.fstat(file.fileno()).st_size, bytes_max)
        data = read_up_to(file, bytes_max + 1)
    _enforce_size_limit(path, len(data), bytes_max)
    return data.removeprefix(BOM)


def open_text(path: Path, codec: str | None = None, *, newline: str | None = None) -> TextIO:
    """Open a file as text, positioned after its byte order mark. If `codec` is None, it is detected.

    CR and CRLF become LF unless `newline` is "". Invalid bytes become lone surrogates, which `items.check_item`
    reports.
    """
    codec = codec or decoding.find_encoding(path).codec
    file = path.open(encoding=codec, errors=decoding.MARK_BAD_BYTES, newline=newline)
    if file.read(1) != "\ufeff":
        file.seek(0)
    return file


def read_text(path: Path, bytes_max: int, codec: str | None = None) -> str:
    _enforce_size_limit(path, path.stat().st_size, bytes_max)
    with open_text(path, codec) as file:
        text = read_up_to(file, bytes_max + 1)
    _enforce_size_limit(path, len(text), bytes_max)
    return text


def read_text_head(path: Path, codec: str | None = None) -> str:
    with open_text(path, codec) as file:
        return file.read(IMPORT_SNIFF_BYTES)


def read_text_lines(path: Path, codec: str | None = None) -> Iterator[tuple[int, str | None]]:
    """Yield numbered lines without line endings. An overlong line is yielded as None."""
    total = number = 0
    with open_text(path, codec) as file:
        while line := file.readline(limits.IMPORT_LINE_BYTES_MAX + 1):
            number += 1
            total += len(line)
            if len(line) > limits.IMPORT_LINE_BYTES_MAX and not line.endswith("\n"):
                total += _skip_rest_of_line(file)
                yield number, None
            else:
                # Files joined with `cat` have a byte order mark at the start of each part.
                yield number, line.removesuffix("\n").removeprefix("\ufeff")
            # Check the size again, because a file that is still being written might never end.
            _enforce_size_limit(path, total, limits.IMPORT_FILE_BYTES_MAX)


def read_lines(path: Path) -> Iterator[tuple[int, bytes | None]]:
    for number, line in read_text_lines(path, decoding.UTF8):
        yield number, None if line is None else line.encode(errors="surrogateescape")


def _skip_rest_of_line(file: TextIO) -> int:
    skipped = 0
    while chunk := file.readline(limits.IMPORT_LINE_BYTES_MAX):
        skipped += len(chunk)
        if chunk.endswith("\n") or skipped > limits.IMPORT_FILE_BYTES_MAX:
            break
    return skipped


def _enforce_size_limit(path: Path, size: int, bytes_max: int) -> int:
    if size > bytes_max:
        raise TooLarge(
            f"{str(path)!r} is too large: {size} bytes, and the limit for this format is {bytes_max}",
            "split the file",
        )
    return size
