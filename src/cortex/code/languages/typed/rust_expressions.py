"""Lowers the expressions, patterns and types of Rust."""

from typing import ClassVar

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import code_children
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.typed.lowering import TypedLowering
from cortex.code.languages.typed.nodes import field_of, find_child, first_child, last_child
from cortex.code.languages.typed.reparsing import FragmentParser

_WRAPPING_VARIANTS = {"Some": "Option", "Ok": "Result"}
# Their arguments look like code, but do not run where they stand.
_QUOTING_MACROS = frozenset({"quote", "quote_spanned", "parse_quote", "stringify", "cfg"})


class RustExpressionLowering(TypedLowering):
    """The part of `RustLowering` that declares no item. References are the values that they point to."""

    branches = frozenset({"if_expression", "for_expression", "while_expression", "loop_expression"})
    qualified_names: ClassVar = {"scoped_identifier": ("path", "name"), "scoped_type_identifier": ("path", "name")}
    generic_names = frozenset({"generic_type", "generic_function", "generic_type_with_turbofish"})
    operators: ClassVar = {"+": "add", "-": "sub", "*": "mul", "/": "div"}

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self._fragments = FragmentParser(source, "rust")

    def split_member(self, node: Node) -> tuple[Node | None, Node | None]:
        return (field_of(node, "value"), field_of(node, "field")) if node.type == "field_expression" else (None, None)

    def on_field_expression(self, node: Node) -> int:
        owner, name = self.lower_field(node, "value"), self.field_text(node, "field")
        member = self.lower_path(field_of(node, "field"), owner)
        return self.builder.declared(member, self.builder.element(owner, int(name[:3]))) if name.isdecimal() else member

    def on_call_expression(self, node: Node) -> int:
        function, arguments = field_of(node, "function"), field_of(node, "arguments")
        if function and function.type == "identifier" and (wrapper := _WRAPPING_VARIANTS.get(self.text(function))):
            return self.builder.collection(wrapper, self.builder.join(self.lower_each(arguments)))
        types = self.lower_type_arguments(function)
        if function and function.type == "generic_function":
            function = first_child(function)
        callee = self.lower(function)
        return self.builder.invoke(callee, self.lower_each(arguments), self.find_last_part(function) or node, types)

    def on_macro_invocation(self, node: Node) -> int:
        name = self.simple_name(field_of(node, "macro"))
        qualifier = field_of(field_of(node, "macro"), "path")
        macro = (
            self.builder.attribute(self.lower_path(qualifier), name + "!", node)
            if qualifier
            else self.builder.name(name + "!", node)
        )
        self.builder.invoke(macro, [], node)
        value = OPAQUE if name in _QUOTING_MACROS else self.lower_tokens(find_child(node, "token_tree"))
        if name == "format":
            return self.builder.constant("string")
        return value if name == "vec" else OPAQUE

    def lower_tokens(self, tokens: Node | None) -> int:
        """Read the tokens of a macro as code: with their brackets, most are a tuple, an array or a block."""
        fragment = (
            self._fragments.parse(tokens)
            if tokens and find_child(tokens, "identifier", "token_tree", "token_repetition")
            else None
        )
        # Items in a macro belong to the scope around it, so no block is opened for its braces.
        while fragment and fragment.type in ("source_file", "expression_statement", "block"):
            parts = [part for part in code_children(fragment) if part.type != "empty_statement"]
            if len(parts) != 1:
                return self.lower_last(fragment)
            fragment = parts[0]
        return self.lower(fragment)

    def on_closure_expression(self, node: Node) -> int:
        body = field_of(node, "body")
        with self.builder.function("lambda", "", node, None, body) as function:
            for parameter in _list_patterns(field_of(node, "parameters")):
                self.declare_pattern_parameter(parameter)
            self.declare_result(field_of(node, "return_type"))
            self.lower_body(body)
        return function

    def declare_pattern_parameter(self, node: Node) -> None:
        """Declare a parameter, and the variables into which it is taken apart."""
        is_typed = node.type == "parameter"
        pattern = field_of(node, "pattern") if is_typed else node
        value = self.declare_parameter(pattern, field_of(node, "type") if is_typed else None)
        if pattern and pattern.type != "identifier":
            self._declare_pattern(pattern, value)

    def on_let_declaration(self, node: Node) -> None:
        value, declared = self.lower_field(node, "value"), self.lower_type_field(node)
        self.lower_field(node, "alternative")
        if "_>" not in self.field_text(node, "type"):
            value = self.builder.declared(declared, value)
        pattern, before = field_of(node, "pattern"), node.prev_sibling
        if pattern and before and before.type == "attribute_item" and self.text(pattern) in self.builder.scope.bindings:
            # Under `#[cfg]`, this is an alternative to the earlier declaration.
            value = self.builder.join([self.lower_name(pattern), value])
        self._declare_pattern(pattern, value)

    def _declare_pattern(self, node: Node | None, value: int) -> None:
        if node is None:
            return
        match node.type:
            case "identifier" | "shorthand_field_identifier" if not self.text(node)[:1].isupper():
                self.declare_local(node, value)
            case "tuple_pattern":
                for position, part in enumerate(_list_patterns(node)):
                    self._declare_pattern(part, self.builder.element(value, position))

            case "tuple_struct_pattern" | "struct_pattern":
                self._declare_fields(node, value)
            case (
                "ref_pattern"
                | "mut_pattern"
                | "reference_pattern"
                | "or_pattern"
                | "captured_pattern"
                | "slice_pattern"
            ):
                for part in code_children(node):
                    self._declare_pattern(part, self.builder.element(value) if node.type == "slice_pattern" else value)
            case _:
                self.lower(node)

    def _declare_fields(self, pattern: Node, value: int) -> None:
        """An enum binds the fields of its variants under names such as `Circle.radius`."""
        path, parts = field_of(pattern, "type"), _list_patterns(pattern)[1:]
        if self.text(path) in _WRAPPING_VARIANTS and parts:
            self._declare_pattern(parts[0], self.builder.element(value))
            return
        named, qualifier = self.lower_path(path), field_of(path, "path")
        names_enum = self.simple_name(qualifier)[:1].isupper()
        enum = self.builder.instance(self.lower_path(qualifier)) if names_enum else value
        for position, part in enumerate(parts):
            name = field_of(part, "name") if part.type == "field_pattern" else None
            key, field = self.text(name) or str(position), OPAQUE
            if self.text(path) != "Err":
                # A bare name is that of a struct, or of an imported variant.
                of_struct = OPAQUE if names_enum else self.builder.attribute(self.builder.instance(named), key, part)
                field = self.builder.declared(
                    of_struct, self.builder.attribute(enum, f"{self.simple_name(path)}.{key}", part)
                )
            self._declare_pattern(field_of(part, "pattern") or name or part, field)

    def on_if_expression(self, node: Node) -> int:
        with self.builder.block():
            self.lower_field(node, "condition")
            value = self.lower_field(node, "consequence")
        return self.builder.join([value, self.lower_field(node, "alternative")])

    def on_match_expression(self, node: Node) -> int:
        subject, values = self.lower_field(node, "value"), list[int]()
        for arm in find_children(field_of(node, "body"), "match_arm"):
            if values:
                self.builder.count_branch()
            with self.builder.block():
                pattern = field_of(arm, "pattern")
                self._declare_pattern(next(iter(_list_patterns(pattern)), None), subject)
                self.lower(field_of(pattern, "condition"))
                values.append(self.lower_field(arm, "value"))
        return self.builder.join(values)

    def on_for_expression(self, node: Node) -> None:
        element = self.builder.element(self.lower_field(node, "value"))
        with self.builder.block(loop=True):
            self._declare_pattern(field_of(node, "pattern"), element)
            self.lower_field(node, "body")

    def on_struct_expression(self, node: Node) -> int:
        value = self.builder.invoke(self.lower_path(field_of(node, "name")), [], node)
        for field in code_children(field_of(node, "body")):
            stored = self.lower(last_child(field))
            if field.type != "base_field_initializer":
                self.builder.store(value, self.text(field_of(field, "field") or last_child(field)), stored, field)
        return value

    def on_try_expression(self, node: Node) -> int:
        return self.builder.element(self.lower_last(node))

    def on_index_expression(self, node: Node) -> int:
        owner, *keys = self.lower_each(node)
        return owner if find_child(node, "range_expression") else self.builder.read_item(owner, "index", keys, node)

    def on_array_expression(self, node: Node) -> int:
        return self.builder.array_of(self.builder.join(self.lower_each(node)[:1]))

    def on_expression_statement(self, node: Node) -> int:
        value = self.lower_last(node)
        return OPAQUE if find_child(node, ";") else value

    def on_tuple_type(self, node: Node) -> int:
        return self.on_tuple_expression(node) if find_child(node, ",") else self.lower_last(node)

    def on_bounded_type(self, node: Node) -> int:
        return self.builder.join(self.lower_each(node))

    def on_function_type(self, node: Node) -> int:
        return self.builder.function_type(
            self.lower_each(field_of(node, "parameters")), self.lower_field(node, "return_type")
        )

    def on_scoped_identifier(self, node: Node) -> int:
        qualifier = field_of(node, "path")
        return (
            self.lower_path(field_of(node, "name"), self.lower_path(qualifier)) if qualifier else self.lower_path(node)
        )

    on_let_condition = on_let_declaration
    on_array_type = on_array_expression
    on_trait_bounds = on_bounded_type
    on_generic_function = on_scoped_identifier
    on_self = TypedLowering.lower_name
    on_block = TypedLowering.lower_value_block
    on_while_expression = on_loop_expression = TypedLowering.lower_loop
    on_reference_expression = on_unary_expression = on_await_expression = on_else_clause = TypedLowering.lower_last
    on_unsafe_block = on_async_block = on_dynamic_type = on_abstract_type = TypedLowering.lower_last
    on_generic_type = on_scoped_type_identifier = TypedLowering.lower_named_type
    on_reference_type = on_pointer_type = on_type_binding = on_higher_ranked_trait_bound = (
        TypedLowering.lower_type_field
    )
    on_primitive_type = TypedLowering.lower_builtin_type
    on_type_cast_expression = TypedLowering.lower_cast
    on_lifetime = on_label = on_attribute_item = on_inner_attribute_item = TypedLowering.skip


def _list_patterns(node: Node | None) -> list[Node]:
    """The named children and each `_`, which is not named but takes a position."""
    children = node.children if node else []
    return [child for child in children if (child.is_named and not child.is_extra) or child.type == "_"]
