"""The parameter types that distinguish functions of the same name, as results print them and queries accept them."""

import re
from collections import Counter

from cortex.base.quoting import abridge, flatten
from cortex.code.index.view import IndexedTree
from cortex.code.units import Unit, UnitParameter

OVERLOADED_KINDS = frozenset({"function", "method", "constructor"})
# In other languages, a repeated name is a redefinition or an accessor.
_LANGUAGES = frozenset({"java", "kotlin", "csharp", "cpp"})
_TYPE_CHARS_MAX = 60


def list_overloaded_names(view: IndexedTree, path: str) -> frozenset[str]:
    """Return the qualified names that several functions of a file share."""
    if view.language(path) not in _LANGUAGES:
        return frozenset()
    counts = Counter(unit.qualified_name for unit in view.units(path) if unit.kind in OVERLOADED_KINDS)
    return frozenset(name for name, count in counts.items() if count > 1)


def format_overload(unit: Unit) -> str:
    return f"({', '.join(_format_type(parameter, unit.signature) for parameter in unit.parameters)})"


def _format_type(parameter: UnitParameter, signature: str) -> str:
    # The stored type of a variadic parameter is that of one element.
    is_variadic = re.search(rf"(\.\.\.\s*|\bvararg\s+){re.escape(parameter.name)}\b", signature) is not None
    return abridge(flatten(parameter.type or parameter.name), _TYPE_CHARS_MAX) + "..." * is_variadic


def split_overload(name: str) -> tuple[str, str]:
    """Split `add(Item, int)` into `add` and `(Item, int)`. The second part is empty if the name has no such end."""
    depth = 0
    for position in reversed(range(len(name)) if name.endswith(")") else ()):
        depth += (name[position] == ")") - (name[position] == "(")
        if not depth:
            return name[:position].rstrip(), name[position:]
    return name, ""


def has_parameter_types(unit: Unit, types: str) -> bool:
    return format_overload(unit).replace(" ", "") == types.replace(" ", "")
