"""Splitting a list node into its elements, each with its comments and attributes."""

import re
from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise
from typing import Protocol

from cortex.code.merge.tokens import quote_code, strip_layout
from cortex.code.merge.tree.kinds import TAGS
from cortex.code.merge.tree.list_rules import ListRule
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable, VersionName

_REMARK = re.compile(rb"((?:[ \t]*,)?)([ \t]*(?:(?:#|//)[^\r\n]*|/\*[^\r\n]*\*/))(\r?\n.*)", re.DOTALL)
_FILE_HEADER = re.compile(rb"^#!|coding[:=]|copyright|licen[cs]e|frozen_string_literal", re.IGNORECASE)
# Nodes in which white space outside quotes is content.
_SPACED_CONTENT = re.compile(r"heredoc|nowdoc|block_scalar|regex|text_block|multiline_string")

# Selectors for the elements of lists that also have other named children.
_SELECTORS: dict[str, Callable[[MergeNode], bool]] = {
    **dict.fromkeys(TAGS, lambda child: child.kind in {"attribute", "jsx_attribute", "jsx_expression"}),
    "import_from_statement": lambda child: child.field == "name",
    "modifiers": lambda _child: True,
    "preproc_ifdef": lambda child: child.raw.is_named and child.field != "name",
    **dict.fromkeys(("table", "table_array_element"), lambda child: child.kind == "pair"),
    "struct_pattern": lambda child: child.is_code and child.field != "type",
    "type_declaration": lambda child: child.kind in {"type_spec", "type_alias"},
}


@dataclass(slots=True, eq=False)
class ListElement:
    """One element of a list. `nodes` contains `main` and its attached comments, attributes and terminator.

    `gap` is the text since the previous element, or None for the first. `remark` is a comment after the element's
    comma.
    """

    nodes: list[MergeNode]
    main: MergeNode
    gap: bytes | None = None
    remark: bytes = b""

    @property
    def kind(self) -> str:
        return self.main.kind

    @property
    def start(self) -> int:
        return self.nodes[0].start

    @property
    def end(self) -> int:
        return self.nodes[-1].end

    @property
    def text(self) -> bytes:
        return self.main.source[self.start : self.end]

    def read_content(self) -> tuple[bytes, bytes]:
        """Return a value that is equal for elements that differ only in layout."""
        text = self.text.rstrip(b";,") if self.kind.endswith("_signature") else self.text
        return strip_layout(text + self.remark), read_structure(self.main)


@dataclass(frozen=True, slots=True)
class ElementList:
    """A list node as its elements and the text before and after them."""

    node: MergeNode
    head: bytes
    elements: list[ListElement]
    tail: bytes


def read_structure(node: MergeNode) -> bytes:
    """Return a fingerprint of significant white space, as in Python's nesting, `a - -b` or a heredoc's lines."""
    shape = " ".join(_list_kinds(node))
    return node.text if _SPACED_CONTENT.search(shape) else shape.encode()


def _list_kinds(node: MergeNode) -> Iterator[str]:
    pending = [node.raw]
    while pending:
        raw = pending.pop()
        children = [child for child in raw.named_children if not child.is_extra]
        yield f"{raw.type}/{len(children)}"
        pending += children


def split_list(node: MergeNode, rule: ListRule, kinds: Container[str] | None = None) -> ElementList:
    """Split a list. With `kinds`, only such children are elements, and the others are text between them."""
    elements = _find_elements(node, rule, kinds)
    if not elements:
        return ElementList(node, b"", [], b"")
    for previous, element in pairwise(elements):
        element.gap = _detach_remark(previous, node.source[previous.end : element.start], rule)
    tail = _detach_remark(elements[-1], node.source[elements[-1].end : node.end], rule)
    return ElementList(node, node.source[node.start : elements[0].start], elements, tail)


def _detach_remark(element: ListElement, following: bytes, rule: ListRule) -> bytes:
    match = _REMARK.fullmatch(following) if rule.separator and rule.mode != "ordered" else None
    if match is None:
        return following
    element.remark = match[2]
    return match[1] + match[3]


def _find_elements(node: MergeNode, rule: ListRule, kinds: Container[str] | None) -> list[ListElement]:
    if node.kind == "token_tree":  # `derive(a::B, C)` is parsed as bare tokens.
        runs = groupby(node.children[1:-1], lambda child: child.text == b",")
        paths = [list(run) for is_comma, run in runs if not is_comma]
        return [ListElement(path, path[-1]) for path in paths]
    if node.kind == "union_type":
        return [ListElement([member], member) for member in _flatten_union(node)]
    selector = _SELECTORS.get(node.kind) if kinds is None else lambda child: child.kind in kinds
    if rule.separator:
        return _group_separated(node, selector or (lambda child: child.is_code))
    return _group_children(node, selector or (lambda child: child.raw.is_named))


def _flatten_union(node: MergeNode) -> Iterator[MergeNode]:
    for child in node.children:
        if child.kind == "union_type":
            yield from _flatten_union(child)
        elif child.raw.is_named:
            yield child


def _group_separated(node: MergeNode, is_element: Callable[[MergeNode], bool]) -> list[ListElement]:
    elements = []
    leading: list[MergeNode] = []
    for child in node.children:
        if child.kind == "attribute_item" or (child.is_comment and not child.line_prefix.strip()):
            leading.append(child)
        elif not child.is_comment:
            if is_element(child):
                elements.append(ListElement([*leading, child], child))
            leading = []
    return elements


def _group_children(node: MergeNode, is_element: Callable[[MergeNode], bool]) -> list[ListElement]:
    elements: list[ListElement] = []
    leading: list[MergeNode] = []  # Comments and attributes for the next element.
    for child in node.children:
        is_selected = is_element(child) or child.is_comment
        if child.is_comment and not (elements or is_element(child)) and child.line_prefix.strip():
            continue  # This comment is on the list's opening line.
        if elements and not leading and _belongs_to_previous(elements[-1], child):
            elements[-1].nodes.append(child)
            continue
        if leading and not (is_selected and _belongs_to_next(leading, child)):
            elements += [ListElement([loose], loose) for loose in leading]
            leading = []
        if is_selected and _is_annotation(child):
            leading.append(child)
        elif is_selected:
            elements.append(ListElement([*leading, child], child))
            leading = []
    return elements + [ListElement([loose], loose) for loose in leading]


def read_comments_above(element: ListElement) -> bytes:
    """Return the text before an element's code if it consists only of comments, otherwise empty bytes."""
    leading = element.nodes[: element.nodes.index(element.main)]
    return element.text[: element.main.start - element.start] if all(node.is_comment for node in leading) else b""


def is_file_header(node: MergeNode) -> bool:
    """Check whether a node is a header comment, such as a licence, that must stay at the top of the file."""
    return node.start == 0 and node.is_comment and bool(_FILE_HEADER.search(node.text))


def _belongs_to_next(annotations: list[MergeNode], node: MergeNode) -> bool:
    if is_file_header(annotations[0]) and not node.is_comment:
        return False
    return node.source.count(b"\n", annotations[-1].end, node.start) <= 1


def _is_annotation(node: MergeNode) -> bool:
    # A Python decorator is a child of what it decorates. In other languages it precedes it.
    return node.is_comment or (node.kind in {"attribute_item", "decorator"} and node.language != "python")


def _belongs_to_previous(element: ListElement, node: MergeNode) -> bool:
    """Check whether `node` is the element's terminator, a comment on its line, or a Python attribute's docstring."""
    if not node.raw.is_named:
        return node.text in {b";", b",", b":"}
    if _is_annotation(node):
        return b"\n" not in node.source[element.end : node.start]
    return node.language == "python" and _is_statement(element.main, "assignment") and _is_statement(node, "string")


def _is_statement(node: MergeNode, kind: str) -> bool:
    return node.kind == "expression_statement" and any(child.kind == kind for child in node.children[:1])


Places = Three[Sequence[MergeNode | ListElement]]


class MergeContext(Protocol):
    """The merger's interface for merge rules.

    `in_statement` is true inside a statement or expression, where separate edits are only proposed, not merged.
    """

    path: str
    is_proposal: bool

    def merge_nodes(self, nodes: Three[MergeNode], *, in_statement: bool = False) -> bytes: ...

    def merge_elements(self, elements: Three[ListElement], *, in_statement: bool = False) -> bytes: ...

    def choose_winner(self, refusal: Unmergeable, places: Places) -> VersionName:
        """Record a conflict and return the winning version. If the merge must be clean, raise `refusal` instead."""


def refuse_node(node: MergeNode) -> Unmergeable:
    if node.is_comment:
        what = "the same comment"
    elif b"\n" in node.text or not node.text:
        what = "the same or adjacent lines"
    else:
        what = quote_code(node.text)
    return Unmergeable("both_changed", f"both sides changed {what}")
