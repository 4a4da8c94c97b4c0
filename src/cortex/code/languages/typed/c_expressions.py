"""Lowers the expressions and types of C and C++."""

from collections.abc import Sequence
from typing import ClassVar

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import code_children
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.typed.c_declarators import read_declarator
from cortex.code.languages.typed.lowering import TypedLowering, lower_literal
from cortex.code.languages.typed.nodes import field_of, find_child, last_child

_FACTORIES = ("make_unique", "make_shared")


class CExpressionLowering(TypedLowering):
    """The part of `CLowering` that declares no named unit. A pointer is the value that it points to."""

    branches = frozenset(
        {"if_statement", "for_statement", "for_range_loop", "while_statement", "do_statement"}
        | {"catch_clause", "conditional_expression"}
    )
    qualified_names: ClassVar = {"qualified_identifier": ("scope", "name")}
    generic_names = frozenset({"template_type", "template_function", "template_method"})
    # Whether the language has constructors and overloaded operators.
    has_classes: ClassVar[bool] = False

    def split_member(self, node: Node) -> tuple[Node | None, Node | None]:
        return field_of(node, "argument"), field_of(node, "field")

    def apply_layers(self, base: int, layers: Sequence[Node]) -> int:
        """The type that the layers of a declarator make of `base`."""
        for layer in layers:
            if layer.type.endswith("function_declarator"):
                base = self.builder.function_type(self.lower_each(field_of(layer, "parameters")), base)
            elif base == self.builder.constant("char") and not layer.type.endswith("reference_declarator"):
                base = self.builder.constant("char*")
            elif base == self.builder.constant("void"):
                base = OPAQUE
            elif layer.type == "array_declarator" and self.builder.has_type_arguments(base):
                # Any other array is taken for its element, but subscripting a container would go one level too deep.
                base = self.builder.array_of(base)
            self.lower_field(layer, "size")
        return base

    def on_type_descriptor(self, node: Node) -> int:
        return self.apply_layers(self.lower_type_field(node), read_declarator(field_of(node, "declarator")).layers)

    def declare_parameters(self, function: Node | None) -> None:
        """Declare the parameters of a function declarator."""
        parameters = field_of(function, "parameters")
        for parameter in code_children(parameters):
            if self.text(parameter) in ("void", "..."):
                continue
            declarator, default = field_of(parameter, "declarator"), field_of(parameter, "default_value")
            name = parameter if parameter.type == "identifier" else read_declarator(declarator).name
            before, _, after = self.text(parameter).partition("=")[0].rpartition(self.text(name) or "=")
            self.declare_parameter(
                name,
                None,
                "rest" if parameter.type.startswith("variadic") else "positional",
                default,
                self.on_type_descriptor(parameter),
                (before + after).strip(),
            )
        if rest := find_child(parameters, "...", "variadic_parameter"):
            self.declare_parameter(rest, None, "rest")

    def on_lambda_expression(self, node: Node) -> int:
        for capture in find_children(field_of(node, "captures"), "lambda_capture_initializer"):
            self.declare_local(field_of(capture, "left"), self.lower_field(capture, "right"))
        with self.builder.function("lambda", "", node, None, field_of(node, "body")) as function:
            self.declare_parameters(field_of(node, "declarator"))
            self.lower_field(node, "body")
        return function

    def on_call_expression(self, node: Node) -> int:
        function = field_of(node, "function")
        if (
            function
            and function.type == "parenthesized_expression"
            and (pointer := find_child(function, "pointer_expression"))
        ):
            function = field_of(pointer, "argument")
        name, types = self.simple_name(function), self.lower_type_arguments(function)
        arguments = self.lower_each(field_of(node, "arguments"))
        if types and name.endswith("_cast"):
            return types[0]
        if types and name in _FACTORIES:
            return self.builder.collection("pointer", self.construct(types[0], arguments, node))
        return self.builder.invoke(self.lower(function), arguments, self.find_last_part(function) or node, types)

    def construct(self, instance: int, arguments: Sequence[int], node: Node) -> int:
        """Call the constructor of a type, if it is a class of the project."""
        if not self.has_classes or not instance:
            return instance
        self.builder.invoke(self.builder.class_of(instance), arguments, node, kind="operator")
        return instance

    def on_new_expression(self, node: Node) -> int:
        self.lower_field(node, "placement")
        self.lower_field(node, "declarator")
        return self.construct(self.lower_type_field(node), self.lower_each(field_of(node, "arguments")), node)

    def on_compound_literal_expression(self, node: Node) -> int:
        declared, type_node = self.lower_type_field(node), field_of(node, "type")
        items = self.initialize(field_of(node, "value"), declared, field_of(type_node, "type") or type_node)
        return self.construct(declared, items, node)

    def initialize(self, braces: Node | None, owner: int, type_node: Node | None) -> list[int]:
        """Store the items of an initializer list in the fields of `owner`, and return them.

        The struct may be declared in another file, so a name without a designator is stored as `position_field`.
        """
        items, type_name = [], self.simple_name(field_of(type_node, "name") or type_node)
        for position, item in enumerate(code_children(braces)):
            field = last_child(find_child(item, "field_designator"))
            value = last_child(item) if item.type == "initializer_pair" else item
            if value is not None and value.type == "initializer_list":
                self.initialize(value, self.lower_path(field, owner) if field else owner, None if field else type_node)
                items.append(OPAQUE)
                continue
            items.append(self.lower(value))
            if field or (
                type_name and item.type in ("identifier", "pointer_expression") and not self.text(item).isupper()
            ):
                self.builder.store(owner, self.text(field) or position_field(type_name, position), items[-1], item)
        return items

    def on_field_expression(self, node: Node) -> int:
        owner, name = self.lower_field(node, "argument"), field_of(node, "field")
        if name is not None and name.type == "qualified_identifier":
            return self.lower_path(name)
        if name is not None and name.type == "dependent_name":
            name = last_child(name)
        return self.lower_path(name, self._dereference(owner, node) if find_child(node, "->") else owner)

    def on_pointer_expression(self, node: Node) -> int:
        value = self.lower_field(node, "argument")
        return self._dereference(value, node) if find_child(node, "*") else value

    def _dereference(self, pointer: int, node: Node) -> int:
        return self.builder.attribute(pointer, "->", node) if self.has_classes else pointer

    def on_subscript_expression(self, node: Node) -> int:
        owner, *keys = self.lower_each(node)
        if not self.has_classes:
            return owner
        return self.builder.declared(self.builder.read_item(owner, "operator[]", keys, node), owner)

    def on_for_range_loop(self, node: Node) -> None:
        element = self.builder.element(self.lower_field(node, "right"))
        with self.builder.block(loop=True):
            self.declare_bindings(
                read_declarator(field_of(node, "declarator")).name, self.lower_type_field(node) or element
            )
            self.lower_field(node, "body")

    def declare_bindings(self, name: Node | None, value: int) -> None:
        """Declare a local variable, or those of `auto [a, b]`."""
        parts = code_children(name)
        for position, part in enumerate(parts):
            self.declare_local(part, self.builder.element(value, position))
        if not parts:
            self.declare_local(name, value)

    def on_catch_clause(self, node: Node) -> None:
        with self.builder.block():
            for parameter in code_children(field_of(node, "parameters")):
                self.declare_local(read_declarator(field_of(parameter, "declarator")).name, self.lower(parameter))
            self.lower_field(node, "body")

    def on_case_statement(self, node: Node) -> None:
        if field_of(node, "value"):
            self.builder.count_branch()
        self.lower_block(node)

    def on_number_literal(self, node: Node) -> int:
        return self.builder.constant("double" if "." in self.text(node) else "int")

    def on_sized_type_specifier(self, node: Node) -> int:
        return self.builder.constant("long" if "long" in self.text(node) else "int")

    on_parameter_declaration = on_type_descriptor
    on_qualified_identifier = on_template_function = TypedLowering.lower_path
    on_template_type = TypedLowering.lower_named_type
    on_primitive_type = TypedLowering.lower_builtin_type
    on_compound_statement = on_if_statement = on_else_clause = TypedLowering.lower_block
    on_update_expression = on_comma_expression = on_subscript_argument_list = TypedLowering.lower_last
    on_cast_expression = TypedLowering.lower_cast
    on_conditional_expression = TypedLowering.lower_conditional
    on_this = TypedLowering.lower_this
    on_string_literal = on_concatenated_string = lower_literal("char*")
    on_sizeof_expression = lower_literal("int")


def position_field(type_name: str, position: int) -> str:
    """A second name for the field of a struct at a position."""
    return f"{type_name}#{position}"
