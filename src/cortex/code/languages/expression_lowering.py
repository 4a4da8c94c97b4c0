"""Handlers for the expressions that JavaScript, Go, Ruby and PHP have in common."""

from collections.abc import Iterable
from contextlib import AbstractContextManager, nullcontext

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import Lowering

LOGICAL_OPERATORS = frozenset({"&&", "||", "??", "and", "or"})
_TITLE_LENGTH_MAX = 100
_DIGITS_MAX = 9
_VARIABLES = ("identifier", "variable_name")
_PLAIN_TEXT = ("_fragment", "_content", "escape_sequence")


class ExpressionLowering(Lowering):
    """Shared handlers, which each language assigns to the node types of its own grammar."""

    def read_unquoted(self, node: Node | None) -> str:
        return self.text(node).strip("\"'`")

    def lower_dotted_name(self, name: str, node: Node, *, is_type: bool = False) -> int:
        first, *members = name.split(".")
        value = self.builder.type_name(first, node) if is_type else self.builder.name(first, node)
        for member in members:
            value = self.builder.attribute(value, member, node)
        return value

    def lower_string(self, node: Node) -> int:
        if all(part.type.endswith(_PLAIN_TEXT) for part in node.named_children):
            return self.builder.constant("string", self.read_unquoted(node))
        self.lower_children(node)
        return self.builder.constant("string")

    def lower_number(self, node: Node) -> int:
        text = self.text(node)
        return self.builder.constant("number", int(text) if text.isdecimal() and len(text) <= _DIGITS_MAX else None)

    def lower_null(self, node: Node) -> int:
        return self.builder.constant("null")

    def lower_binary(self, node: Node) -> int:
        """Lower a binary expression. A logical operator yields one of its operands. Others yield a primitive."""
        operator = self.field_text(node, "operator")
        left = self.lower_field(node, "left")
        if operator not in LOGICAL_OPERATORS:
            right = self.lower_field(node, "right")
            if operator == "instanceof":
                self.widen_tested(node.children[0], left, right)
            return self.builder.constant("primitive")
        self.builder.count_branch()
        right = self.lower_alternatives([node.child_by_field_name("right")])
        return right if operator in ("&&", "and") else self.builder.union([left, right])

    def widen_tested(self, variable: Node, value: int, cls: int) -> None:
        """After `variable instanceof cls`, the variable may be used as an instance of the class."""
        if variable.type in _VARIABLES and self.builder.scope_index:
            self.builder.bind(self.text(variable), self.builder.union([value, self.builder.instance(cls)]), "block")

    def lower_conditional(self, node: Node) -> int:
        self.lower_field(node, "condition")
        return self.lower_alternatives(map(node.child_by_field_name, ("consequence", "alternative")))

    def lower_alternatives(self, nodes: Iterable[Node | None]) -> int:
        values = []
        for node in filter(None, nodes):
            with self.builder.block():
                values.append(self.lower(node))
        return self.builder.union(values) if values else OPAQUE

    def lower_return(self, node: Node) -> int:
        """Lower a `return`. When used as an expression, it contributes no value."""
        if node.named_child_count:
            self.builder.add_return(self.lower_last(node))
        return self.lower_null(node)

    def lower_guarded(self, node: Node, field: str) -> None:
        """Lower the branch `field` of an `if`, after its condition. There, `a instanceof B` narrows `a` to `B`."""
        condition = node.child_by_field_name("condition")
        with self.builder.block():
            for test in find_children(condition, "binary_expression"):
                variable = test.children[0]
                if variable.type in _VARIABLES and find_children(test, "instanceof"):
                    narrowed = self.builder.instance(self.lower_field(test, "right"))
                    self.builder.bind(self.text(variable), narrowed, "block")
            self.lower_field(node, field)

    def merge_bindings(self, name: str) -> AbstractContextManager[None]:
        """Return a context in which binding `name` keeps its earlier value too.

        This lets a type and a value, or a static and an instance method, share a name.
        """
        return self.builder.block() if name in self.builder.scope.bindings else nullcontext()

    def bind_merged(self, name: str, value: int) -> None:
        with self.merge_bindings(name):
            self.builder.bind(name, value)

    def name_test(self, function: str, title: Node | None) -> str:
        """Name a test block. `describe("Cart")` must not be named `Cart`, because that would shadow the class."""
        return f'{function}("{" ".join(self.read_unquoted(title).split())[:_TITLE_LENGTH_MAX]}")'


def find_children(node: Node | None, *types: str) -> list[Node]:
    return [] if node is None else [child for child in node.children if child.type in types]
