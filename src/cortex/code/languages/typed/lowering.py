"""Lowering code shared by the statically typed languages."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import ClassVar

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE, ConstantExpr
from cortex.code.form.lowering import Lowering, list_code_children
from cortex.code.form.scopes import ParameterKind, ScopeFlag, Visibility
from cortex.code.languages.comments import read_doc_comment
from cortex.code.languages.expression_lowering import ExpressionLowering
from cortex.code.languages.typed.builder import TypedBuilder
from cortex.code.languages.typed.nodes import first_child, get_field
from cortex.code.units import Unit

CONSTRUCTOR = "<init>"
# Every read of a variable checks its assignments, so only this many assignments are tracked.
ASSIGNMENTS_MAX = 40
_COMPARISONS = frozenset({"==", "!=", "<", ">", "<=", ">=", "===", "!==", "&&", "||"})
_FALLBACKS = frozenset({"??", "?:"})
_SHORT_CIRCUITS = _FALLBACKS | {"&&", "||"}


def lower_literal(type_name: str) -> Callable[[Lowering, Node], int]:
    """Make a handler for nodes whose value is always of one built-in type."""

    def lower(lowering: Lowering, node: Node) -> int:
        lowering.lower_children(node)
        return lowering.builder.constant(type_name)

    return lower


def extend_unit(unit: Unit, first: Node) -> None:
    """Extend a symbol to start at an attribute or template header that the grammar puts outside its node."""
    unit.line, unit.start_byte = first.start_point[0] + 1, first.start_byte


class TypedLowering(ExpressionLowering):
    """A lowering that evaluates a type node to an instance of that type."""

    # Maps each node type of a dotted name to the field names of its qualifier and its last part.
    qualified_names: ClassVar[dict[str, tuple[str, str]]] = {}
    # Node types of a name with type arguments. The first child is the name, and the last is the argument list.
    generic_names: ClassVar[frozenset[str]] = frozenset()
    # The method that each binary operator calls.
    operators: ClassVar[dict[str, str]] = {}
    # Modifiers that make a symbol part of the public interface.
    exporting_modifiers: ClassVar[frozenset[str]] = frozenset({"public", "protected"})
    # Node types that may appear between a declaration and its comment.
    comment_gaps: ClassVar[frozenset[str]] = frozenset()

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self.builder: TypedBuilder = TypedBuilder(source)
        self._alias_parameters: list[str] = []
        self._variable_types: dict[tuple[int, str], int] = {}

    def read_modifiers(self, node: Node) -> list[str]:
        return []

    def find_annotations(self, node: Node) -> list[Node]:
        return []

    def is_exported(self, node: Node, unit: Unit) -> bool:
        parent = self.builder.units[unit.parent or 0]
        modifiers = self.read_modifiers(node)
        if parent.kind in ("interface", "trait"):
            return parent.exported and "private" not in modifiers
        return not self.exporting_modifiers.isdisjoint(modifiers)

    def describe(self, unit: Unit, node: Node) -> None:
        annotations = self.find_annotations(node)
        unit.docstring = read_doc_comment(self.source, node, self.comment_gaps)
        unit.decorators = tuple(" ".join(self.text(annotation).lstrip("@").split()) for annotation in annotations)
        if "override" in self.read_modifiers(node):
            unit.decorators += ("override",)
        unit.exported = self.is_exported(node, unit)
        for annotation in annotations:
            self.lower(annotation)

    def get_visibility(self, node: Node) -> Visibility:
        return "scope"

    @property
    def function_kind(self) -> str:
        return "method" if self.builder.scope.kind in ("class", "extension") else "function"

    @contextmanager
    def define_function(
        self,
        kind: str,
        node: Node,
        name_node: Node | None,
        body: Node | None,
        flags: Sequence[ScopeFlag] = (),
        name: str = "",
    ) -> Iterator[None]:
        """Open a named function, and bind it afterwards."""
        name = name or self.text(name_node)
        if self.builder.scope.kind == "class" and "static" in self.read_modifiers(node):
            flags = [*flags, "static"]
        if not {"override", "@Override"}.isdisjoint(self.read_modifiers(node)):
            flags = [*flags, "override"]
        with self.builder.function(kind, name, node, name_node, body, flags) as function:
            self.describe(self.builder.unit, node)
            if self.builder.unit.signature.startswith("("):
                self.builder.unit.signature = name + self.builder.unit.signature
            yield
        self.builder.bind(CONSTRUCTOR if kind == "constructor" else name, function, self.get_visibility(node))

    @contextmanager
    def define_type(
        self, kind: str, node: Node, name_node: Node | None, body: Node | None, name: str = ""
    ) -> Iterator[int]:
        """Open a named type, and bind it afterwards."""
        name = name or self.text(name_node)
        flags: list[ScopeFlag] = ["partial"] if "partial" in self.read_modifiers(node) else []
        with self.builder.type_definition(kind, name, node, name_node, body, flags) as definition:
            self.describe(self.builder.unit, node)
            yield definition
        self.builder.bind(name, definition, self.get_visibility(node))

    def define_anonymous_class(self, base_name: str, bases: Sequence[int], body: Node) -> int:
        """Lower a class that is named after its base, such as `<Runnable>`, and return its instance."""
        with self.builder.type_definition("class", f"<{base_name}>", body, None, body) as definition:
            self.builder.unit.exported = False
            for base in bases:
                self.builder.add_base(base)
            self.lower_children(body)
        return self.builder.instance(definition)

    def declare(self, node: Node, name_node: Node | None, declared: int, value: int = OPAQUE, kind: str = "") -> None:
        """Declare a variable. Outside functions and blocks, it also becomes a symbol."""
        builder = self.builder
        name = self.text(name_node)
        if not name:
            return
        self._variable_types[builder.scope_index, name] = declared
        value = builder.declared(declared, value)
        if builder.scope.kind == "function" or builder.block_index:
            builder.bind(name, value, "block")
        else:
            kind = kind or ("field" if builder.scope.kind == "class" else "variable")
            self.describe(builder.variable(kind, name, value, node, name_node, self.get_visibility(node)), node)

    def declare_local(self, name_node: Node | None, value: int) -> None:
        if name_node is not None:
            self._variable_types[self.builder.scope_index, self.text(name_node)] = value
            self.builder.bind(self.text(name_node), value, "block")

    def declare_alias(
        self, node: Node, name_node: Node | None, aliased: Node | None, parameters: Iterable[str]
    ) -> None:
        self._alias_parameters = list(parameters)
        self.declare(node, name_node, OPAQUE, self.builder.type_of(self.lower_type(aliased)), "type")
        self._alias_parameters = []

    def declare_enum_constant(self, node: Node, name_node: Node | None, body: Node | None) -> None:
        """Declare a constant of the open enum. A constant with a body gets its own class."""
        value = self.builder.own_instance()
        if body is not None:
            value = self.define_anonymous_class(
                self.text(name_node), [self.builder.type_name(self.builder.scope.name, node)], body
            )
        self.declare(node, name_node, value, kind="constant")

    def declare_parameter(
        self,
        name_node: Node | None,
        type_node: Node | None,
        kind: ParameterKind = "positional",
        default: Node | None = None,
        declared: int | None = None,
        type_text: str = "",
    ) -> int:
        """Declare the next parameter. `declared` and `type_text` override `type_node`."""
        name = self.text(name_node)
        declared = self.lower_type(type_node) if declared is None else declared
        self._variable_types[self.builder.scope_index, name] = declared
        return self.builder.parameter(
            name,
            kind,
            declared=declared,
            default=self.lower(default) if default else None,
            type_text=type_text or self.text(type_node),
            default_text=self.text(default),
        )

    def declare_result(self, type_node: Node | None) -> None:
        if type_node is not None:
            self.builder.declare_result(self.lower_type(type_node), self.text(type_node))

    def declare_type_parameters(self, bounds: dict[str, list[Node]]) -> None:
        for name, types in bounds.items():
            self.builder.type_parameter(name, self.builder.join([self.lower_type(bound) for bound in types]))

    def assign_variable(self, name_node: Node, value: int) -> None:
        """Assign to a bare name, which keeps its declared type."""
        builder = self.builder
        name = self.text(name_node)
        index: int | None = builder.scope_index
        while index is not None and (index, name) not in self._variable_types:
            index = builder.scopes[index].parent
        owner = builder.find_enclosing_type()
        if owner is not None and index in (None, owner):
            # An undeclared name may be a field that is inherited, or declared in another file or on a later line.
            builder.store(builder.receiver(), name, value, name_node)
            if index is not None:
                return
        previous = self.lower_name(name_node)
        if index is None or builder.scopes[index].kind == "class":
            return
        scope = builder.scopes[index]
        declared = self._variable_types[index, name]
        bindings = scope.bindings[name]
        if len(bindings) > ASSIGNMENTS_MAX:
            builder.mark_escaped(value, name_node)
        elif not isinstance(builder.expressions[declared], ConstantExpr):
            builder.assign(name, builder.declared(declared, value) if declared else builder.join([previous, value]))
            if scope.kind != "function":
                bindings[-1].visibility = bindings[0].visibility

    def split_member(self, node: Node) -> tuple[Node | None, Node | None]:
        """Split `owner.name` into its owner and name. For any other node, the name is None."""
        return None, None

    def on_assignment_expression(self, node: Node) -> int:
        target = get_field(node, "left")
        value = self.lower_field(node, "right")
        owner, name = self.split_member(target) if target else (None, None)
        if name is not None:
            self.store_member(self.lower(owner), name, value)
        elif target is not None and target.type == "identifier":
            self.assign_variable(target, value)
        else:
            self.lower(target)
        return value

    def store_member(self, owner: int, name: Node, value: int) -> None:
        self.builder.store(owner, self.text(name), value, name)

    def lower_member(self, node: Node) -> int:
        owner, name = self.split_member(node)
        return self.lower_path(name, self.lower(owner))

    def lower_path(self, node: Node | None, owner: int | None = None) -> int:
        """Lower a name, as a member of `owner` if there is one. The name may be dotted and have type arguments."""
        if node is None:
            return OPAQUE
        if node.type in self.generic_names:
            return self.lower_path(first_child(node), owner)
        if fields := self.qualified_names.get(node.type):
            qualifier = get_field(node, fields[0])
            owner = self.lower_path(qualifier, owner) if qualifier else self.builder.shared_namespace()
            return self.lower_path(get_field(node, fields[1]), owner)
        name = self.text(node)
        if owner is not None:
            return self.builder.attribute(owner, name, node)
        if name in self._alias_parameters:
            return self.builder.alias_parameter(self._alias_parameters.index(name))
        return self.builder.name(name, node)

    def find_last_part(self, node: Node | None) -> Node | None:
        """Find the last part of a dotted name or member access, including its type arguments."""
        while node is not None and (fields := self.qualified_names.get(node.type)):
            node = get_field(node, fields[1])
        return node and (self.split_member(node)[1] or node)

    def read_simple_name(self, node: Node | None) -> str:
        node = self.find_last_part(node)
        if node is not None and node.type in self.generic_names:
            return self.read_simple_name(first_child(node))
        return self.text(node)

    def lower_type_arguments(self, node: Node | None) -> list[int]:
        node = self.find_last_part(node)
        if node is None or node.type not in self.generic_names:
            return []
        return [self.lower_type(child) for child in list_code_children(node.children[-1]) if child.type != "lifetime"]

    def lower_named_type(self, node: Node) -> int:
        return self.builder.instance(self.builder.mark_type(self.lower_path(node)), self.lower_type_arguments(node))

    def lower_type(self, node: Node | None) -> int:
        """Lower a node to an instance of a type. Unlike `lower`, it treats every name as a type name."""
        if node is not None and (
            node.type == "identifier" or node.type in self.qualified_names or node.type in self.generic_names
        ):
            return self.lower_named_type(node)
        return self.lower(node)

    def lower_type_field(self, node: Node) -> int:
        """Lower the node's `type` field. This handles pointers, references and nullable types."""
        return self.lower_type(get_field(node, "type"))

    def lower_builtin_type(self, node: Node) -> int:
        return OPAQUE if self.text(node) == "object" else self.builder.constant(self.text(node))

    def lower_cast(self, node: Node) -> int:
        return self.builder.declared(self.lower_type_field(node), self.lower_field(node, "value"))

    def lower_value_block(self, node: Node) -> int:
        with self.builder.block():
            return self.lower_last(node)

    def lower_body(self, body: Node | None) -> None:
        """Lower the open function's body. If the body is an expression, it is the return value."""
        if value := self.lower(body):
            self.builder.add_return(value)

    def lower_this(self, node: Node) -> int:
        return self.builder.receiver()

    def lower_super(self, node: Node) -> int:
        return self.builder.receiver("super")

    def on_type_identifier(self, node: Node) -> int:
        return self.lower_named_type(node)

    def on_identifier(self, node: Node) -> int:
        return self.lower_name(node)

    def call_binary_operator(self, name: str, left: int, right: int, node: Node) -> None:
        """Call the function that overloads an operator, if the tree has one for these operands."""
        self.builder.call_operator(left, name, [right], node)

    def on_binary_expression(self, node: Node) -> int:
        operator = self.field_text(node, "operator")
        left = self.lower_field(node, "left")
        right = self.lower_field(node, "right")
        if operator in _SHORT_CIRCUITS:
            self.builder.count_branch()
        if operator in _FALLBACKS:
            return self.builder.join([left, right])
        if operator in self.operators:
            self.call_binary_operator(self.operators[operator], left, right, node)
        if operator in _COMPARISONS:
            return self.builder.constant("bool")
        return right if operator == "+" and right == self.builder.constant("string") else left

    def on_tuple_expression(self, node: Node) -> int:
        return self.builder.sequence("tuple", self.lower_each(node))

    on_parenthesized_expression = Lowering.lower_last
    on_return_statement = on_return_expression = ExpressionLowering.lower_return
    on_tuple_type = on_tuple_expression
    on_for_statement = on_while_statement = on_do_statement = Lowering.lower_loop
    on_comment = on_line_comment = on_block_comment = on_break_statement = on_continue_statement = Lowering.skip
    on_string_literal = on_raw_string_literal = lower_literal("string")
    on_character_literal = on_char_literal = lower_literal("char")
    on_true = on_false = on_boolean_literal = lower_literal("bool")
    on_null = on_null_literal = lower_literal("null")
    on_integer_literal = lower_literal("int")
    on_float_literal = lower_literal("double")
