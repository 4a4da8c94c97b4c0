"""Parses valid code that the JavaScript and TypeScript grammars reject. Every offset stays the same."""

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
    """Where a file has errors, try a second reading, and take the one that has fewer."""
    tree = parse_source(source, language)
    if not tree.root_node.has_error:
        return tree
    if language == "javascript":
        # Flow's annotations are mostly TypeScript's.
        return min(tree, parse_source(source, "tsx"), key=count_broken_bytes) if b"@flow" in source else tree
    mended = _NEWER_KEYWORD.sub(lambda keyword: b" " * len(keyword[0]), source)
    if language == "typescript":
        mended = _CALL_SIGNATURE.sub(rb"\1;", mended)
    return tree if mended == source else min(tree, parse_source(mended, language), key=count_broken_bytes)
