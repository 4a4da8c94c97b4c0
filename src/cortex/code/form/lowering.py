"""The syntax tree walk that all languages use to lower a file to the intermediate representation."""

from collections import deque
from collections.abc import Callable
from typing import Any, ClassVar

from tree_sitter import Node

from cortex.code.form.builder import FormBuilder
from cortex.code.form.expressions import OPAQUE
from cortex.code.form.scopes import END_OF_FILE
from cortex.code.units import ParsedFile

NESTING_MAX = 100
ERROR_LINES_MAX = 20


class Lowering:
    """Base class for lowering one file to the intermediate representation.

    Each language defines a method `on_<node type>` for every node type that it supports. The method returns the node's
    value, or None for a statement. For other node types, only the children are lowered.
    """

    # Node types that add one to a symbol's complexity.
    branches: ClassVar[frozenset[str]] = frozenset()
    _handlers: ClassVar[dict[str, Callable[[Any, Node], int | None]]] = {}

    def __init_subclass__(cls) -> None:
        cls._handlers = {name.removeprefix("on_"): getattr(cls, name) for name in dir(cls) if name.startswith("on_")}

    def __init__(self, source: bytes) -> None:
        self.source = source
        self.builder = FormBuilder(source)
        # These are read for every node, and instance attributes are faster to look up than class attributes.
        self._handlers_by_type, self._branch_types = self._handlers, self.branches
        self._depth = 0
        self._postponed: deque[tuple[Node, int, int]] = deque()
        self._skipped_lines: list[int] = []

    def run(self, root: Node) -> ParsedFile:
        self.lower(root)
        while self._postponed:
            node, scope, block = self._postponed.popleft()
            self.builder.move_to(scope, block)
            self.builder.scope.end = END_OF_FILE
            self.lower(node)
        return self.builder.finish(sorted({*find_error_lines(root), *self._skipped_lines})[:ERROR_LINES_MAX])

    def lower(self, node: Node | None) -> int:
        """Lower a node and return its value. If it is nested too deeply, it is lowered last and its value is lost."""
        if node is None:
            return OPAQUE
        if self._depth >= NESTING_MAX:
            self._postponed.append((node, self.builder.scope_index, self.builder.block_index))
            return OPAQUE
        node_type = node.type
        if node_type in self._branch_types:
            self.builder.count_branch()
        self._depth += 1
        try:
            handler = self._handlers_by_type.get(node_type)
            if handler is not None:
                return handler(self, node) or OPAQUE
            for child in node.named_children:
                self.lower(child)
        except RecursionError:
            # Handlers for patterns and types recurse without this depth check. Report the line as a syntax error.
            self._skipped_lines.append(node.start_point[0] + 1)
        finally:
            self._depth -= 1
        return OPAQUE

    def lower_field(self, node: Node, field: str) -> int:
        return self.lower(node.child_by_field_name(field))

    def lower_children(self, node: Node | None) -> None:
        if node is not None:
            for child in node.named_children:
                self.lower(child)

    def lower_each(self, node: Node | None) -> list[int]:
        return [self.lower(child) for child in list_code_children(node)]

    def lower_last(self, node: Node) -> int:
        """Lower the children and return the last one's value. This handles parentheses, `await` and similar nodes."""
        value = OPAQUE
        for child in list_code_children(node):
            value = self.lower(child)
        return value

    def lower_name(self, node: Node) -> int:
        return self.builder.name(self.source[node.start_byte : node.end_byte].decode("utf-8", "replace"), node)

    def lower_block(self, node: Node | None) -> None:
        """Lower statements that may be skipped."""
        with self.builder.block():
            self.lower_children(node)

    def lower_loop(self, node: Node | None) -> None:
        """Lower statements that may be repeated."""
        with self.builder.block(loop=True):
            self.lower_children(node)

    def skip(self, node: Node) -> None:
        """Ignore a node that does not affect the intermediate representation."""

    def text(self, node: Node | None) -> str:
        return "" if node is None else self.source[node.start_byte : node.end_byte].decode("utf-8", "replace")

    def field_text(self, node: Node, field: str) -> str:
        return self.text(node.child_by_field_name(field))


def list_code_children(node: Node | None) -> list[Node]:
    return [] if node is None else [child for child in node.named_children if not child.is_extra or child.is_error]


def find_error_lines(root: Node) -> list[int]:
    lines: set[int] = set()
    pending = [root] if root.has_error else []
    while pending and len(lines) < ERROR_LINES_MAX:
        node = pending.pop()
        broken = [child for child in node.children if child.has_error]
        if not broken:
            lines.add(node.start_point[0] + 1)
        pending += reversed(broken)
    return sorted(lines)
