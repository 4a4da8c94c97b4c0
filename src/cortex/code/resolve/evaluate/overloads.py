"""Picks among functions of one name by the number and the types of a call's arguments."""

from cortex.code.form import expressions as ex
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.arguments import count_bound_parameters, match_arguments
from cortex.code.resolve.evaluate.classes import list_ancestors
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import Values
from cortex.code.resolve.rules import LanguageRules

# Costs of passing an argument. The same type costs 0, and a base class its distance.
_CONVERSION = 20
_UNDECIDED = 30
_MISMATCH = 1_000
_WRONG_COUNT = 100_000


def choose_overloads(solver: Solver, path: str, call: ex.CallExpr, callees: Values) -> Values:
    """Drop the functions that fit a call worse than another of the same name."""
    if len(callees) < 2 or not solver.rules(path).overloads:
        return callees
    groups: dict[tuple[str, v.AbstractValue | None], list[v.FunctionValue]] = {}
    for callee in callees:
        if isinstance(callee, v.FunctionValue):
            groups.setdefault((solver.scope(callee).name, callee.receiver), []).append(callee)
    for group in groups.values():
        costs = {function: _rate_function(solver, path, call, function) for function in group}
        callees -= {function for function in group if costs[function] > min(costs.values())}
    return callees


def _rate_function(solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue) -> int:
    parameters = solver.scope(function).parameters
    matches = match_arguments(solver, call, function)
    filled = {position for _, position in matches} | set(range(count_bound_parameters(solver, function)))
    unfilled = [parameter for position, parameter in enumerate(parameters) if position not in filled]
    if None in filled or any(one.default is None and one.kind == "positional" for one in unfilled):
        return _WRONG_COUNT
    cost = len(unfilled) + any(parameter.kind == "rest" for parameter in parameters)
    for argument, position in matches:
        declared = solver.evaluate(function.path, parameters[position or 0].declared)
        passed = solver.evaluate(path, argument)
        cost += min(
            [_rate_argument(solver, path, wanted, one) for wanted in declared for one in passed], default=_UNDECIDED
        )
    return cost


def _rate_argument(solver: Solver, path: str, declared: v.AbstractValue, passed: v.AbstractValue) -> int:
    undecided = (v.UnknownValue, v.TypeVariableValue)
    if isinstance(declared, undecided) or isinstance(passed, undecided) or passed == v.NULL:
        return _UNDECIDED
    if isinstance(passed, v.InstanceValue):
        ancestors = list_ancestors(solver, passed.type)
        wanted = declared.type if isinstance(declared, v.InstanceValue) else declared
        return ancestors.index(wanted) if wanted in ancestors else _MISMATCH
    if isinstance(passed, v.FunctionValue | v.SignatureValue):
        if not isinstance(declared, v.SignatureValue):
            return _CONVERSION if isinstance(declared, v.InstanceValue) else _UNDECIDED
        parameters = solver.scope(passed).parameters if isinstance(passed, v.FunctionValue) else passed.parameters
        return abs(len(parameters) - len(declared.parameters))
    return _rate_outside_argument(solver.rules(path), declared, passed)


def _rate_outside_argument(rules: LanguageRules, declared: v.AbstractValue, passed: v.AbstractValue) -> int:
    declared_name, passed_name = _name_outside_type(rules, declared), _name_outside_type(rules, passed)
    if not declared_name or not passed_name:
        return _MISMATCH
    if declared_name == passed_name:
        return 0
    if not rules.accepts_type(declared_name, passed_name):
        return _MISMATCH
    return _CONVERSION + (isinstance(declared, v.CONTAINERS) != isinstance(passed, v.CONTAINERS))


def _name_outside_type(rules: LanguageRules, value: v.AbstractValue) -> str:
    if isinstance(value, v.ConstantValue | v.LiteralValue | v.CollectionValue | v.TupleValue):
        return rules.literal_type_name(value.type)
    return value.name if isinstance(value, v.OutsideValue) else ""
