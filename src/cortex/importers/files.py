"""Files as importers read them: regular ones only, within limits, whole or line by line."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import TextIO

from cortex.base import limits
from cortex.base.system.files import BOM
from cortex.errors import Invalid, NotFound, TooLarge, Unavailable
from cortex.importers import decoding

IMPORT_SNIFF_BYTES = 64 << 10

SQLITE_MAGIC = b"SQLite format 3\0"


def check_size(path: Path) -> int:
    """The size of a regular file within the limit. A pipe or a device could block or never end."""
    try:
        found = path.stat()
    except (FileNotFoundError, NotADirectoryError):
        raise NotFound(f"there is no file {str(path)!r}", "check the path") from None
    except (OSError, ValueError) as error:
        raise Unavailable(f"{str(path)!r} could not be opened: {error}", "check the path") from None
    if not stat.S_ISREG(found.st_mode):
        raise Invalid(f"{str(path)!r} is not a regular file", "name the files to import")
    return _within(path, found.st_size, limits.IMPORT_FILE_BYTES_MAX)


def is_missing(path: Path) -> bool:
    """Whether nothing is there. Of what is in a folder that may not be entered nobody can say so."""
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return True
    except OSError:
        return False
    return False


def read_head(path: Path) -> bytes:
    """The first bytes, without a byte order mark: enough to tell formats apart."""
    with path.open("rb") as file:
        return file.read(IMPORT_SNIFF_BYTES).removeprefix(BOM)


def is_sqlite(path: Path) -> bool:
    """Whether a file is a SQLite database."""
    return read_head(path).startswith(SQLITE_MAGIC)


def read_whole(path: Path, bytes_max: int) -> bytes:
    """All bytes of a file whose format cannot be read piece by piece, without a byte order mark."""
    with path.open("rb") as file:
        _within(path, os.fstat(file.fileno()).st_size, bytes_max)
        data = file.read(bytes_max + 1)
    _within(path, len(data), bytes_max)
    return data.removeprefix(BOM)


def open_text(path: Path, codec: str | None = None, *, newline: str | None = None) -> TextIO:
    """A file as text, after its byte order mark. `codec` is what `decoding.find_encoding` gave; None detects it.

    CR and CRLF become LF unless `newline` is "". Bytes that do not fit the encoding become lone surrogates, which
    `items.check_item` finds and names.
    """
    codec = codec or decoding.find_encoding(path).codec
    file = path.open(encoding=codec, errors=decoding.MARK_BAD_BYTES, newline=newline)
    if file.read(1) != "\ufeff":
        file.seek(0)
    return file


def read_text(path: Path, bytes_max: int, codec: str | None = None) -> str:
    """All text of a file whose format cannot be read piece by piece."""
    _within(path, path.stat().st_size, bytes_max)
    with open_text(path, codec) as file:
        text = file.read(bytes_max + 1)
    _within(path, len(text), bytes_max)
    return text


def read_text_head(path: Path, codec: str | None = None) -> str:
    """The beginning of a text: enough to tell formats apart."""
    with open_text(path, codec) as file:
        return file.read(IMPORT_SNIFF_BYTES)


def read_text_lines(path: Path, codec: str | None = None) -> Iterator[tuple[int, str | None]]:
    """Numbered lines without their ends; None for a line longer than a line may be."""
    total = number = 0
    with open_text(path, codec) as file:
        while line := file.readline(limits.IMPORT_LINE_BYTES_MAX + 1):
            number += 1
            total += len(line)
            if len(line) > limits.IMPORT_LINE_BYTES_MAX and not line.endswith("\n"):
                total += _finish_line(file)
                yield number, None
            else:
                # Files that were joined with `cat` have a byte order mark at each seam.
                yield number, line.removesuffix("\n").removeprefix("\ufeff")
            # A file that someone still writes to would otherwise never end.
            _within(path, total, limits.IMPORT_FILE_BYTES_MAX)


def read_lines(path: Path) -> Iterator[tuple[int, bytes | None]]:
    """The lines of a UTF-8 file as bytes."""
    for number, line in read_text_lines(path, decoding.UTF8):
        yield number, None if line is None else line.encode(errors="surrogateescape")


def _finish_line(file: TextIO) -> int:
    passed = 0
    while chunk := file.readline(limits.IMPORT_LINE_BYTES_MAX):
        passed += len(chunk)
        if chunk.endswith("\n") or passed > limits.IMPORT_FILE_BYTES_MAX:
            break
    return passed


def _within(path: Path, size: int, bytes_max: int) -> int:
    if size > bytes_max:
        raise TooLarge(
            f"{str(path)!r} has {size} bytes, more than the {bytes_max} that this format takes",
            "split the file",
        )
    return size
