"""Instantiation of types, and substitution of type parameters from a receiver or a call."""

from msgspec.structs import replace

from cortex.code.form import expressions as ex
from cortex.code.form.keys import get_last_word
from cortex.code.languages.rules import LibraryShape
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.classes import find_owners, list_ancestors, list_parts
from cortex.code.resolve.evaluate.foreign import may_hold_own_type
from cortex.code.resolve.evaluate.solver import Solver, reuse_results
from cortex.code.resolve.evaluate.values import NOTHING, TYPE_DEPTH_MAX, UNKNOWN, Values, only, unite

Inferred = dict[v.TypeVariableValue, Values]
_InferredPairs = frozenset[tuple[v.TypeVariableValue, Values]]

_COMPOSED_TYPES = frozenset({v.TypeVariableValue, v.SignatureValue, *v.CONTAINERS})

_ALIAS_PARAMETERS_MAX = 8


def instantiate(solver: Solver, path: str, types: Values, arguments: tuple[Values, ...] = ()) -> Values:
    instances: set[v.AbstractValue] = set()
    for value in types:
        match value:
            case v.ClassValue():
                instances.add(v.InstanceValue(value, "declared", arguments))
            case v.AliasValue():
                instances |= value.instances
            case v.OutsideValue() if value.name not in solver.rules(path).vague_types:
                instances.add(value)
            case v.TypeVariableValue() | v.UnknownValue() | v.ConstantValue(type="null"):
                instances.add(value)
            case _:
                instances.add(v.ANYTHING)
    return frozenset(instances) or UNKNOWN


def find_receivers(solver: Solver, path: str, scope: int, kind: str = "instance") -> Values:
    owners = find_owners(solver, path, scope)
    if not owners:
        extended = solver.evaluate(path, solver.form(path).scope(scope).extends)
        containers = frozenset(one for one in extended if isinstance(one, (*v.CONTAINERS, v.ConstantValue)))
        return containers or instantiate(solver, path, extended)
    if kind == "class":
        return frozenset(owners)
    return frozenset(v.SuperValue(cls) if kind == "super" else v.InstanceValue(cls, "receiver") for cls in owners)


def specialise(solver: Solver, values: Values, receiver: v.AbstractValue | None, inferred: Inferred) -> Values:
    """Substitute the type parameters in a member's type, using its receiver and the inferred types."""
    if (receiver is None and not inferred) or _are_fixed(values):
        return values
    return _specialise_values(solver, values, receiver, frozenset(inferred.items()), 0)


def _are_fixed(values: Values) -> bool:
    """Check whether values are the same for every receiver and call."""
    for one in values:
        if type(one) in _COMPOSED_TYPES or (
            type(one) is v.InstanceValue and (one.arguments or one.origin == "receiver")
        ):
            return False
    return True


@reuse_results
def _specialise_values(
    solver: Solver, values: Values, receiver: v.AbstractValue | None, inferred: _InferredPairs, depth: int
) -> Values:
    return unite([_specialise_value(solver, value, receiver, inferred, depth) for value in values])


def _specialise_value(
    solver: Solver, value: v.AbstractValue, receiver: v.AbstractValue | None, inferred: _InferredPairs, depth: int
) -> Values:
    def fill(inner: Values) -> Values:
        is_done = depth >= TYPE_DEPTH_MAX or _are_fixed(inner)
        return inner if is_done else _specialise_values(solver, inner, receiver, inferred, depth + 1)

    match value:
        case v.TypeVariableValue():
            return (
                dict(inferred).get(value)
                or fill(_find_base_argument(solver, value, receiver))
                or _find_own_argument(solver, value, receiver)
            )
        case v.InstanceValue(origin="receiver"):
            value = _narrow_to_receiver(solver, value, receiver)
        case v.InstanceValue() if value.arguments:
            value = replace(value, arguments=tuple(map(fill, value.arguments)))
        case v.CollectionValue():
            value = v.CollectionValue(value.type, fill(value.elements), value.keys and fill(value.keys))
        case v.SignatureValue():
            value = v.SignatureValue(
                tuple(map(fill, value.parameters)), fill(value.result), fill(value.receiver), value.generated
            )
        case v.TupleValue() | v.LiteralValue(type="tuple") if items := _list_tuple_types(solver, value):
            value = v.TupleValue(value.type, tuple(map(fill, items)))
    return only(value)


def _list_tuple_types(solver: Solver, value: v.TupleValue | v.LiteralValue) -> tuple[Values, ...]:
    if isinstance(value, v.TupleValue):
        return value.items
    literal = solver.form(value.path).expression(value.expression)
    items = literal.items if isinstance(literal, ex.SequenceExpr) and solver.rules(value.path).static_types else ()
    return tuple(solver.evaluate(value.path, item) for item in items)


def _narrow_to_receiver(solver: Solver, value: v.InstanceValue, receiver: v.AbstractValue | None) -> v.InstanceValue:
    """Narrow a returned `self` to the subclass that the method is called on."""
    if isinstance(receiver, v.ClassValue):
        receiver = v.InstanceValue(receiver, "declared")
    elif isinstance(receiver, v.SuperValue):
        receiver = v.InstanceValue(receiver.type, "receiver")
    if isinstance(receiver, v.InstanceValue) and value.type in list_ancestors(solver, receiver.type):
        return receiver
    return value


def _find_own_argument(solver: Solver, variable: v.TypeVariableValue, receiver: v.AbstractValue | None) -> Values:
    argument = _read_argument(solver, variable, receiver)
    return only(variable) if not argument or (argument == UNKNOWN and variable.bound) else argument


def _find_base_argument(solver: Solver, variable: v.TypeVariableValue, receiver: v.AbstractValue | None) -> Values:
    """Find the type argument that an ancestor of the receiver passes to its generic base."""
    if not isinstance(receiver, v.InstanceValue | v.SuperValue):
        return NOTHING
    return unite([_read_argument(solver, variable, base) for base in _list_base_instances(solver, receiver.type)])


@reuse_results
def _list_base_instances(solver: Solver, cls: v.ClassValue) -> Values:
    return unite(
        [
            solver.evaluate_all(part.path, solver.scope(part).bases)
            for ancestor in list_ancestors(solver, cls)
            if isinstance(ancestor, v.ClassValue)
            for part in list_parts(solver, ancestor)
        ]
    )


def _read_argument(solver: Solver, variable: v.TypeVariableValue, instance: v.AbstractValue | None) -> Values:
    if (
        isinstance(instance, v.InstanceValue)
        and variable.position < len(instance.arguments)
        and instance.type in find_owners(solver, variable.path, variable.scope)
    ):
        return instance.arguments[variable.position]
    return NOTHING


def apply_type_arguments(solver: Solver, path: str, types: Values, arguments: tuple[Values, ...]) -> Values:
    return (
        unite([_apply(solver, path, one, arguments) for one in select_by_arity(solver, types, len(arguments))])
        or UNKNOWN
    )


def select_by_arity(solver: Solver, types: Values, count: int) -> Values:
    """Select classes by their number of type parameters, because `Task` and `Task<T>` may be different classes."""
    classes = {one for one in types if isinstance(one, v.ClassValue)}
    others = {one for one in classes if solver.scope(one).type_parameters != count}
    return types if others == classes else types - others


def _apply(solver: Solver, path: str, generic: v.AbstractValue, arguments: tuple[Values, ...]) -> Values:
    if isinstance(generic, v.AliasValue):
        padded = (*arguments, *[UNKNOWN] * _ALIAS_PARAMETERS_MAX)
        filled = {v.TypeVariableValue("", ex.ALIAS_SCOPE, place, ex.OPAQUE): one for place, one in enumerate(padded)}
        return specialise(solver, generic.instances, None, filled)
    if isinstance(generic, v.OutsideValue):
        shape = solver.rules(path).library_types.get(get_last_word(generic.name))
        if arguments and shape is None and solver.rules(path).tracks_outside_types:
            return only(v.OutsideValue(generic.name, any(map(may_hold_own_type, arguments))))
        if arguments or shape == "consumer":
            return build_library_type(generic.name, shape, arguments)
    return instantiate(solver, path, only(generic), arguments)


def build_library_type(name: str, shape: LibraryShape | None, arguments: tuple[Values, ...]) -> Values:
    """Build an instance of an external generic type. An unknown shape gives a collection of unknown values."""
    match shape:
        case "wrapper":
            return arguments[0]
        case "list" | "pointer":
            return v.collect(name if shape == "list" else shape, arguments[0])
        case "map" if len(arguments) > 1:
            # A collection's `keys` are the values that iteration yields. In these languages, those are the map's
            # entries.
            return v.collect(name, arguments[1], only(v.TupleValue("tuple", arguments[:2])))
        case "tuple":
            return only(v.TupleValue(name, arguments))
        case "function" | "consumer":
            parameters, result = (arguments[:-1], arguments[-1]) if shape == "function" else (arguments, UNKNOWN)
            return only(v.SignatureValue(parameters, result))
    return v.collect(name, UNKNOWN)
