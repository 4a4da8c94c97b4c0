"""Parsing of C and C++ declarators, which wrap a name in pointers, arrays and parameter lists."""

from typing import NamedTuple

from tree_sitter import Node

from cortex.code.languages.typed.nodes import first_child, get_field, last_child

_LAYERS = ("function_declarator", "pointer_declarator", "reference_declarator", "array_declarator")


class Declarator(NamedTuple):
    """A parsed declarator. `layers` are listed outermost first, the order in which they apply to the base type."""

    name: Node | None
    layers: list[Node]
    value: Node | None

    @property
    def function(self) -> Node | None:
        """The layer with the parameters, if the name is a function and not a pointer to one."""
        return self.layers[-1] if self.layers and self.layers[-1].type.endswith("function_declarator") else None


def read_declarator(node: Node | None) -> Declarator:
    layers = []
    value = get_field(node, "value")
    while node is not None and node.type.endswith("_declarator") and node.type != "structured_binding_declarator":
        if node.type.endswith(_LAYERS):
            layers.append(node)
        if node.type.endswith(("parenthesized_declarator", "reference_declarator", "variadic_declarator")):
            node = last_child(node)
        else:
            node = first_child(node) if node.type == "attributed_declarator" else get_field(node, "declarator")
    # The parameters of `operator bool()` are part of its name's node.
    if conversion := get_field(split_qualifiers(node)[1], "declarator"):
        layers += read_declarator(conversion).layers
    return Declarator(node, layers, value)


def split_qualifiers(name: Node | None) -> tuple[list[Node], Node | None]:
    """Split `a::b::c` into the qualifiers `[a, b]` and the name `c`."""
    qualifiers = []
    while name is not None and name.type == "qualified_identifier":
        if qualifier := get_field(name, "scope"):
            qualifiers.append(qualifier)
        name = get_field(name, "name")
    return qualifiers, name
