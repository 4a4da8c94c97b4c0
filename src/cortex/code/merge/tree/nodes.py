"""Syntax nodes adapted for merging: strings and comments are leaves, and no node ends in blank lines."""

import re
from bisect import bisect_right
from collections.abc import Iterator, Sequence

from tree_sitter import Node

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.tree.kinds import COMMENTS
from cortex.code.syntax.parsing import parse_source

_VERBATIM_KIND = re.compile(r"string(?!_array)|char|heredoc|template_substitution|regex|text|content|scalar")
_COMPOSITE_STRINGS = ("concatenated_string", "template_string", "string_array", "interpolated")
_SPACE = re.compile(rb"\s+")
_MISPLACING_COMMENTS = ("python", "ruby", "yaml", "toml")


class MergeNode:
    """A node of one version's syntax tree. `field` is its role in the parent. Children are created on first use."""

    __slots__ = ("_adopted", "_children", "end", "field", "kind", "language", "parent", "raw", "source", "start")

    def __init__(
        self, raw: Node, source: bytes, language: str, parent: MergeNode | None = None, field: str | None = None
    ) -> None:
        self.raw = raw
        self.source = source
        self.language = language
        self.parent = parent
        self.field = field
        self.kind = raw.type
        self.start = raw.start_byte
        self.end = raw.end_byte
        self._children: list[MergeNode] | None = None
        self._adopted: Sequence[Node] = ()
        if source[self.end - 1 : self.end] == b"\n" and not _VERBATIM_KIND.search(self.kind):
            self.end = self.start + len(self.text.rstrip(b" \t\r\n") or self.text)

    @property
    def text(self) -> bytes:
        return self.source[self.start : self.end]

    @property
    def is_comment(self) -> bool:
        return self.kind in COMMENTS

    @property
    def is_code(self) -> bool:
        return self.raw.is_named and not self.is_comment

    @property
    def line_prefix(self) -> bytes:
        return self.source[self.source.rfind(b"\n", 0, self.start) + 1 : self.start]

    @property
    def following_space(self) -> bytes:
        match = _SPACE.match(self.source, self.end)
        return match[0] if match else b""

    @property
    def children(self) -> list[MergeNode]:
        if self._children is None:
            self._children = list(self._read_children()) if self.raw.child_count and not self._is_atom() else []
            if self._children and self.language in _MISPLACING_COMMENTS:
                self._children = self._move_comments(self._children)
        return self._children

    def find_field(self, *fields: str) -> MergeNode | None:
        return next((child for field in fields for child in self.children if child.field == field), None)

    def read_field(self, *fields: str) -> bytes:
        child = self.find_field(*fields)
        return child.text if child else b""

    def find_child(self, kind: str) -> MergeNode | None:
        return next((child for child in self.children if child.kind == kind), None)

    def list_ancestors(self) -> Iterator[MergeNode]:
        node = self.parent
        while node:
            yield node
            node = node.parent

    def descend_to(self, offset: int) -> Iterator[MergeNode]:
        """Yield the descendants that contain a byte offset, outermost first."""
        node = self
        while place := bisect_right(node.children, offset, key=lambda child: child.start):
            node = node.children[place - 1]
            if offset >= node.end:
                return
            yield node

    def adopt_comment(self, comment: Node) -> None:
        """Make the comment above the node its first child. Call this before `children` is first read."""
        self._adopted, self.start = [comment, *self._adopted], comment.start_byte

    def _is_atom(self) -> bool:
        is_string = "string" in self.kind and not self.kind.startswith(_COMPOSITE_STRINGS) and self.language != "yaml"
        return is_string or "comment" in self.kind

    def _read_children(self) -> Iterator[MergeNode]:
        check_deadline()
        yield from (MergeNode(raw, self.source, self.language, self) for raw in self._adopted)
        cursor = self.raw.walk()
        has_next = cursor.goto_first_child()
        while has_next:
            if (raw := cursor.node) and raw.end_byte > raw.start_byte:
                yield MergeNode(raw, self.source, self.language, self, cursor.field_name)
            has_next = cursor.goto_next_sibling()

    def _move_comments(self, parsed: list[MergeNode]) -> list[MergeNode]:
        """Make a comment above a member or key its sibling, as the grammars of other languages do."""
        children: list[MergeNode] = []
        for child in parsed:
            if child.raw.type == "block_mapping" or _adopts_comments(child.raw):
                while children and children[-1].is_comment and _starts_line(children[-1].raw, self.source):
                    child.adopt_comment(children.pop().raw)
            overrun = _find_overrun_comments(child.raw, self.source)
            if child.end > (end := min([self.end, *(comment.start_byte for comment in overrun)])):
                child.end = child.start + len(self.source[child.start : end].rstrip())
            children += [child, *(MergeNode(raw, self.source, self.language, self) for raw in overrun)]
        return [child for child in children if child.start < self.end]


def parse_root(source: bytes, language: str) -> MergeNode:
    return MergeNode(parse_source(source, language, check_deadline()).root_node, source, language)


def _starts_line(node: Node, source: bytes) -> bool:
    return not source[node.start_byte - node.start_point[1] : node.start_byte].strip()


def _adopts_comments(node: Node) -> bool:
    """Check whether a node is a member list without brackets. The grammar puts its leading comments outside it."""
    if node.type == "block_node":
        return [child.type for child in node.children] == ["block_mapping"]
    owner = node.parent.type if node.type in {"block", "body_statement"} and node.parent else ""
    return owner in {"class_definition", "class", "module"}


def _find_overrun_comments(node: Node, source: bytes) -> list[Node]:
    """Return the trailing comments of a YAML entry or TOML table that describe the next one."""
    overrun: list[Node] = []
    if node.type in {"block_mapping_pair", "block_sequence_item"}:
        for comment in reversed(list(_list_last_comments(node))):
            if overrun or (_starts_line(comment, source) and comment.start_point[1] <= node.start_point[1]):
                overrun.append(comment)
    elif node.type in {"table", "table_array_element"} and (below := node.next_sibling):
        for comment in _list_last_comments(node):
            if not _starts_line(comment, source) or comment.end_point[0] + 1 != below.start_point[0]:
                break
            overrun.insert(0, below := comment)
    return overrun


def _list_last_comments(node: Node) -> Iterator[Node]:
    for child in reversed(node.children):
        if child.type not in COMMENTS:
            yield from _list_last_comments(child)
            return
        yield child
