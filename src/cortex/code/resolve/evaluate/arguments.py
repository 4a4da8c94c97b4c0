"""Matching of a call's arguments to a function's parameters."""

from cortex.code.form import expressions as ex
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.classes import find_owners
from cortex.code.resolve.evaluate.functions import find_result, read_elements, read_items
from cortex.code.resolve.evaluate.generics import Inferred
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import NOTHING, TYPE_DEPTH_MAX, UNKNOWNS, Values, only, unite


def list_arguments(call: ex.CallExpr) -> list[int]:
    return [*call.arguments, *[value for _, value in call.keywords]]


def count_bound_parameters(solver: Solver, function: v.FunctionValue) -> int:
    scope = solver.scope(function)
    if "extension" in scope.flags and solver.rules(function.path).implicit_receiver:
        # A static extension can also be called as a plain function, through its class or from inside it.
        receiver = function.receiver.type if isinstance(function.receiver, v.InstanceValue) else function.receiver
        return int("static" not in scope.flags or receiver not in find_owners(solver, function.path, scope.parent or 0))
    if function.receiver is None or not scope.parameters or "static" in scope.flags:
        return 0
    first = scope.parameters[0].kind
    takes_receiver = first == "receiver" or (first == "positional" and solver.rules(function.path).binds_functions)
    return int(takes_receiver and ("class_method" in scope.flags or not isinstance(function.receiver, v.ClassValue)))


def match_arguments(solver: Solver, call: ex.CallExpr, function: v.FunctionValue) -> list[tuple[int, int | None]]:
    """Pair each argument with the position of its parameter, or with None if no parameter accepts it."""
    parameters = solver.scope(function).parameters
    positional = [
        position for position, parameter in enumerate(parameters) if parameter.kind in ("positional", "receiver")
    ][count_bound_parameters(solver, function) :]
    if not call.keywords and len(call.arguments) <= len(positional):
        return list(zip(call.arguments, positional, strict=False))
    by_kind = {parameter.kind: position for position, parameter in enumerate(parameters)}
    by_name = {parameter.name: position for position, parameter in enumerate(parameters)}
    if parameters:
        by_name[ex.TRAILING_ARGUMENT] = len(parameters) - 1
    free = iter(positional)
    return [
        *[(argument, next(free, by_kind.get("rest"))) for argument in call.arguments],
        *[(argument, by_name.get(name, by_kind.get("keyword_rest"))) for name, argument in call.keywords],
    ]


def read_argument(solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue, position: int) -> Values:
    """Return the values that a call passes to one parameter. The set is empty if the default is used."""
    parameters = solver.scope(function).parameters
    parameter = parameters[position]
    place = position - count_bound_parameters(solver, function)
    if place < 0 and function.receiver is not None:
        return only(function.receiver)
    if parameter.kind == "rest":
        return _read_rest(solver, path, call.arguments[place:])
    spread = solver.evaluate_all(path, [value for name, value in call.keywords if not name])
    if parameter.kind == "keyword_rest":
        taken = {"", *[one.name for one in parameters]}
        extra = [(name, solver.evaluate(path, value)) for name, value in call.keywords if name not in taken]
        return spread.union(*[v.collect("dict", values, only(v.ConstantValue("str", name))) for name, values in extra])
    names = (parameter.name, ex.TRAILING_ARGUMENT) if position == len(parameters) - 1 else (parameter.name,)
    named = solver.evaluate_all(path, [value for name, value in call.keywords if name in names])
    placed = NOTHING if named or parameter.kind == "keyword" else _read_positional(solver, path, call.arguments, place)
    return named or placed | read_items(solver, spread, parameter.name)


def _read_positional(solver: Solver, path: str, arguments: tuple[int, ...], place: int) -> Values:
    for offset, argument in enumerate(arguments[: place + 1]):
        spread = solver.form(path).expression(argument)
        if isinstance(spread, ex.SpreadExpr):
            elements = read_elements(solver, solver.evaluate(path, spread.owner), place - offset)
            return elements or solver.evaluate_all(path, arguments[offset + 1 :])
    return solver.evaluate_all(path, arguments[place : place + 1])


def _read_rest(solver: Solver, path: str, arguments: tuple[int, ...]) -> Values:
    items = tuple(solver.evaluate(path, argument) for argument in arguments)
    spreads = [one for one in map(solver.form(path).expression, arguments) if isinstance(one, ex.SpreadExpr)]
    if not spreads:
        return only(v.TupleValue("tuple", items))
    return solver.evaluate(path, spreads[0].owner) if len(items) == 1 else v.collect("tuple", unite(items))


def infer_type_arguments(
    solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue, without: int | None = None
) -> Inferred:
    """Infer type parameters from a call's arguments, ignoring the argument `without`."""
    inferred: Inferred = {}
    parameters = solver.scope(function).parameters
    for argument, position in match_arguments(solver, call, function):
        if position is not None and argument != without and parameters[position].declared:
            declared = solver.evaluate(function.path, parameters[position].declared)
            _unify(solver, declared, solver.evaluate(path, argument), inferred, 0)
    if function.receiver is not None and count_bound_parameters(solver, function) and parameters:
        _unify(solver, solver.evaluate(function.path, parameters[0].declared), only(function.receiver), inferred, 0)
    return inferred | _read_type_arguments(solver, path, call, function)


def _read_type_arguments(solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue) -> Inferred:
    names = solver.scope(function).bindings.values() if call.type_arguments else ()
    variables = solver.evaluate_all(
        function.path, [first.expression for first, *_ in names if first.visibility == "file"]
    )
    return {
        one: solver.evaluate(path, call.type_arguments[one.position])
        for one in variables
        if isinstance(one, v.TypeVariableValue) and one.position < len(call.type_arguments)
    }


def _unify(solver: Solver, declared: Values, passed: Values, inferred: Inferred, depth: int) -> None:
    for value in declared if depth < TYPE_DEPTH_MAX else ():
        if isinstance(value, v.TypeVariableValue):
            inferred[value] = inferred.get(value, NOTHING) | (passed - UNKNOWNS - {v.NULL})
        for inner_declared, inner_passed in _pair_type_arguments(solver, value, passed):
            _unify(solver, inner_declared, inner_passed, inferred, depth + 1)


def _pair_type_arguments(solver: Solver, declared: v.AbstractValue, passed: Values) -> list[tuple[Values, Values]]:
    match declared:
        case v.CollectionValue():
            return [(declared.elements, read_items(solver, passed))]
        case v.SignatureValue():
            return [(declared.result, find_result(solver, one)) for one in passed if isinstance(one, v.FunctionValue)]
        case v.TupleValue():
            return [(item, read_items(solver, passed, position)) for position, item in enumerate(declared.items)]
        case v.AliasValue():
            return [
                (declared.instances, only(v.InstanceValue(one, "declared")))
                for one in passed
                if isinstance(one, v.ClassValue)
            ]
        case v.InstanceValue():
            instances = [one for one in passed if isinstance(one, v.InstanceValue)]
            return [pair for one in instances for pair in zip(declared.arguments, one.arguments, strict=False)]
    return []
