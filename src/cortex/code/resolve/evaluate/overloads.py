"""Overload resolution by the number and types of a call's arguments."""

from cortex.code.form import expressions as ex
from cortex.code.form.keys import get_last_word
from cortex.code.languages.rules import LanguageRules
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.arguments import count_bound_parameters, match_arguments
from cortex.code.resolve.evaluate.classes import list_ancestors, list_types
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.type_arguments import select_by_arity
from cortex.code.resolve.evaluate.values import Values

# Costs of passing an argument. The same type costs 0, and a base class costs its distance in the hierarchy.
_NESTED_MAX = 9
CONVERSION = 20
_UNDECIDED = 30
_REST = 40
_EXTENSION = 200
MISMATCH = 1_000
_WRONG_COUNT = 100_000


def choose_overloads(solver: Solver, path: str, call: ex.CallExpr, callees: Values) -> Values:
    """Drop the functions that match a call less well than another function of the same name."""
    if (len(callees) < 2 and call.kind != "operator") or not solver.rules(path).overloads:
        return callees
    callees = select_by_arity(solver, callees, len(call.type_arguments))
    groups: dict[tuple[str, v.AbstractValue | None], list[v.FunctionValue]] = {}
    for callee in callees:
        if isinstance(callee, v.FunctionValue):
            groups.setdefault((solver.scope(callee).name, callee.receiver), []).append(callee)
    for group in groups.values():
        costs = {function: _rate_function(solver, path, call, function) for function in group}
        best = min(costs.values())
        if call.kind == "operator" and group[0].receiver is None:
            # A free operator function is a candidate for every use of that operator, so an operand must match exactly.
            best = min(best, _UNDECIDED + _NESTED_MAX)
        elif call.kind == "operator" and len(group) == 1 and not _may_have_other_arity(solver, group[0]):
            best = min(best, _WRONG_COUNT - 1)
        callees -= {function for function in group if costs[function] > best}
    return callees


def list_parameter_types(solver: Solver, function: v.FunctionValue) -> list[Values]:
    return [solver.evaluate(function.path, parameter.declared) for parameter in solver.scope(function).parameters]


def may_take_arguments(solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue) -> bool:
    """Check whether a function accepts this number of arguments, if its receiver is unknown."""
    read, scope = solver.form(path).expression, solver.scope(function)
    parameters, count = scope.parameters, len(call.arguments) + len(call.keywords)
    # The number of arguments that the callee's owner supplies.
    supplied = [0]
    if parameters and (parameters[0].kind == "receiver" or "extension" in scope.flags):
        owner_kind = callee.owner_kind if isinstance(callee := read(call.callee), ex.AttributeExpr) else ""
        supplied = {"value": [1], "path": [0], "": [0, 1]}[owner_kind]
    required = sum(one.kind in ("positional", "receiver") and one.default is None for one in parameters)
    if solver.rules(function.path).has_prototypes or any(
        isinstance(read(one), ex.SpreadExpr) for one in call.arguments
    ):
        required = 0
    has_rest = any(one.kind == "rest" for one in parameters)
    return any(required <= count + extra and (has_rest or count + extra <= len(parameters)) for extra in supplied)


def is_overload_ambiguous(solver: Solver, function: v.FunctionValue, chosen: Values) -> bool:
    """Check whether another overload with different parameters matches the call equally well."""
    return any(
        isinstance(other, v.FunctionValue)
        and other != function
        and (solver.scope(other).name, other.receiver) == (solver.scope(function).name, function.receiver)
        and not solver.scope(other).name.startswith("<")
        and list_parameter_types(solver, other) != list_parameter_types(solver, function)
        for other in chosen
    )


def _may_have_other_arity(solver: Solver, function: v.FunctionValue) -> bool:
    """Check whether a call's argument count may differ, because the function is static or has a separate prototype."""
    scope = solver.scope(function)
    return "static" in scope.flags or solver.form(function.path).scope(scope.parent or 0).kind == "extension"


def _rate_function(solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue) -> int:
    parameters = solver.scope(function).parameters
    matches = match_arguments(solver, call, function)
    filled = {position for _, position in matches} | set(range(count_bound_parameters(solver, function)))
    unfilled = [parameter for position, parameter in enumerate(parameters) if position not in filled]
    by_position = {position for _, position in matches[: len(call.arguments)]}
    if None in filled or any(position in by_position for _, position in matches[len(call.arguments) :]):
        return 2 * _WRONG_COUNT
    scope = solver.scope(function)
    cost = len(unfilled) + _REST * any(parameter.kind == "rest" for parameter in parameters)
    cost += _WRONG_COUNT * any(one.default is None and one.kind == "positional" for one in unfilled)
    cost += MISMATCH * (0 < len(call.type_arguments) != scope.type_parameters)
    if "extension" in scope.flags and function.receiver is not None and parameters:
        receivers = solver.evaluate(function.path, parameters[0].declared)
        cost += _EXTENSION + _rate_values(solver, path, receivers, v.only(function.receiver))
    for argument, position in matches:
        declared = solver.evaluate(function.path, parameters[position or 0].declared)
        cost += _rate_values(solver, path, declared, solver.evaluate(path, argument))
    return cost


def _rate_values(solver: Solver, path: str, declared: Values, passed: Values) -> int:
    costs = [
        rate_argument(solver, path, wanted, one) + min(_NESTED_MAX, _count_differences(wanted, one, 0))
        for wanted in declared
        for one in passed
    ]
    return min(costs, default=_UNDECIDED)


def _count_differences(declared: v.AbstractValue, passed: v.AbstractValue, depth: int) -> int:
    """Count the differences between two types' arguments. This breaks ties between overloads."""
    wanted, actual = _list_type_arguments(declared), _list_type_arguments(passed)
    if not wanted or not actual or depth >= v.TYPE_DEPTH_MAX:
        return int(
            depth > 0
            and declared != passed
            and not isinstance(declared, v.TypeVariableValue)
            and passed not in v.UNKNOWNS
        )
    return abs(len(wanted) - len(actual)) + sum(
        min([_count_differences(one, other, depth + 1) for one in first for other in second], default=0)
        for first, second in zip(wanted, actual, strict=False)
    )


def _list_type_arguments(value: v.AbstractValue) -> tuple[Values, ...]:
    match value:
        case v.InstanceValue(arguments=arguments) | v.TupleValue(items=arguments):
            return arguments
        case v.SignatureValue():
            return value.result, *value.parameters
    return (value.elements,) if isinstance(value, v.CollectionValue) else ()


def rate_argument(solver: Solver, path: str, declared: v.AbstractValue, passed: v.AbstractValue) -> int:
    if declared == passed and not isinstance(passed, v.UnknownValue):
        return 0
    if isinstance(passed, v.ClassValue) and not isinstance(declared, v.SignatureValue):
        passed = v.InstanceValue(passed, "constructed")
    if (
        isinstance(passed, v.TypeVariableValue)
        and not passed.bound
        and not isinstance(declared, v.TypeVariableValue | v.UnknownValue)
    ):
        return _UNDECIDED + 1
    undecided = (v.UnknownValue, v.TypeVariableValue)
    if isinstance(declared, undecided) or isinstance(passed, undecided) or passed == v.NULL:
        return _UNDECIDED
    if isinstance(passed, v.InstanceValue):
        ancestors = list_ancestors(solver, passed.type)
        wanted = (
            declared if isinstance(declared, v.ConstantValue | v.SignatureValue) else list_types(v.only(declared))[0]
        )
        return ancestors.index(wanted) if wanted in ancestors else MISMATCH
    if isinstance(passed, v.FunctionValue | v.SignatureValue):
        if not isinstance(declared, v.SignatureValue):
            return CONVERSION if isinstance(declared, v.InstanceValue) else _UNDECIDED
        parameters = solver.scope(passed).parameters if isinstance(passed, v.FunctionValue) else passed.parameters
        return CONVERSION * abs(len(parameters) - len(declared.parameters))
    return _rate_outside_argument(solver.rules(path), declared, passed)


def _rate_outside_argument(rules: LanguageRules, declared: v.AbstractValue, passed: v.AbstractValue) -> int:
    declared_name, passed_name = _name_outside_type(rules, declared), _name_outside_type(rules, passed)
    if not declared_name or not passed_name:
        return MISMATCH
    if declared_name == passed_name:
        return 0
    if not rules.accepts_type(declared_name, passed_name):
        return MISMATCH
    return CONVERSION + (isinstance(declared, v.CONTAINERS) != isinstance(passed, v.CONTAINERS))


def _name_outside_type(rules: LanguageRules, value: v.AbstractValue) -> str:
    if isinstance(value, v.ConstantValue | v.LiteralValue | v.CollectionValue | v.TupleValue):
        return rules.literal_type_name(get_last_word(value.type))
    return rules.literal_type_name(get_last_word(value.name)) if isinstance(value, v.OutsideValue) else ""
