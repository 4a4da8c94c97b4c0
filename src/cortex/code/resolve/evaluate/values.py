"""The abstract values that an expression can evaluate to."""

from collections.abc import Iterable
from typing import Literal

from msgspec import Struct

from cortex.code.languages.rules import LanguageRules

VALUES_MAX = 48
TYPE_DEPTH_MAX = 5


class AbstractValue(Struct, frozen=True, gc=False):
    """The base of all values."""


Values = frozenset[AbstractValue]


class UnknownValue(AbstractValue, frozen=True):
    """An unknown value. If it comes from a parameter, a higher solver level may resolve it.

    A foreign one has a type that is outside the tree, and no type argument from the tree.
    """

    from_parameter: bool
    is_foreign: bool = False


class OutsideValue(AbstractValue, frozen=True):
    """A module, function, class or instance that the tree does not define.

    With `holds_own_type`, it or its owner may have a type argument from the tree, so it may yield the tree's objects.
    """

    name: str
    holds_own_type: bool = False


class ConstantValue(AbstractValue, frozen=True):
    type: str
    value: str | int | None = None


class FunctionValue(AbstractValue, frozen=True):
    """A function, with the class or instance from which it was read.

    `role` says how a call reaches it: `wrapped` by a decorator, through a `transparent` wrapper, as the `callback` of a
    library function, or `passed` to code that may or may not call it.
    """

    path: str
    scope: int
    receiver: AbstractValue | None = None
    role: Literal["direct", "wrapped", "transparent", "callback", "passed"] = "direct"


class ClassValue(AbstractValue, frozen=True, order=True):
    path: str
    scope: int


class InstanceValue(AbstractValue, frozen=True):
    """An instance with its type arguments. Unless its origin is `constructed`, it may be of a subclass."""

    type: ClassValue
    origin: Literal["constructed", "declared", "receiver"]
    arguments: tuple[Values, ...] = ()


class SuperValue(AbstractValue, frozen=True):
    type: ClassValue


class TypeVariableValue(AbstractValue, frozen=True):
    """A type parameter of a scope, or a value of that type. `bound` is an expression."""

    path: str
    scope: int
    position: int
    bound: int


class AliasValue(AbstractValue, frozen=True):
    """A type, represented by its instances."""

    instances: Values


class SignatureValue(AbstractValue, frozen=True):
    """A function of which only the declared type is known."""

    parameters: tuple[Values, ...]
    result: Values
    receiver: Values = frozenset()
    generated: bool = False


class ModuleValue(AbstractValue, frozen=True):
    rules: LanguageRules
    module: str


class NamespaceValue(AbstractValue, frozen=True):
    """A namespace that files share."""

    name: str


class ScopeValue(AbstractValue, frozen=True):
    """A namespace within one file."""

    path: str
    scope: int


class LiteralValue(AbstractValue, frozen=True):
    """The container that an expression creates, or a slice of it."""

    type: str
    path: str
    expression: int
    start: int = 0
    stop: int | None = None


class CollectionValue(AbstractValue, frozen=True):
    """Any number of elements; a mapping if it has keys."""

    type: str
    elements: Values
    keys: Values | None = None


class TupleValue(AbstractValue, frozen=True):
    type: str
    items: tuple[Values, ...]


class BindingValue(AbstractValue, frozen=True):
    """The result of a name lookup: an assignment that is not evaluated yet, and the receiver it was read from."""

    path: str
    expression: int
    receiver: AbstractValue | None = None


ANYTHING = UnknownValue(from_parameter=False)
PARAMETER = UnknownValue(from_parameter=True)
FOREIGN = UnknownValue(from_parameter=False, is_foreign=True)
NULL = ConstantValue("null")
NOTHING: Values = frozenset()
UNKNOWN: Values = frozenset([ANYTHING])
UNKNOWNS: Values = frozenset([ANYTHING, PARAMETER, FOREIGN])
CONTAINERS = (LiteralValue, CollectionValue, TupleValue)


def only(value: AbstractValue) -> Values:
    return frozenset((value,))


def unite(sets: Iterable[Values]) -> Values:
    return NOTHING.union(*sets)


def widen(values: Values) -> Values:
    """Limit a set's size. First replace constants with their types. If the set is still too large, return UNKNOWN."""
    if len(values) > VALUES_MAX:
        values = frozenset(ConstantValue(one.type) if isinstance(one, ConstantValue) else one for one in values)
    return values if len(values) <= VALUES_MAX else UNKNOWN


def is_specific(declared: Values, depth: int = 0) -> bool:
    """Check whether a declared type is precise enough that assigned values need not be tracked."""
    for value in declared:
        if isinstance(value, UnknownValue | SignatureValue | TypeVariableValue):
            return False
        if isinstance(value, CollectionValue) and depth < TYPE_DEPTH_MAX and not is_specific(value.elements, depth + 1):
            return False
    return bool(declared)


def collect(type_name: str, elements: Values, keys: Values | None = None) -> Values:
    """Build a collection of these elements. If they depend on a parameter, add PARAMETER so higher levels retry."""
    return only(CollectionValue(type_name, widen(elements), keys)) | (elements & only(PARAMETER))
