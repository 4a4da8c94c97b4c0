"""Merging code that one side only reformatted, by applying the other side's edits token by token.

The result is parsed again, and accepted only if it is the edited code apart from its formatting.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from cortex.code.merge.diff import find_edits
from cortex.code.merge.tree.kinds import SCRIPT_LANGUAGES, parse_kinds
from cortex.code.merge.tree.nodes import MergeNode, parse_root
from cortex.code.merge.versions import Three

_SKIPPED_LANGUAGES = frozenset({"markdown", "html", "sql", "shell"})
_LANGUAGES_WITH_TWO_QUOTES = SCRIPT_LANGUAGES | {"python", "ruby", "css"}
# Formatters add and remove the brackets of these nodes.
_OPTIONAL_BRACKETS = parse_kinds("parenthesized_expression import_from_statement")
_PLAIN_STRING = re.compile(rb"""([a-z]*)["']([^"'\\\n#]*)["']""")
_WORD = re.compile(rb"\w+")
_LINE_START = re.compile(rb"\n([ \t]*)(?=\S)")


class _Token(NamedTuple):
    key: bytes
    node: MergeNode


class _Code(NamedTuple):
    """The significant tokens of a node, and the nesting of the nodes around them."""

    tokens: list[_Token]
    outline: list[bytes]


def merge_reformatted(nodes: Three[MergeNode]) -> bytes | None:
    """Return the reformatted node with the other side's edits, or None if neither side only reformatted it."""
    if nodes.base.language in _SKIPPED_LANGUAGES or any(node.raw.has_error for node in nodes):
        return None
    if len({tuple(_WORD.findall(node.text)) for node in nodes}) == len(nodes):  # Much cheaper than reading the trees.
        return None
    base, ours, theirs = nodes.map(_read_code)
    if ours.outline == theirs.outline != base.outline:
        return nodes.ours.text
    if not base.tokens or base.outline not in (ours.outline, theirs.outline):
        return None
    node, formatted, edited = (
        (nodes.ours, ours, theirs) if ours.outline == base.outline else (nodes.theirs, theirs, ours)
    )
    text = _apply_edits(node, base.tokens, formatted.tokens, edited.tokens)
    root = parse_root(node.source[: node.start] + text + node.source[node.end :], node.language)
    results = (each for each in [root, *root.descend_to(node.start)] if each.start == node.start)
    is_faithful = any(
        not each.raw.has_error and each.text == text and _read_code(each).outline == edited.outline for each in results
    )
    return text if is_faithful else None


def merge_reformatted_file(roots: Three[MergeNode]) -> bytes | None:
    merged = merge_reformatted(roots)
    return merged and roots.ours.source[: roots.ours.start] + merged + b"\n"


def _read_code(node: MergeNode) -> _Code:
    code = _Code([], [])
    pending: list[MergeNode | None] = [node]
    while pending:
        if (current := pending.pop()) is None:
            code.outline.append(b"")
        elif _is_token(current):
            code.tokens.append(_Token(_read_key(current), current))
            code.outline.append(code.tokens[-1].key)
        elif current.kind == "parenthesized_expression" or _is_lone_parameter(current):
            pending += reversed(current.children[1:-1])
        else:
            code.outline.append(b"\0" + current.kind.encode())
            pending += [None, *reversed(list(_list_significant_children(current)))]
    return code


def _is_token(node: MergeNode) -> bool:
    """Check whether a node has no children, or has text that none of its children covers."""
    ends = [node.start, *(child.end for child in node.children)]
    starts = [*(child.start for child in node.children), node.end]
    is_verbatim = node.kind in {"template_string", "block_scalar"} or not node.children
    return is_verbatim or any(node.source[end:start].strip() for end, start in zip(ends, starts, strict=True))


def _is_lone_parameter(node: MergeNode) -> bool:
    kinds = [child.kind for child in node.children]
    return node.parent is not None and node.parent.kind == "arrow_function" and kinds == ["(", "identifier", ")"]


def _list_significant_children(node: MergeNode) -> Iterator[MergeNode]:
    children = node.children
    for place, child in enumerate(children):
        following = children[place + 1].kind if place + 1 < len(children) else ""
        is_trailing = child.kind == "," and following in {")", "]", "}"} and children[place - 1].raw.is_named
        is_optional = (
            (is_trailing and node.kind not in {"subscript", "token_tree"})
            or (child.kind == ";" and node.language in SCRIPT_LANGUAGES and node.kind != "for_statement")
            or (child.kind in {"(", ")"} and node.kind in _OPTIONAL_BRACKETS)
        )
        if not is_optional:
            yield child


def _read_key(token: MergeNode) -> bytes:
    if token.is_comment or token.kind == "jsx_text":
        return b" ".join(token.text.split()) or b" "
    string = _PLAIN_STRING.fullmatch(token.text) if token.language in _LANGUAGES_WITH_TWO_QUOTES else None
    return string[1] + b'"' + string[2] + b'"' if string else token.text


def _apply_edits(node: MergeNode, base: list[_Token], formatted: list[_Token], edited: list[_Token]) -> bytes:
    indents = _map_indentation(base, formatted)
    parts = []
    position = node.start
    for old, new in find_edits([token.key for token in base], [token.key for token in edited]):
        removed = formatted[old]
        added = edited[new]
        if removed and added:
            start = removed[0].node.start
            end = removed[-1].node.end
            source_start = added[0].node.start
        else:  # An insertion or a deletion includes the white space before it.
            start = _find_end_above(formatted, old.start, node.start)
            end = removed[-1].node.end if removed else start
            source_start = _find_end_above(edited, new.start, added[0].node.start) if added else 0
        text = added[0].node.source[source_start : added[-1].node.end] if added else b""
        if not removed and text.startswith(b"\n") and node.source[start : start + 1] == b";":
            start = end = start + 1  # The formatter ended the statement above with a semicolon.
        if added and not removed and not old.start:
            text += added[-1].node.following_space
        parts += [node.source[position:start], _LINE_START.sub(lambda line: b"\n" + _reindent(line[1], indents), text)]
        position = end
    return b"".join(parts) + node.source[position : node.end]


def _find_end_above(tokens: list[_Token], place: int, default: int) -> int:
    return tokens[place - 1].node.end if place else default


def _map_indentation(base: list[_Token], formatted: list[_Token]) -> dict[bytes, bytes]:
    """Map each indentation of the base to the first one that replaced it."""
    prefixes = ((old.node.line_prefix, new.node.line_prefix) for old, new in zip(base, formatted, strict=True))
    return dict(reversed([(old, new) for old, new in prefixes if old.isspace() and new.isspace()]))


def _reindent(indent: bytes, indents: dict[bytes, bytes]) -> bytes:
    if indent in indents or not indents:
        return indents.get(indent, indent)
    old = min(indents, key=len)
    return (indents[old] * len(indent))[: len(indents[old]) * len(indent) // len(old)]
