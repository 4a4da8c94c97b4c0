"""Lowers Go's type declarations to units, and each use of a type to a value of that type."""

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import Lowering, code_children
from cortex.code.form.scopes import ScopeFlag
from cortex.code.languages.comments import read_doc_comment
from cortex.code.languages.expression_lowering import ExpressionLowering, find_children
from cortex.code.units import Unit

_TYPE_KINDS = {"struct_type": "struct", "interface_type": "interface"}


class GoTypeLowering(ExpressionLowering):
    """The handlers for types."""

    on_pointer_type = on_parenthesized_type = on_negated_type = on_type_elem = on_type_constraint = Lowering.lower_last

    def on_type_identifier(self, node: Node) -> int:
        return self.builder.instance(self.lower_type_name(node))

    on_qualified_type = on_type_identifier

    def on_generic_type(self, node: Node) -> int:
        name, arguments = self.text(node.children[0]), self.lower_each(node.children[-1])
        if name in ("iter.Seq", "iter.Seq2") and arguments:  # `range` reads them like a map
            return self.builder.collection("map", arguments[-1], arguments[0])
        return self.builder.instance(self.lower_type_name(node), arguments)

    def on_slice_type(self, node: Node) -> int:
        return self.builder.collection("slice", self.lower_last(node))

    on_array_type = on_implicit_length_array_type = on_channel_type = on_slice_type

    def on_map_type(self, node: Node) -> int:
        return self.builder.collection("map", self.lower_field(node, "value"), self.lower_field(node, "key"))

    def on_function_type(self, node: Node) -> int:
        self.lower_field(node, "parameters")
        return self.builder.function_type([], self.lower_field(node, "result"))

    def on_parameter_list(self, node: Node) -> int:
        """The results of a function."""
        results = [self.lower_field(declaration, "type") for _, declaration in self.list_parameters(node)]
        return results[0] if len(results) == 1 else self.builder.sequence("tuple", results)

    def on_struct_type(self, node: Node) -> int:
        """A struct without a name."""
        fields = [
            (self.builder.constant("string", name), self.lower_field(declaration, "type"))
            for name, declaration in self.list_parameters(node.children[-1])
        ]
        return self.builder.mapping("struct", fields)

    def on_interface_type(self, node: Node) -> None:
        """An interface without a name may be of any type."""
        for member in code_children(node):
            self.lower_children(member)

    def on_type_parameter_list(self, node: Node) -> None:
        for name, declaration in self.list_parameters(node):
            self.builder.type_parameter(name, self.lower_field(declaration, "type"))

    def on_type_spec(self, node: Node) -> None:
        name, definition = node.children[0], node.children[-1]
        kind = _TYPE_KINDS.get(definition.type, "type")
        flags: list[ScopeFlag] = ["structural"] if kind == "interface" else []
        statement, body = find_declaration(node), None if kind == "type" else definition.child(1)
        with self.builder.type_definition(kind, self.text(name), statement, name, body, flags) as value:
            self.describe(self.builder.unit, statement)
            self.lower_field(node, "type_parameters")
            if kind == "struct":
                self.lower_children(body)
            else:
                for member in code_children(definition) if kind == "interface" else [definition]:
                    if base := self.lower(member):
                        self.builder.add_base(base)
        self.builder.bind(self.text(name), value)

    def on_type_alias(self, node: Node) -> None:
        self.declare_unit("type", node.children[0], self.builder.type_of(self.lower_field(node, "type")), node)

    def on_field_declaration(self, node: Node) -> None:
        value = self.lower_field(node, "type")
        names = find_children(node, "field_identifier")
        for name in names:
            self.declare_unit("field", name, value, node)
        if not names:
            self.builder.add_base(value)
            self.builder.bind(self.field_text(node, "type").partition("[")[0].rpartition(".")[2], value)

    def lower_type_name(self, node: Node) -> int:
        """The type itself that a plain, qualified or generic name stands for."""
        if node.type == "generic_type":
            node = node.children[0]
        if node.type not in ("type_identifier", "qualified_type"):
            return OPAQUE
        return self.lower_dotted_name(self.text(node), node, is_type=True)

    def list_parameters(self, node: Node | None) -> list[tuple[str, Node]]:
        """Each name in a list such as `a, b int`, with its declaration. One without a name is `_`."""
        return [
            (name, declaration)
            for declaration in code_children(node)
            for name in [self.text(one) for one in declaration.children_by_field_name("name") if one.is_named] or ["_"]
        ]

    def declare_unit(self, kind: str, name: Node, value: int, node: Node) -> None:
        statement = find_declaration(node)
        self.describe(self.builder.variable(kind, self.text(name), value, statement, name), statement)

    def describe(self, unit: Unit, node: Node) -> None:
        unit.docstring = read_doc_comment(self.source, node)
        unit.exported = unit.name[:1].isupper()


def find_declaration(node: Node) -> Node:
    """A specification with its keyword `type`, `var` or `const`, unless it stands in a group."""
    parent = node.parent
    return parent if parent is not None and parent.type.endswith("_declaration") and parent.child_count == 2 else node
