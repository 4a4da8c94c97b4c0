"""Parsing of JavaScript and TypeScript, including Flow annotations and imported types."""

import re

from tree_sitter import Tree

from cortex.code.languages.workarounds import parse_with_workarounds
from cortex.code.syntax.parsing import count_broken_bytes, parse_source

# The grammar reads `load<typeof import("a")>(b)` as two comparisons, often without reporting an error.
_IMPORTED_TYPE_ARGUMENT = re.compile(rb"(<\s*)typeof(?= import\()")


def parse_javascript(source: bytes, language: str) -> Tree:
    if language != "javascript" and b"typeof import(" in source:
        # Only a type can start with a bar.
        source = _IMPORTED_TYPE_ARGUMENT.sub(rb"\1     |", source)
    tree = parse_with_workarounds(source, language)
    if language == "javascript" and tree.root_node.has_error and b"@flow" in source:
        # Flow's annotation syntax is mostly the same as TypeScript's.
        return min(tree, parse_source(source, "tsx"), key=count_broken_bytes)
    return tree
