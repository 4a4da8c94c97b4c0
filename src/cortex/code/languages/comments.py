"""Extraction of the comment that documents a declaration."""

import re

from tree_sitter import Node

_COMMENTS_MAX = 100
_LINE_MARKER = re.compile(r"^[ \t]*(?://[/!]?|#+|--+) ?", re.MULTILINE)
_BLOCK_MARKER = re.compile(r"\A/\*[*!]?|\*+/\Z|^[ \t]*\*(?!/) ?", re.MULTILINE)
_DIRECTIVE = re.compile(r"#!|//go:|/[/*] ?(?:eslint-|@ts-|nolint)|# ?(?:rubocop:|shellcheck |frozen_string_literal)")


def read_doc_comment(source: bytes, node: Node, skipped_types: frozenset[str] = frozenset()) -> str:
    comments: list[str] = []
    for _ in range(_COMMENTS_MAX):
        previous = _find_previous(node)
        if previous is None:
            break
        if previous.type not in skipped_types:
            if not _is_doc_comment(source, previous, node):
                break
            comments.append(source[previous.start_byte : previous.end_byte].decode(errors="replace").rstrip())
            if comments[-1].startswith("/**"):
                break
        node = previous
    return "\n".join(strip_markers(text) for text in reversed(comments) if not _DIRECTIVE.match(text)).strip()


def strip_markers(comment: str) -> str:
    return (_BLOCK_MARKER if comment.startswith("/*") else _LINE_MARKER).sub("", comment).rstrip()


def _find_previous(node: Node) -> Node | None:
    """Find the preceding node. A comment above a body's first statement may be parsed as outside that body."""
    previous = node.prev_sibling
    if previous is None and (parent := node.parent) is not None:
        return parent.prev_sibling
    return previous


def _is_doc_comment(source: bytes, comment: Node, node: Node) -> bool:
    if not comment.type.endswith("comment"):
        return False
    start = comment.start_byte
    if source[start - comment.start_point[1] : start].strip():
        return False
    line_ends_max = 2 if source.startswith(b"/**", start) else 1
    return source.count(b"\n", comment.end_byte - 1, node.start_byte) <= line_ends_max
