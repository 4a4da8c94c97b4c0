"""The sections of a Markdown text.

Headings are what CommonMark takes for headings at the top level: not those in fences, comments, lists or quotes.
"""

import importlib
import itertools
import re
from collections.abc import Iterator
from functools import cache
from typing import TYPE_CHECKING

import msgspec

from cortex.base import limits
from cortex.importers import split_text

if TYPE_CHECKING:
    from markdown_it import MarkdownIt

IMPORT_SECTION_BYTES_MAX = limits.CONTENT_BYTES_MAX // 4
IMPORT_SLUG_CHARS_MAX = 64

# Inline parsing is not linear on hostile input.
_HEADING_CHARS_MAX = 1_000
_NOT_SLUG = re.compile(r"[^\w\- ]")


class Heading(msgspec.Struct, frozen=True):
    """A heading without its markup. Its slug is unique among its siblings."""

    level: int
    text: str
    slug: str


class NoteSection(msgspec.Struct, frozen=True):
    """The lines from `start` up to `end`, counted from 0, with the headings above them.

    `line` is that of its heading, from 1; the text before the first heading has 0. `blocks` are where blocks begin.
    """

    path: tuple[Heading, ...]
    line: int
    start: int
    blocks: list[int]
    end: int


def find_sections(lines: list[str]) -> tuple[list[NoteSection], set[int]]:
    """The sections, beginning with the text before the first heading, and the lines that are code."""
    tokens = _parser(blocks=True).parse("\n".join(lines))
    sections: list[NoteSection] = []
    code: set[int] = set()
    path: tuple[Heading, ...] = ()
    taken: dict[tuple[str, ...], int] = {}
    line = start = 0
    blocks: list[int] = []
    for index, token in enumerate(tokens):
        if token.map is not None and token.type in {"fence", "code_block"}:
            code.update(range(*token.map))
        if token.level > 0 or token.map is None:
            continue
        if token.type != "heading_open":
            blocks.append(token.map[0])
            continue
        sections.append(NoteSection(path, line, start, blocks, token.map[0]))
        written = tokens[index + 1].content
        path = _extend_path(path, int(token.tag[1]), _strip_markup(written), taken)
        # The path has neither the target of a link nor the end of a long heading, so the body keeps such a heading.
        in_body = "](" in written or len(written) > _HEADING_CHARS_MAX
        line, start, blocks = token.map[0] + 1, token.map[0 if in_body else 1], []
    return [*sections, NoteSection(path, line, start, blocks, len(lines))], code


def slug(heading: str) -> str:
    """The anchor of a heading as GitHub makes it: lower case, letters, digits, hyphens; cut to a length."""
    plain = _NOT_SLUG.sub("", heading.strip().lower()).replace(" ", "-")
    return plain[:IMPORT_SLUG_CHARS_MAX] or "section"


def has_text(text: str) -> bool:
    """Whether there is something to read, and not only rules or empty comments."""
    return any(char.isalnum() or (ord(char) > 0xFF and not char.isspace()) for char in text)


def split_body(section: NoteSection, lines: list[str]) -> Iterator[tuple[int, str]]:
    """The body with the line where it begins; a long one in parts that end where blocks end."""
    cuts = sorted({section.start, *section.blocks, section.end})
    held: list[str] = []
    size = first = 0
    for start, end in itertools.pairwise(cuts):
        for offset, unit in _split_block("\n".join(lines[start:end])):
            unit_size = len(unit.encode("utf-8", "replace")) + 1
            if held and size + unit_size > IMPORT_SECTION_BYTES_MAX:
                yield from _join_blocks(first, held)
                held, size = [], 0
            first = first if held else start + offset + 1
            held.append(unit)
            size += unit_size
    yield from _join_blocks(first, held)


def _split_block(block: str) -> Iterator[tuple[int, str]]:
    """A block, or pieces of one that is longer than a part may be, with the lines before each."""
    if len(block.encode("utf-8", "replace")) <= IMPORT_SECTION_BYTES_MAX:
        yield 0, block
        return
    for offset, piece in split_text.split(block, IMPORT_SECTION_BYTES_MAX // 4):
        yield block.count("\n", 0, offset), piece


def _join_blocks(line: int, blocks: list[str]) -> Iterator[tuple[int, str]]:
    text = "\n".join(blocks)
    if has_text(text):
        yield line + len(text) - len(text.lstrip("\n")), text.strip("\n").rstrip()


@cache
def _parser(*, blocks: bool) -> "MarkdownIt":
    """The parser for blocks, or for inline markup: that takes most of the time and only that of headings is needed.

    Loaded with the first document: no other process needs it.
    """
    found: MarkdownIt = importlib.import_module("markdown_it").MarkdownIt("commonmark")
    if blocks:
        found.core.ruler.enableOnly(["normalize", "block"])
    return found


def _extend_path(
    path: tuple[Heading, ...], level: int, text: str, taken: dict[tuple[str, ...], int]
) -> tuple[Heading, ...]:
    """The path to a heading: under the nearest one of a lower level, with a slug that is free there.

    `taken` holds each slug path in use and the last number given to its repetitions.
    """
    above = tuple(heading for heading in path if heading.level < level)
    slugs = tuple(heading.slug for heading in above)
    base = free = slug(text)
    while (*slugs, free) in taken:
        taken[*slugs, base] += 1
        free = f"{base}-{taken[*slugs, base]}"
    taken[*slugs, free] = 0
    return (*above, Heading(level, text, free))


def _strip_markup(content: str) -> str:
    inline = _parser(blocks=False).parseInline(content[:_HEADING_CHARS_MAX])[0].children or []
    words = "".join(" " if token.type.endswith("break") else token.content for token in inline)
    return " ".join(words.split())
