"""Helpers for finding the children of a syntax node, including those without a field name."""

from tree_sitter import Node

from cortex.code.form.lowering import list_code_children


def find_child(node: Node | None, *types: str) -> Node | None:
    if node is not None:
        for child in node.children:
            if child.type in types:
                return child
    return None


def first_child(node: Node | None) -> Node | None:
    return next(iter(list_code_children(node)), None)


def last_child(node: Node | None) -> Node | None:
    return next(reversed(list_code_children(node)), None)


def find_child_after(node: Node | None, token: str) -> Node | None:
    mark = find_child(node, token)
    if mark is None:
        return None
    return next((child for child in list_code_children(node) if child.start_byte >= mark.end_byte), None)


def get_field(node: Node | None, name: str) -> Node | None:
    return None if node is None else node.child_by_field_name(name)
