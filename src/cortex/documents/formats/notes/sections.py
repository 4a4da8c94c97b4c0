"""Splitting of Markdown text into sections.

Only top-level CommonMark headings count, so those in code fences, comments, lists or quotes are ignored.
"""

import importlib
import itertools
import re
import zlib
from collections.abc import Iterator
from functools import cache
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from cortex.base import fences, limits
from cortex.base.blocks import parse_blocks
from cortex.base.sensitive import credentials
from cortex.documents.formats import text
from cortex.documents.formats.notes.front_matter import Property

if TYPE_CHECKING:
    from markdown_it import MarkdownIt

IMPORT_SECTION_BYTES_MAX = limits.CONTENT_BYTES_MAX // 4
IMPORT_SLUG_CHARS_MAX = 64

# Limit heading length, because inline parsing can take superlinear time on hostile input.
HEADING_CHARS_MAX = 1_000
_NOT_SLUG = re.compile(r"[^\w\- ]")

# A longer section is split. A single paragraph, table, code block or announced list stays in one piece.
IMPORT_SECTION_CHARS = 8_000
_PART_CHARS_MIN = 1_000

_LIST_ITEM = re.compile(r"\s*+(?:[-*+]|\d{1,9}[.)]) ")


class Heading(msgspec.Struct, frozen=True):
    """A heading without its markup. Its slug is unique among its siblings."""

    level: int
    text: str
    slug: str
    # False for a web page's heading that is a part of fact keys, but says nothing about the text below it.
    is_shown: bool = True


class SectionDetails(msgspec.Struct, frozen=True, kw_only=True):
    """The fields that some markups attach to a heading. `date` is as written, and `is_closed` if a task ended then."""

    tags: tuple[str, ...] = ()
    type: str = ""
    date: str = ""
    is_closed: bool = False
    # A heading above an include introduces text that is elsewhere. It is not a statement by itself.
    has_include: bool = False
    properties: tuple[Property, ...] = ()


class NoteSection(msgspec.Struct, frozen=True):
    """A range of lines (`start` to `end`, zero-based) and the path of headings above it.

    `line` is the heading's one-based line number, or 0 before the first heading. `blocks` lists each block's first
    line.
    """

    path: tuple[Heading, ...]
    line: int
    start: int
    blocks: list[int]
    end: int
    details: SectionDetails = SectionDetails()


def find_sections(lines: list[str]) -> tuple[list[NoteSection], set[int]]:
    """Return the sections and the line numbers of code blocks. The first section is the text before any heading."""
    tokens = _load_parser(blocks=True).parse("\n".join(lines))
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
        path = extend_path(path, int(token.tag[1]), strip_markup(written), taken)
        # The heading path drops link targets and truncates long headings. Keep such headings in the body too.
        in_body = "](" in written or len(written) > HEADING_CHARS_MAX
        line = token.map[0] + 1
        start = token.map[0 if in_body else 1]
        blocks = []
    return [*sections, NoteSection(path, line, start, blocks, len(lines))], code


def slugify(heading: str) -> str:
    plain = _NOT_SLUG.sub("", heading.strip().lower()).replace(" ", "-")
    return plain[:IMPORT_SLUG_CHARS_MAX] or "section"


def format_anchor(path: tuple[Heading, ...]) -> str:
    return "/".join(heading.slug for heading in path)


def has_text(text: str) -> bool:
    """Check whether the text has readable content, rather than only horizontal rules or empty comments."""
    return any(char.isalnum() or (ord(char) > 0xFF and not char.isspace()) for char in text)


def split_body(section: NoteSection, lines: list[str]) -> Iterator[tuple[int, str]]:
    """Yield the body with its starting line number. A long body is split at block boundaries."""
    cuts = sorted({section.start, *section.blocks, section.end})
    pending: list[str] = []
    size = first = 0
    for start, end in itertools.pairwise(cuts):
        for offset, piece in _split_block("\n".join(lines[start:end])):
            piece_size = len(piece.encode("utf-8", "replace")) + 1
            if pending and size + piece_size > IMPORT_SECTION_BYTES_MAX:
                yield from _join_blocks(first, pending)
                pending = []
                size = 0
            first = first if pending else start + offset + 1
            pending.append(piece)
            size += piece_size
    yield from _join_blocks(first, pending)


def _split_block(block: str) -> Iterator[tuple[int, str]]:
    """Yield a block with its line offset, in several pieces if it exceeds the size limit."""
    if len(block.encode("utf-8", "replace")) <= IMPORT_SECTION_BYTES_MAX:
        yield 0, block
        return
    for offset, piece in text.split_prose(block, IMPORT_SECTION_BYTES_MAX // 4):
        yield block.count("\n", 0, offset), piece


def _join_blocks(line: int, blocks: list[str]) -> Iterator[tuple[int, str]]:
    text = "\n".join(blocks)
    if has_text(text):
        yield line + len(text) - len(text.lstrip("\n")), text.strip("\n").rstrip()


@cache
def _load_parser(*, blocks: bool) -> MarkdownIt:
    """Return the block parser or the inline parser, importing the library on first use.

    They are separate because inline parsing takes most of the time and is needed only for headings.
    """
    parser: MarkdownIt = importlib.import_module("markdown_it").MarkdownIt("commonmark")
    if blocks:
        parser.core.ruler.enableOnly(["normalize", "block"])
    return parser


def extend_path(
    path: tuple[Heading, ...], level: int, text: str, taken: dict[tuple[str, ...], int], *, name: str = ""
) -> tuple[Heading, ...]:
    """Return a new heading's path. Nest it under the nearest outer heading and give it a unique slug.

    `taken` maps each slug path in use to the last number assigned to its duplicates. The slug is built from `name`
    if there is one.
    """
    above = tuple(heading for heading in path if heading.level < level)
    slugs = tuple(heading.slug for heading in above)
    base = free = slugify(name or text)
    while (*slugs, free) in taken:
        taken[*slugs, base] += 1
        free = f"{base}-{taken[*slugs, base]}"
    taken[*slugs, free] = 0
    return (*above, Heading(level, text, free))


def strip_markup(content: str) -> str:
    inline = _load_parser(blocks=False).parseInline(content[:HEADING_CHARS_MAX])[0].children or []
    words = "".join(" " if token.type.endswith("break") else token.content for token in inline)
    return " ".join(words.split())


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
