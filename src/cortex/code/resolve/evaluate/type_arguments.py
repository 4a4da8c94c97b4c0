"""Application of type arguments to classes, aliases and generic library types."""

from cortex.code.form import expressions as ex
from cortex.code.form.keys import get_last_word
from cortex.code.languages.rules import LibraryShape
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.foreign import may_hold_own_type
from cortex.code.resolve.evaluate.generics import instantiate, specialise
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import UNKNOWN, Values, only, unite

_ALIAS_PARAMETERS_MAX = 8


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
