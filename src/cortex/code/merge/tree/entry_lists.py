"""Merging an ordered list, or a chain of calls or branches, whose conflicting changes are independent entries."""

import re
from itertools import pairwise
from typing import NamedTuple

from cortex.code.merge.tokens import strip_layout
from cortex.code.merge.tree.elements import ListElement, MergeContext, split_list
from cortex.code.merge.tree.entries.cases import CASES, read_branch
from cortex.code.merge.tree.entries.model import ListEntry
from cortex.code.merge.tree.entries.reading import read_entry
from cortex.code.merge.tree.entries.sequences import EntryAligner, Row
from cortex.code.merge.tree.entries.statements import read_statement
from cortex.code.merge.tree.kinds import parse_kinds
from cortex.code.merge.tree.layout import MergedElement, copy_element, join_elements, merge_gaps, merge_layout
from cortex.code.merge.tree.list_rules import ListRule, find_list_rule
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable

# Nodes that are merged as lists only here: their separator, and the kinds of their entries if they have other children.
_HOLDERS: dict[str, tuple[bytes, frozenset[str] | None]] = {
    **dict.fromkeys(parse_kinds("switch_body switch_block lambda_literal string_array symbol_array"), (b"", None)),
    **dict.fromkeys(parse_kinds("initializer_expression collection_expression match_block"), (b",", None)),
    **dict.fromkeys(
        parse_kinds(
            "expression_switch_statement type_switch_statement when_expression case case_statement if_statement"
        ),
        (b"", CASES),
    ),
    **dict.fromkeys(parse_kinds("subscript type_parameter token_tree"), (b",", None)),
    "switch_expression": (b",", CASES),
    "const_declaration": (b"", parse_kinds("const_spec")),
    "decorated_definition": (b"", parse_kinds("decorator function_definition")),
    "method_declaration": (b"", parse_kinds("attribute_list")),
    "jsx_element": (b"", parse_kinds("jsx_element jsx_self_closing_element jsx_expression")),
}
_CALLS = parse_kinds("call call_expression method_invocation invocation_expression")
_CONDITIONALS = parse_kinds("if_statement if_expression")
_MEMBERS = parse_kinds("field_expression member_expression member_access_expression navigation_expression attribute")


class _Link(NamedTuple):
    """A part of a chain, with the white space before it."""

    text: bytes
    entry: ListEntry | None = None


def merge_entries(context: MergeContext, nodes: Three[MergeNode]) -> bytes | None:
    """Return the merged node, or None if it is no such list or its changes are not independent."""
    try:
        if nodes.base.kind in _CALLS | {"binary_operator"}:
            return _merge_chain(nodes.map(_split_calls))
        if nodes.base.kind in _CONDITIONALS and nodes.base.language != "python":
            return _merge_chain(nodes.map(_split_branches))
        return _merge_list(context, nodes)
    except Unmergeable:
        return None


def _merge_list(context: MergeContext, nodes: Three[MergeNode]) -> bytes | None:
    rule = find_list_rule(nodes.base)
    if not (rule.mode in {"ordered", "keywords"} if rule else nodes.base.kind in _HOLDERS):
        return None
    separator, kinds = (rule.separator, None) if rule else _HOLDERS[nodes.base.kind]
    # As in a set, a comment after an element's comma stays with that element.
    lists = nodes.map(lambda node: split_list(node, ListRule("set", separator), kinds))
    aligner = EntryAligner(lists.map(lambda each: each.elements), ListElement.read_content, _read_element)
    rows: list[Row[ListElement]] = []
    for _, aligned in aligner.align():
        if aligned is None:
            return None
        rows += aligned
    if not aligner.has_conflicts:
        return None
    merged = [_merge_row(context, row) for row in rows]
    return None if None in merged else join_elements(list(filter(None, merged)), lists, separator)


def _read_element(element: ListElement) -> ListEntry | None:
    is_in_macro = element.main.parent is not None and element.main.parent.kind == "token_tree"
    return read_entry(element.main, element.start if is_in_macro else None)


def _merge_row(context: MergeContext, row: Row[ListElement]) -> MergedElement | None:
    base, ours, theirs = row
    if base and ours and theirs:
        text = context.merge_elements(Three(base, ours, theirs), in_statement=True)
        gap = merge_gaps(Three(base.gap, ours.gap, theirs.gap))
        return MergedElement(text, gap, merge_layout(Three(base.remark, ours.remark, theirs.remark)))
    if ours and theirs and ours.read_content() != theirs.read_content():
        return None
    added = ours or theirs
    return copy_element(added) if added else None


def _merge_chain(chains: Three[list[_Link]]) -> bytes | None:
    aligner = EntryAligner(chains, lambda link: strip_layout(link.text), lambda link: link.entry)
    texts = []
    for _, rows in aligner.align():
        if rows is None:
            return None
        texts += [merge_layout(row.map(lambda link: link.text if link else b"")) for row in rows]
    return b"".join(texts) if aligner.has_conflicts else None


def _split_calls(chain: MergeNode) -> list[_Link]:
    """Cut `Router::new().route(…).route(…)` after each call, and a union such as `A | B` after each member."""
    cuts = {chain.start, chain.end}
    node = chain
    while node.kind in _CALLS | _MEMBERS | {"binary_operator"} and node.children:
        if node.kind not in _MEMBERS:
            cuts.add(node.end)
        node = node.children[0]
    if node.following_space:
        cuts.add(node.end)
    texts = [chain.source[start:end] for start, end in pairwise(sorted(cuts))]
    return [_Link(text, _read_link(text.decode(errors="replace").strip(), chain.language)) for text in texts]


def _read_link(text: str, language: str) -> ListEntry | None:
    if re.fullmatch(r"\|\s*[A-Z][a-z]\w*", text):
        return ListEntry(text)
    return read_statement(text, language) if text.startswith(".") else None


def _split_branches(chain: MergeNode) -> list[_Link]:
    """Cut `if … else if … else …` after each branch."""
    first = chain.read_field("condition").decode(errors="replace")
    links = list[_Link]()
    start = chain.start
    node: MergeNode | None = chain
    while node and node.kind == chain.kind and (body := node.find_field("consequence")):
        entry = read_branch(node.read_field("condition").decode(errors="replace"), first)
        links.append(_Link(chain.source[start : body.end], entry if links else None))
        start = body.end
        node = node.find_field("alternative")
        if node and node.kind == "else_clause":
            node = node.children[-1]
    return [*links, _Link(chain.source[start : chain.end])]
