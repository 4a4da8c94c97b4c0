"""Splitting of a long section into facts of a readable size, between its paragraphs or list items."""

import re
import zlib
from collections.abc import Iterator
from typing import NamedTuple

from cortex.base import fences
from cortex.base.blocks import parse_blocks
from cortex.base.sensitive import credentials

# A longer section is split. A single paragraph, table, code block or announced list stays in one piece.
IMPORT_SECTION_CHARS = 8_000
_PART_CHARS_MIN = 1_000

_LIST_ITEM = re.compile(r"\s*+(?:[-*+]|\d{1,9}[.)]) ")


class _Cut(NamedTuple):
    """A line at which a part may begin. The best one sorts first.

    The checksum breaks ties independently of the position, so that an edit rarely moves text to another part.
    """

    indent: int
    is_introduced: bool
    checksum: int
    offset: int


def split(line: int, body: str, *, anywhere: bool = False) -> Iterator[tuple[int, str]]:
    """Yield the parts of a body that starts at `line`, each with its own line number.

    With `anywhere`, also cut a list that a label announces, as earlier Cortex versions did.
    """
    # A cut could separate a secret from the words by which it is detected.
    if len(body) <= IMPORT_SECTION_CHARS or credentials.find(body):
        yield line, body
        return
    # Without a line such as "Never do these:", the rest of its list would say the opposite.
    announced = {block.start for block in parse_blocks(body) if any(one.is_label for one in block.list_parents())}
    cuts = [cut for cut in _list_cuts(body) if anywhere or cut.offset not in announced]
    for start, end in _divide(0, len(body), cuts):
        yield line + body.count("\n", 0, start), body[start:end].rstrip()


def _list_cuts(body: str) -> Iterator[_Cut]:
    offset = 0
    is_after_blank = False
    is_introduced = False
    for line, is_code in fences.mark_code(body.split("\n")):
        text = line.strip()
        if text and not is_code and (is_after_blank or _LIST_ITEM.match(line)):
            indent = len(line) - len(line.lstrip())
            yield _Cut(indent, is_introduced, zlib.crc32(text.encode(errors="replace")), offset)
        if text:
            is_introduced = text.endswith(":")
        is_after_blank = not text
        offset += len(line) + 1


def _divide(start: int, end: int, cuts: list[_Cut]) -> Iterator[tuple[int, int]]:
    inside = [cut for cut in cuts if start + _PART_CHARS_MIN <= cut.offset <= end - _PART_CHARS_MIN]
    if end - start <= IMPORT_SECTION_CHARS or not inside:
        yield start, end
        return
    middle = min(inside).offset
    yield from _divide(start, middle, inside)
    yield from _divide(middle, end, inside)
