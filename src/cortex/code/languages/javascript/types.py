"""Lowers TypeScript's types, and those of JSDoc, each to a value of that type."""

from collections.abc import Sequence

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import Lowering, code_children
from cortex.code.languages.doc_types import lower_doc_type
from cortex.code.languages.expression_lowering import ExpressionLowering, find_children

SEQUENCE_TYPES = frozenset(
    {"Array", "ReadonlyArray", "Set", "ReadonlySet", "Iterable", "IterableIterator", "AsyncIterable", "Generator",
     "AsyncGenerator"}
)  # fmt: skip
MAPPING_TYPES = frozenset({"Map", "ReadonlyMap", "WeakMap", "Record"})
# These have the members of their first argument. A promise stands for its value, as `await` does.
_WRAPPER_TYPES = frozenset(
    {"Promise", "PromiseLike", "Awaited", "Readonly", "Partial", "Required", "NonNullable", "Pick", "Omit", "Exclude"}
)
_PRIMITIVE_TYPES = frozenset({"string", "number", "boolean", "symbol", "bigint"})
_EMPTY_TYPES = frozenset({"void", "never", "null", "undefined"})


class JavaScriptTypeLowering(ExpressionLowering):
    """The handlers for types."""

    on_type_annotation = on_parenthesized_type = on_readonly_type = on_optional_type = Lowering.lower_last
    on_constraint = on_literal_type = Lowering.lower_last

    def on_type_query(self, node: Node) -> int:
        return self.builder.call(self.lower_last(node), [], node, kind="type_of")

    def on_type_identifier(self, node: Node) -> int:
        return self._lower_named_type(self.text(node), node)

    on_nested_type_identifier = on_type_identifier

    def on_predefined_type(self, node: Node) -> int:
        name = self.text(node)
        return OPAQUE if name in ("any", "unknown", "object") else self._lower_named_type(name, node)

    def on_this_type(self, node: Node) -> int:
        return self.builder.receiver()

    def on_generic_type(self, node: Node) -> int:
        arguments = self.lower_each(node.child_by_field_name("type_arguments")) or [OPAQUE]
        return self.apply_type(self.field_text(node, "name"), arguments, node)

    def on_array_type(self, node: Node) -> int:
        return self.builder.collection("Array", self.lower_last(node))

    def on_tuple_type(self, node: Node) -> int:
        items = [self.lower(item.child_by_field_name("type") or item) for item in code_children(node)]
        return self.builder.sequence("Array", items)

    def on_union_type(self, node: Node) -> int:
        return self.builder.union(self.lower_each(node))

    on_intersection_type = on_union_type

    def on_lookup_type(self, node: Node) -> int:
        owner, key = self.lower(node.named_child(0)), node.named_children[-1]
        if key.type == "literal_type" and not self.text(key).isdigit():
            member = self.builder.attribute(owner, self.string_value(key), node)
            return self.builder.call(member, [], node, kind="type_of")
        return self.builder.subscript(owner, self.lower(key))

    def on_function_type(self, node: Node) -> int:
        parameters = [self.lower_field(one, "type") for one in code_children(node.child_by_field_name("parameters"))]
        return self.builder.function_type(parameters, self.lower_field(node, "return_type"))

    on_call_signature = on_construct_signature = on_function_type

    def on_object_type(self, node: Node) -> int:
        pairs = []
        for member in code_children(node):
            is_method = member.child_by_field_name("parameters")
            value = self.on_function_type(member) if is_method else self.lower_field(member, "type")
            if member.type == "index_signature":
                for keys in find_children(member, "mapped_type_clause"):
                    self.lower_field(keys, "type")
                    self.lower_field(keys, "alias")
                return self.builder.collection("Record", value, OPAQUE)
            pairs.append((self.builder.constant("string", self.field_text(member, "name")), value))
        return self.builder.mapping("Object", pairs)

    def on_type_parameters(self, node: Node) -> None:
        for parameter in find_children(node, "type_parameter"):
            self.lower_field(parameter, "value")
            self.builder.type_parameter(self.field_text(parameter, "name"), self.lower_field(parameter, "constraint"))

    def on_as_expression(self, node: Node) -> int:
        value, *declared = self.lower_each(node)
        return self.builder.declared(declared[0], value) if declared else value

    def on_type_assertion(self, node: Node) -> int:
        return self.builder.declared(self.lower_last(node.children[0]), self.lower(node.children[-1]))

    def on_satisfies_expression(self, node: Node) -> int:
        return self.lower_each(node)[0]

    on_instantiation_expression = on_satisfies_expression

    def apply_type(self, name: str, arguments: Sequence[int], node: Node) -> int:
        """A value of the type `name<arguments>`."""
        if name in _WRAPPER_TYPES:
            return arguments[0]
        if name in SEQUENCE_TYPES:
            return self.builder.collection(name, arguments[0])
        if name in MAPPING_TYPES:
            return self.builder.collection(name, arguments[-1], arguments[0])
        if name == "ReturnType":
            return self.builder.call(arguments[0], [], node, kind="result")
        if name == "InstanceType":
            return self.builder.instance(arguments[0])
        return self.builder.instance(self.lower_dotted_name(name, node, is_type=True), arguments)

    def lower_annotation(self, node: Node, field: str, doc_type: str = "") -> tuple[int, str]:
        """The value and the text of the type in a field, or else of the one from a doc comment."""
        if annotation := node.child_by_field_name(field):
            return self.lower(annotation), self.text(annotation).lstrip(": ")
        return lower_doc_type(self.builder, doc_type, lambda name: self._lower_named_type(name, node)), doc_type

    def _lower_named_type(self, name: str, node: Node) -> int:
        if name in _PRIMITIVE_TYPES:
            return self.builder.constant(name)
        if name in _EMPTY_TYPES:
            return self.lower_null(node)
        return self.builder.instance(self.lower_dotted_name(name, node, is_type=True))
