"""The representation of Rust's types, and the operations that need no lookup.

A type of another crate is an `OutsideValue`, or a `TupleValue` if it has type arguments. An empty argument is a hole:
a type that later code decides, as in `Vec::new()`.
"""

import re
from functools import lru_cache

from cortex.code.languages.typed import rust_library as library
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.values import NOTHING, TYPE_DEPTH_MAX, UNKNOWN, Values, only, unite

_NAMES_CACHED_MAX = 4096
_SEPARATOR = re.compile(r"[.:]+")
_CALLABLES = (v.FunctionValue, v.SignatureValue, v.ClassValue)


class UntrackedValue(v.UnknownValue, frozen=True, kw_only=True):
    """A value from another crate. That crate cannot name the tree's types, so it can only return those it was given.

    The value is therefore of an external type, or one of `contents`.
    """

    contents: Values


class LibraryMember(v.OutsideValue, frozen=True, kw_only=True):
    """A function of another crate, with the value or type from which it was read."""

    owner: v.AbstractValue
    is_method: bool


def make_untracked(contents: Values) -> Values:
    if len(contents) > v.VALUES_MAX or not contents.isdisjoint(v.UNKNOWNS):
        return UNKNOWN
    return only(UntrackedValue(from_parameter=False, contents=contents))


def make_generic(name: str, *arguments: Values) -> Values:
    return only(v.TupleValue(name, arguments))


@lru_cache(_NAMES_CACHED_MAX)
def split_path(name: str) -> tuple[str, ...]:
    return tuple(_SEPARATOR.split(name))


def get_path(value: v.AbstractValue) -> str:
    """Return the path of an external type, or "" for any other value."""
    if isinstance(value, v.OutsideValue):
        return value.name
    if isinstance(value, v.ConstantValue):
        return "str" if value.type == "string" else value.type
    return value.type if isinstance(value, v.TupleValue) else ""


def get_name(value: v.AbstractValue) -> str:
    return split_path(get_path(value))[-1]


def get_arguments(value: v.AbstractValue) -> tuple[Values, ...]:
    if isinstance(value, v.TupleValue):
        return value.items
    return value.arguments if isinstance(value, v.InstanceValue) else ()


def get_family(value: v.AbstractValue) -> str:
    """Return the name of the library table for a type, if the type has the arguments that the table expects."""
    return _find_family(get_path(value), len(get_arguments(value)))


@lru_cache(_NAMES_CACHED_MAX)
def _find_family(path: str, count: int) -> str:
    family, _, variables = library.FAMILIES.get(split_path(path)[-1], "").partition("[")
    expected = sum(map(str.isupper, variables))
    # A map or set may also name its hasher.
    return family if count == expected or (count > expected and family in ("Map", "Set")) else ""


def has_holes(values: Values, depth: int = 0) -> bool:
    return (
        not values
        or not values.isdisjoint(v.UNKNOWNS)
        or (
            depth < TYPE_DEPTH_MAX
            and any(has_holes(inner, depth + 1) for one in values for inner in get_arguments(one))
        )
    )


def is_empty_container(value: v.AbstractValue) -> bool:
    return bool(get_arguments(value)) and bool(get_family(value)) and not any(get_arguments(value))


def merge(values: Values, depth: int = 0) -> Values:
    """Combine descriptions of one type, such as the branches of an `if`, keeping the most precise."""
    if len(values) > 1:
        # This is the value of a branch that returns.
        values -= {v.NULL}
    if len(values) < 2 or any(isinstance(one, _CALLABLES) for one in values):
        return values
    groups: dict[object, list[v.AbstractValue]] = {}
    for one in values:
        if not isinstance(one, v.UnknownValue):
            key = (one.type if isinstance(one, v.InstanceValue) else get_name(one), len(get_arguments(one)))
            groups.setdefault(key if key[1] else one, []).append(one)
    if groups:
        return frozenset(_merge_arguments(group, depth) for group in groups.values())
    contents = [one.contents for one in values if isinstance(one, UntrackedValue)]
    return make_untracked(unite(contents)) if contents else values


def _merge_arguments(group: list[v.AbstractValue], depth: int) -> v.AbstractValue:
    if len(group) == 1:
        return group[0]
    columns = zip(*map(get_arguments, group), strict=True)
    arguments = tuple(merge(unite(column), depth + 1) if depth < TYPE_DEPTH_MAX else UNKNOWN for column in columns)
    if isinstance(group[0], v.InstanceValue):
        return v.InstanceValue(group[0].type, "declared", arguments)
    return v.TupleValue(max(map(get_path, group)), arguments)


def may_be_same(declared: Values, actual: Values, depth: int = 0) -> bool:
    """Check whether two types can be the same. A type variable or a hole matches any type."""
    if not declared or not actual or depth > TYPE_DEPTH_MAX:
        return True
    return any(_may_be_same(one, other, depth) for one in declared for other in actual)


def _may_be_same(declared: v.AbstractValue, actual: v.AbstractValue, depth: int) -> bool:
    if isinstance(actual, UntrackedValue) and isinstance(declared, v.InstanceValue):
        return may_be_same(only(declared), actual.contents, depth + 1) and bool(actual.contents)
    if not all(isinstance(one, v.InstanceValue) or get_path(one) for one in (declared, actual)):
        return True
    if isinstance(declared, v.InstanceValue) and isinstance(actual, v.InstanceValue):
        is_same = declared.type == actual.type
    else:
        is_same = get_name(declared) in list_possible_names(actual)
    pairs = zip(get_arguments(declared), get_arguments(actual), strict=False)
    return is_same and all(may_be_same(one, other, depth + 1) for one, other in pairs)


def list_possible_names(value: v.AbstractValue) -> frozenset[str]:
    """List the names that an external type may have. A number literal has several."""
    name = get_name(value)
    return library.INTEGERS if name == "int" else frozenset(("f32", "f64") if name == "double" else (name,))


def dereference_builtin(value: v.AbstractValue) -> Values:
    """Return the target of a standard type that implements `Deref`, such as `str` for `String`."""
    target = library.DEREFERENCED.get(get_name(value))
    if target is None:
        return NOTHING
    return only(v.TupleValue(target, value.items) if isinstance(value, v.TupleValue) else v.OutsideValue(target))
