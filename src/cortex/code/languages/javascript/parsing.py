"""Workarounds for valid code that the JavaScript and TypeScript grammars reject. They preserve all offsets."""

import re

from tree_sitter import Tree

from cortex.code.syntax.parsing import count_broken_bytes, parse_source

# A generic call signature on a line of its own, after a member without a semicolon.
_CALL_SIGNATURE = re.compile(
    rb"(?m)^(?![ \t]*(?://|/?\*))(.*[\w>\])'\"}]\n(?:[ \t]*+(?://.*|/?\*.*)?\n|(?!))*+[ \t]*)[ \t](?=<)"
)
# The `type` of `export type *`, and the variance of a type parameter.
_NEWER_KEYWORD = re.compile(
    rb"(?<=export )type(?= \*)|(?:(?<=<)|(?<=, )|(?<=  ))(?:in out|in|out)(?= [A-Z]\w*(?:[,>]| extends| =))"
)


def parse_javascript(source: bytes, language: str) -> Tree:
    """Parse a file. If it has errors, retry with workarounds and return the tree with fewer errors."""
    tree = parse_source(source, language)
    if not tree.root_node.has_error:
        return tree
    if language == "javascript":
        # Flow's annotation syntax is mostly the same as TypeScript's.
        return min(tree, parse_source(source, "tsx"), key=count_broken_bytes) if b"@flow" in source else tree
    patched = _NEWER_KEYWORD.sub(lambda keyword: b" " * len(keyword[0]), source)
    if language == "typescript":
        patched = _CALL_SIGNATURE.sub(rb"\1;", patched)
    return tree if patched == source else min(tree, parse_source(patched, language), key=count_broken_bytes)
