"""The blocks of a Markdown text, each with the block that governs it.

A block is governed by its heading, the paragraph that introduces it, its parent item or its table's header. Hooks use
this module, and importing a Markdown parser would take longer than the rest of their work.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Literal

from msgspec import Struct

from cortex.base import fences

type BlockKind = Literal["heading", "paragraph", "item", "row", "code"]

# A paragraph in bold, or the summary of a details element, ranks below every real heading.
_CAPTION_LEVEL = 7
_CAPTION_CHARS_MAX = 200
_CODE_INDENT = 4
_MARKER = r"(?:(#{1,6})|[-*+]|•|[0-9]{1,9}[.)])[ \t]"


class TextBlock(Struct, eq=False):
    """A range of a text. An item's range ends before its nested blocks. A label only announces the following blocks."""

    kind: BlockKind
    start: int
    end: int
    parent: TextBlock | None = None
    is_label: bool = False
    # The paragraph after a label. It is quoted with the label, which may be about that paragraph alone.
    announced: TextBlock | None = None

    def list_parents(self) -> Iterator[TextBlock]:
        """Yield the governing blocks, the nearest first."""
        parent = self.parent
        while parent is not None:
            yield parent
            parent = parent.parent


class _Container(Struct):
    """An open section or list item. `depth` is a heading's level, or an item's indentation."""

    block: TextBlock | None
    depth: int
    # The latest paragraph. It introduces the lists, tables and code that follow it.
    paragraph: TextBlock | None = None
    # A label that is followed by a paragraph. Nothing marks where it ends, so it lasts until the next such label.
    label: TextBlock | None = None


def parse_blocks(text: str, title_chars: int = 0, headings: Sequence[str] = ()) -> list[TextBlock]:
    """Return the blocks in order. The first `title_chars` characters govern all the others.

    `headings` lists those that the text has without their marks: for `## Context`, it has `Context:`.
    """
    parser = _Parser(text, headings)
    if title_chars:
        parser.add_heading(0, title_chars, 0)
    start = title_chars
    for line in text[title_chars:].split("\n"):
        parser.add_line(start, line.rstrip())
        start += len(line) + 1
    return parser.blocks


def parse_log(text: str) -> list[TextBlock]:
    """Return the first line as a heading, and each further line as a paragraph under it."""
    spans = [line.span() for line in re.finditer(".+", text)]
    title = TextBlock("heading", *spans[0], is_label=True)
    return [title, *(TextBlock("paragraph", start, end, title) for start, end in spans[1:])]


def _is_label(line: str) -> bool:
    return line.rstrip("*_ ").endswith((":", "\uff1a"))


def _is_caption(text: str) -> bool:
    if len(text) > _CAPTION_CHARS_MAX:
        return False
    is_bold = text.startswith(("**", "__")) and text.find(text[:2], 2) == len(text) - 2
    return text.endswith("</summary>") or (is_bold and text[-3] not in ".!:\uff1a")


class _Parser:
    def __init__(self, text: str, headings: Sequence[str]) -> None:
        self.blocks: list[TextBlock] = []
        self._text = text
        self._unmarked = [heading.partition(" ") for heading in headings]
        self._sections = [_Container(None, -1)]
        self._items: list[_Container] = []
        # The block that the next line may continue.
        self._open: TextBlock | None = None
        self._header: TextBlock | None = None
        self._fence = ""
        self._quote_depth = 0

    def add_line(self, start: int, line: str) -> None:
        end = start + len(line)
        body = line.lstrip(" \t>")
        if self._fence:
            self.blocks[-1].end = end
            if fences.is_closing(body if self._quote_depth else line, self._fence):
                self._fence = ""
            return
        prefix = line[: len(line) - len(body)].expandtabs(_CODE_INDENT)
        opens_quote = prefix.count(">") > self._quote_depth
        self._quote_depth = prefix.count(">")
        if body in {"", "…"}:
            self._close_block()
            self._header = None
        elif not (
            self._read_rule(body)
            or self._read_unmarked_heading(start, line)
            or self._read_marked(start, end, body, len(prefix))
        ):
            if opens_quote:
                self._add_item(start, end, prefix.rfind(">"))
            else:
                self._add_text(start, end, body, len(prefix))
        if self._open is not None and self._open.kind != "code":
            self._open.is_label = _is_label(body)

    def add_heading(self, start: int, end: int, level: int) -> None:
        while self._sections[-1].depth >= level:
            self._sections.pop()
        outer = self._sections[-1]
        # "We rejected these:" also governs the subsections that follow it.
        if outer.paragraph is not None and outer.paragraph.is_label and self.blocks[-1] is outer.paragraph:
            outer.label = outer.paragraph
        elif outer.label is not None and outer.label.announced is not None:
            outer.label = None
        heading = TextBlock("heading", start, end, outer.label or outer.block, is_label=True)
        self.blocks.append(heading)
        self._sections.append(_Container(heading, level))
        self._items = []
        self._open = None

    def _close_block(self) -> None:
        block = self._open
        self._open = None
        if block and block.kind == "paragraph" and not self._items and _is_caption(self._text[block.start : block.end]):
            self._promote_paragraph(_CAPTION_LEVEL)

    def _promote_paragraph(self, level: int) -> None:
        paragraph = self.blocks.pop()
        self._sections[-1].paragraph = None
        self.add_heading(paragraph.start, paragraph.end, level)

    def _read_rule(self, body: str) -> bool:
        """Read a line without content: a table's rule, a heading's underline, a separator or the end of details."""
        if body.strip("-=*_|: ") and body != "</details>":
            return False
        above = self._open
        if "|" in body:
            if above is not None and above.kind == "row":
                self._header = above
                above.is_label = True
        elif above is not None and above.kind == "paragraph" and not self._items and not body.strip("-="):
            self._promote_paragraph(1 if "=" in body else 2)
        elif self._sections[-1].depth == _CAPTION_LEVEL:
            self._sections.pop()
            self._items = []
        elif not (self.blocks and self.blocks[-1].is_label):
            self._sections[-1].paragraph = None
            self._sections[-1].label = None
        self._open = None
        return True

    def _read_marked(self, start: int, end: int, body: str, indent: int) -> bool:
        """Read a line that begins a block with its own mark."""
        marker = None if body[0].isalpha() else re.match(_MARKER, body)
        is_indented = indent >= _CODE_INDENT and not self._items
        if is_indented and self._open is not None and self._open.kind == "code":
            return False
        if fence := fences.find_opening(body):
            self._add_block("code", start, end, indent)
            self._open = None
            self._fence = fence
        elif marker and not marker[1]:
            self._add_item(start, end, indent)
        elif marker and not is_indented and not (self._quote_depth or (self._items and indent)):
            self._close_block()
            self.add_heading(start, end, len(marker[1]))
        elif self._header is not None and "|" in body:
            self.blocks.append(TextBlock("row", start, end, self._header))
        elif body.startswith("|") or ("|" in body and self._is_above_rule(end)):
            self._add_block("row", start, end, indent)
        else:
            return False
        return True

    def _is_above_rule(self, end: int) -> bool:
        following = self._text[end : end + _CAPTION_CHARS_MAX].partition("\n")[2].partition("\n")[0]
        return "|" in following and not following.strip("-|: \r")

    def _read_unmarked_heading(self, start: int, line: str) -> bool:
        if self._open is not None:
            return False
        for place, (marks, _, name) in enumerate(self._unmarked):
            if line == name or line.startswith(f"{name}:"):
                del self._unmarked[place]
                self._sections[-1].label = None
                end = start + len(line)
                middle = min(end, start + len(name) + 1)
                self.add_heading(start, middle, max(1, len(marks)))
                if middle < end:
                    self._add_block("paragraph", middle, end, 0)
                return True
        return False

    def _add_text(self, start: int, end: int, body: str, indent: int) -> None:
        block = self._open
        is_code = indent >= _CODE_INDENT + (self._items[-1].depth + len("- ") if self._items else 0)
        if block is None or block.kind == "row":
            continues = False
        elif block.kind == "code":
            continues = is_code
        elif self._items and indent <= self._items[-1].depth:
            # CommonMark would continue the item, but the author of a label means to start another list.
            continues = not (_is_label(body) or _is_caption(body))
        else:
            continues = not block.is_label
        if block is not None and continues:
            block.end = end
        else:
            self._add_block("code" if is_code else "paragraph", start, end, indent)

    def _add_item(self, start: int, end: int, indent: int) -> None:
        self._add_block("item", start, end, indent)
        self._items.append(_Container(self.blocks[-1], indent))

    def _add_block(self, kind: BlockKind, start: int, end: int, indent: int) -> None:
        self._close_block()
        while self._items and self._items[-1].depth >= indent:
            self._items.pop()
        outer = (self._items or self._sections)[-1]
        previous = self.blocks[-1] if self.blocks else None
        label = previous if previous is not None and previous.is_label else None
        block = TextBlock(kind, start, end, outer.paragraph or outer.block)
        if kind == "paragraph":
            if label is not None and label is outer.paragraph:
                self._open_label(outer, label)
                label.announced = block
            block.parent = outer.label or outer.block
            outer.paragraph = block
        elif kind != "item" and label is not None:  # Code below "1. Run:" is often not indented.
            block.parent = label
        self.blocks.append(block)
        self._open = block

    def _open_label(self, outer: _Container, label: TextBlock) -> None:
        """Let a label replace the earlier one, unless it comes directly after it."""
        if outer.label is not None and (self.blocks[-2] is not outer.label or outer.label.parent is not outer.block):
            label.parent = outer.label.parent
        outer.label = label
