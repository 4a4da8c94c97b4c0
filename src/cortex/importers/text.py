"""Plain text: each paragraph is a fact, a long one several; the source is the file and the line."""

from collections.abc import Iterator
from pathlib import Path

import msgspec

from cortex.base import limits
from cortex.importers import files, split_text
from cortex.importers.items import Item, ReadOptions, Skip, check_text_item

IMPORT_PARAGRAPH_CHARS = 2_000
IMPORT_PARAGRAPH_CHARS_MAX = 64 * IMPORT_PARAGRAPH_CHARS


class _Paragraph(msgspec.Struct, frozen=True):
    line: int
    text: str


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Item | Skip]:
    """A paragraph ends at a blank line. A piece with NUL or bytes that are not UTF-8 is skipped, not mended."""
    for found in _paragraphs(path, options.encoding):
        if isinstance(found, Skip):
            yield found
            continue
        for offset, piece in split_text.split(found.text, IMPORT_PARAGRAPH_CHARS):
            line = found.line + found.text.count("\n", 0, offset)
            yield check_text_item(Item(content=piece, source=f"{name}:{line}", where=f"line {line}"))


def _paragraphs(path: Path, codec: str | None) -> Iterator[_Paragraph | Skip]:
    held: list[str] = []
    chars = first = 0
    for number, line in files.read_text_lines(path, codec):
        # A file without blank lines is cut at a line end rather than held in memory.
        if held and (line is None or not line.strip() or chars > IMPORT_PARAGRAPH_CHARS_MAX):
            yield _Paragraph(first, "\n".join(held))
            held, chars = [], 0
        if line is None:
            yield Skip(f"line {number}", f"the line has more than {limits.IMPORT_LINE_BYTES_MAX} bytes")
        elif line.strip():
            first = first if held else number
            held.append(line.rstrip())
            chars += len(line)
    if held:
        yield _Paragraph(first, "\n".join(held))
