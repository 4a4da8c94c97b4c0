"""The signatures of Rust's standard library, read from the tables in `rust_library.py`."""

import ast
from functools import cache

from cortex.code.languages.library import index_results
from cortex.code.languages.typed import rust_library as library
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.rust import types as t
from cortex.code.resolve.evaluate.rust.generics import Substitution
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import NOTHING, Values, only

# The path of the type variables in library signatures. No file has it.
_LIBRARY_PATH = "<library>"
_PROJECTIONS = ("Item", "Target", "Index")
_METHODS = {family: index_results(table) for family, table in library.METHODS.items()}
_COMMON_METHODS = index_results(library.COMMON_METHODS)
_FUNCTIONS = index_results(library.FUNCTIONS)


def make_key(letter: str) -> tuple[str, int, int]:
    return _LIBRARY_PATH, ord(letter), 0


def is_standard(path: str) -> bool:
    head = t.split_path(path)[0]
    return head in library.STANDARD_CRATES or head in library.PRELUDE


def has_own_method(owner: v.AbstractValue, name: str) -> bool:
    return name in _find_table(owner)


def is_common_method(name: str) -> bool:
    return name in _COMMON_METHODS


def _find_table(owner: v.AbstractValue) -> dict[str, str]:
    family = t.get_family(owner)
    return _METHODS.get("OtherLock" if family == "Lock" and not is_standard(t.get_path(owner)) else family, {})


def find_signature(callee: v.OutsideValue) -> v.SignatureValue | None:
    words = t.split_path(callee.name)
    if isinstance(callee, t.LibraryMember) and callee.is_method:
        text = _find_table(callee.owner).get(words[-1]) or _COMMON_METHODS.get(words[-1])
    else:
        text = _FUNCTIONS.get(".".join(words[-2:]))
    return _parse_signature(text) if text else None


def start_substitution(solver: Solver, callee: v.OutsideValue) -> Substitution:
    """Make a substitution that knows the type variables of a library method's receiver."""
    substitution = Substitution(solver)
    if isinstance(callee, t.LibraryMember):
        substitution.add(make_key("S"), only(callee.owner))
        if has_own_method(callee.owner, t.split_path(callee.name)[-1]):
            letters = filter(str.isupper, library.FAMILIES[t.get_name(callee.owner)].partition("[")[2])
            for letter, argument in zip(letters, t.get_arguments(callee.owner), strict=False):
                substitution.add(make_key(letter), argument)
    return substitution


def read_owner_arguments(substitution: Substitution, owner: v.AbstractValue) -> tuple[Values, ...]:
    """Return a library type's arguments, as far as a call of one of its methods has revealed them."""
    letters = filter(str.isupper, library.FAMILIES[t.get_name(owner)].partition("[")[2])
    return tuple(substitution.types.get(make_key(letter), NOTHING) for letter in letters)


@cache
def _parse_signature(text: str) -> v.SignatureValue:
    parameters, _, result = text.partition("->")
    listed = ast.parse(f"[{parameters}]", mode="eval").body
    assert isinstance(listed, ast.List)
    return v.SignatureValue(
        tuple(map(_read_type, listed.elts)), _read_type(ast.parse(result.strip(), mode="eval").body)
    )


def _read_type(node: ast.expr) -> Values:
    match node:
        case ast.Name(id="_"):
            return NOTHING
        case ast.Name(id=name):
            return only(v.TypeVariableValue(*make_key(name), bound=0) if len(name) == 1 else v.OutsideValue(name))
        case ast.Tuple(elts=items):
            return t.make_generic("tuple", *map(_read_type, items))
        case ast.Subscript(value=ast.Name(id=name), slice=inner):
            # In `Iter[(K, V)]`, the parentheses make one tuple of what would otherwise be two arguments.
            is_list = isinstance(inner, ast.Tuple) and inner.elts[0].col_offset == inner.col_offset
            arguments = tuple(map(_read_type, inner.elts if is_list and isinstance(inner, ast.Tuple) else [inner]))
            if name == "Fn":
                return only(v.SignatureValue(arguments[:-1], arguments[-1]))
            return t.make_generic(f"<{name}>" if name in _PROJECTIONS else name, *arguments)
    raise ValueError(f"invalid type in a library signature: {ast.unparse(node)}")
