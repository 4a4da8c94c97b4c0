"""Extraction of the comment that documents a declaration."""

import re
from collections.abc import Callable

from tree_sitter import Node

from cortex.code.form.builder import FormBuilder
from cortex.code.form.expressions import OPAQUE

_COMMENTS_MAX = 100
_LINE_MARKER = re.compile(r"^[ \t]*(?://[/!]?|#+|--+) ?", re.MULTILINE)
_BLOCK_MARKER = re.compile(r"\A/\*[*!]?|\*+/\Z|^[ \t]*\*(?!/) ?", re.MULTILINE)
_DIRECTIVE = re.compile(r"#!|//go:|/[/*] ?(?:eslint-|@ts-|nolint)|# ?(?:rubocop:|shellcheck |frozen_string_literal)")

_TYPE = r"(?:[\w\\.$|?!\[\]]|<[^>\n]{0,200}>+){1,200}+"
_TAG = re.compile(rf"@(param|return|var|type)s?[ \t]+\{{?({_TYPE})=?\}}?(?!\S)(?:[ \t]+\[?([\w$.]+))?")
_OPTION = re.compile(r"([\w\\$]+(?:\.\w+)*)(?:\.?<(.*?)>+)?((?:\[\])*)")
_CONTAINERS = frozenset({"array", "list", "iterable", "set", "generator"})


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


def read_doc_types(docstring: str) -> dict[str, str]:
    """Map each parameter's name to its type. The key `""` maps to the type of the return value or variable."""
    return {
        name if tag == "param" else "": text for tag, text, name in _TAG.findall(docstring) if name or tag != "param"
    }


def lower_doc_type(builder: FormBuilder, text: str, lower_name: Callable[[str], int]) -> int:
    """Lower a type from a doc comment to a value of that type. Plain names are passed to `lower_name`."""
    options = []
    for name, arguments, brackets in _OPTION.findall(text):
        if arguments and (name == "Promise" or name.lower() in _CONTAINERS):
            inner = lower_doc_type(builder, arguments.rpartition(",")[2], lower_name)
            value = inner if name == "Promise" else builder.collection("array", inner)
        else:
            value = lower_name(name)
        for _ in range(len(brackets) // 2):
            value = builder.collection("array", value)
        options.append(value)
    return builder.union(options) if options else OPAQUE
