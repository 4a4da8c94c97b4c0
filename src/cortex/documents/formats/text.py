"""Plain text, imported as one fact per paragraph. Long paragraphs are split."""

from collections.abc import Iterator
from pathlib import Path

import msgspec

from cortex.base import limits
from cortex.documents.formats import files, split_text
from cortex.documents.formats.items import Item, ReadOptions, Skip, check_text_item

IMPORT_PARAGRAPH_CHARS = 2_000
IMPORT_PARAGRAPH_CHARS_MAX = 64 * IMPORT_PARAGRAPH_CHARS


class _Paragraph(msgspec.Struct, frozen=True):
    line: int
    text: str


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Item | Skip]:
    """Yield the paragraphs, split at blank lines. Skip any piece that contains NUL or invalid bytes."""
    for paragraph in _read_paragraphs(path, options.encoding):
        if isinstance(paragraph, Skip):
            yield paragraph
            continue
        for offset, piece in split_text.split(paragraph.text, IMPORT_PARAGRAPH_CHARS):
            line = paragraph.line + paragraph.text.count("\n", 0, offset)
            yield check_text_item(Item(content=piece, source=f"{name}:{line}", where=f"line {line}"))


def _read_paragraphs(path: Path, codec: str | None) -> Iterator[_Paragraph | Skip]:
    pending: list[str] = []
    chars = first = 0
    for number, line in files.read_text_lines(path, codec):
        # A file without blank lines is split at a line end, so that it is never loaded into memory whole.
        if pending and (line is None or not line.strip() or chars > IMPORT_PARAGRAPH_CHARS_MAX):
            yield _Paragraph(first, "\n".join(pending))
            pending = []
            chars = 0
        if line is None:
            yield Skip(f"line {number}", f"the line has more than {limits.IMPORT_LINE_BYTES_MAX} bytes")
        elif line.strip():
            first = first if pending else number
            pending.append(line.rstrip())
            chars += len(line)
    if pending:
        yield _Paragraph(first, "\n".join(pending))
