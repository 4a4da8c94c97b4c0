"""Error recovery: finding the statements that break a file, so that the rest can be parsed without them.

tree-sitter recovers well from a wrong token, but an unclosed brace or string swallows the declarations after it.
Indentation still shows where statements end, so the broken one is found by blanking statements and bisecting.
"""

import re
from bisect import bisect_left
from collections.abc import Callable
from typing import NamedTuple

from tree_sitter import Tree

BROKEN_STATEMENTS_MAX = 3
PARSED_BYTES_MAX = 2 * 1024 * 1024
_PARSES_MIN = 12
_PARSES_MAX = 80
_CONTINUATION = re.compile(rb"[{})\]>]|(?:end|else|elsif|elif|rescue|ensure|when|catch|except|finally|where)\b")
_LONG_TOKEN = re.compile(rb'""".*?"""|"[^"\n]*"|(?://|#)[^\n]*|`[^`]*`|(?<!\S)/\*.*?(?:\*/|\Z)', re.DOTALL)


class RecoveredTree(NamedTuple):
    """An error-free tree with the original offsets, and the first line of each omitted statement."""

    tree: Tree
    error_lines: list[int]


def has_broken_nesting(tree: Tree) -> bool:
    """Check whether a syntax error may affect more than its own line."""
    pending = [tree.root_node] if tree.root_node.has_error else []
    while pending:
        node = pending.pop()
        if node.is_error and node.start_point[0] < node.end_point[0]:
            return True
        for child in node.children:
            if child.type in ("{", "}", "end") and (child.is_missing or node.is_error):
                return True
            if child.has_error:
                pending.append(child)
    return False


def recover_tree(source: bytes, parse: Callable[[bytes], Tree]) -> RecoveredTree | None:
    """Parse a file without its broken statements. Return None if they are not found within the limits."""
    parses = min(_PARSES_MAX, PARSED_BYTES_MAX // max(1, len(source)))
    if parses < _PARSES_MIN:
        return None
    search = _Bisection(source, parse, parses)
    blanked: set[int] = set()
    error_lines = []
    for _ in range(BROKEN_STATEMENTS_MAX):
        statement = search.find_broken_statement(blanked)
        if not statement or search.parses_left < 0:
            break
        blanked.update(statement)
        error_lines.append(statement[0] + 1)
        tree = search.parse_without(blanked)
        if not tree.root_node.has_error:
            return RecoveredTree(tree, error_lines)
    return None


class _Bisection:
    """A binary search for broken statements. Each statement is a list of row numbers."""

    def __init__(self, source: bytes, parse: Callable[[bytes], Tree], parses: int) -> None:
        self.parses_left = parses
        self._parse = parse
        self._lines = source.split(b"\n")
        # The lines inside a string or comment continue their statement, however they are indented.
        masked = _LONG_TOKEN.sub(lambda token: token[0].replace(b"\n", b"\n\0"), source).split(b"\n")
        self._depths = [len(source) if line[:1] == b"\0" else len(line) - len(line.lstrip()) for line in masked]

    def parse_without(self, rows: set[int]) -> Tree:
        return self._parse(
            b"\n".join(b" " * len(line) if row in rows else line for row, line in enumerate(self._lines))
        )

    def find_broken_statement(self, blanked: set[int]) -> list[int]:
        """Find the first broken statement, narrowed to the most deeply nested one."""
        rows = [row for row, line in enumerate(self._lines) if line.strip() and row not in blanked]
        while rows:
            statement = self._find_first_broken(rows, blanked)
            blanked = blanked.union(row for row in rows if row > statement[-1])
            rows = [row for row in statement if self._depths[row] > self._depths[statement[0]]]
            if not rows or self._has_error(blanked.union(rows)):
                return statement
        return []

    def _find_first_broken(self, rows: list[int], blanked: set[int]) -> list[int]:
        def has_error_up_to(statement: list[int]) -> bool:
            return self._has_error(blanked.union(row for row in rows if row > statement[-1]))

        statements = self._split_statements(rows)
        return statements[bisect_left(statements, x=True, hi=len(statements) - 1, key=has_error_up_to)]

    def _has_error(self, blanked: set[int]) -> bool:
        self.parses_left -= 1
        return self.parses_left < 0 or self.parse_without(blanked).root_node.has_error

    def _split_statements(self, rows: list[int]) -> list[list[int]]:
        statements: list[list[int]] = []
        follows_decorator = False
        for row in rows:
            text = self._lines[row].lstrip()
            if statements and (self._depths[row] > self._depths[statements[-1][0]] or _CONTINUATION.match(text)):
                statements[-1].append(row)
                continue
            if not follows_decorator:
                statements.append([])
            statements[-1].append(row)
            follows_decorator = text.startswith((b"@", b"#[", b"["))
        return statements
