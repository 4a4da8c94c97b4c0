"""Plain text, imported as one fact per paragraph. Long paragraphs are split."""

import re
from collections.abc import Iterator
from pathlib import Path

import msgspec

from cortex.base import limits
from cortex.base.sentences import CUT_POINT
from cortex.documents.formats import files
from cortex.documents.formats.items import Item, ReadOptions, Skip, check_text_item

IMPORT_PARAGRAPH_CHARS = 2_000
IMPORT_PARAGRAPH_CHARS_MAX = 64 * IMPORT_PARAGRAPH_CHARS

# Match at most three closing quotes or brackets. Unbounded repetition could take quadratic time.
_SENTENCE_END = re.compile(CUT_POINT)
_SPACE = re.compile(r"\s")


class _Paragraph(msgspec.Struct, frozen=True):
    line: int
    text: str


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Item | Skip]:
    """Yield the paragraphs, split at blank lines. Skip any piece that contains NUL or invalid bytes."""
    for paragraph in _read_paragraphs(path, options.encoding):
        if isinstance(paragraph, Skip):
            yield paragraph
            continue
        for offset, piece in split_prose(paragraph.text, IMPORT_PARAGRAPH_CHARS):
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


def split_prose(text: str, chars_max: int) -> Iterator[tuple[int, str]]:
    """Yield stripped pieces of at most `chars_max` characters, each with its offset."""
    start = 0
    while start < len(text):
        end = _find_split_point(text, start, chars_max)
        piece = text[start:end]
        if piece.strip():
            yield start + len(piece) - len(piece.lstrip()), piece.strip()
        start = end


def _find_split_point(text: str, start: int, chars_max: int) -> int:
    if len(text) - start <= chars_max:
        return len(text)
    for boundary in (_SENTENCE_END, _SPACE):
        ends = [found.end() for found in boundary.finditer(text, start, start + chars_max)]
        if ends:
            return ends[-1]
    return start + chars_max
