"""Finding the qualified name of the declaration or key that encloses a position in a file."""

import re

from cortex.code.merge.tree.kinds import FUNCTION_VALUES, FUNCTIONS, IMPORTS
from cortex.code.merge.tree.list_rules import find_list_rule
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode


class UnitFinder:
    """A lookup of symbols by byte offset in one version of a file."""

    def __init__(self, root: MergeNode) -> None:
        self.root = root
        self._has_members: dict[MergeNode, bool] = {}

    def name_unit(self, offset: int) -> str:
        """Return the qualified name of the function, declaration or key at a byte offset, or "" if there is none."""
        names: list[str] = []
        for node in self.root.descend_to(offset):
            if node.kind in IMPORTS:
                break
            if function := _read_function_name(node):
                # The enclosing member may be this same function, with its decorators, `export` or `const`.
                is_named = names and names[-1] == _display(function) and not self._is_member(node)
                return ".".join(names if is_named else [*names, _display(function)])
            if self._is_member(node) and (
                name := node.read_field("type") if node.kind == "impl_item" else read_name(node)
            ):
                names.append(_display(name))
        return ".".join(names)

    def find_function(self, offset: int) -> MergeNode | None:
        return next((node for node in self.root.descend_to(offset) if _read_function_name(node)), None)

    def _is_member(self, node: MergeNode) -> bool:
        parent = node.parent or self.root
        if parent not in self._has_members:
            rule = find_list_rule(parent)
            self._has_members[parent] = rule is not None and rule.mode in {"set", "declarations"}
        return self._has_members[parent] and node.kind not in {"preproc_ifdef", "identifier"}


def _read_function_name(node: MergeNode) -> bytes | None:
    if node.kind in FUNCTIONS:
        return read_name(node)
    if node.kind in {"variable_declarator", "assignment_expression", "pair", "public_field_definition"}:
        value = node.find_field("value", "right")
        if value and value.kind in FUNCTION_VALUES:
            return node.read_field("name", "left", "key")
    return None


def _display(name: bytes) -> str:
    return re.sub(r" ?([^\w ]) ?", r"\1", name.decode(errors="replace")).strip("[]")
