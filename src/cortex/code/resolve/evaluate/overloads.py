"""Overload resolution by the number and types of a call's arguments."""

from itertools import chain

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.expressions import find_last_name
from cortex.code.form.keys import get_last_word
from cortex.code.languages.rules import CONVERSION, MISMATCH, UNDECIDED, LanguageRules
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.arguments import count_bound_parameters, match_arguments
from cortex.code.resolve.evaluate.classes import find_scopes_by_key, list_ancestors, list_types
from cortex.code.resolve.evaluate.generics import select_by_arity
from cortex.code.resolve.evaluate.members import find_foreign_base
from cortex.code.resolve.evaluate.solver import Solver, reuse_results
from cortex.code.resolve.evaluate.values import Values

# Costs that add to those of `LanguageRules.rate_conversion`.
_NESTED_MAX = 9
_REST = 40
_EXTENSION = 200
_WRONG_COUNT = 100_000
_IMPLIED_BASES = frozenset({"Enum", "Record", "Comparable", "Serializable", "Annotation"})


def choose_overloads(solver: Solver, path: str, call: ex.CallExpr, callees: Values) -> Values:
    """Drop the functions that match a call less well than another function of the same name."""
    if not solver.rules(path).overloads:
        return callees
    callees = _check_argument_count(solver, path, call, callees)
    if len(callees) < 2 and call.kind != "operator":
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
            best = min(best, UNDECIDED + _NESTED_MAX)
        elif call.kind == "operator" and len(group) == 1 and not _may_have_other_arity(solver, group[0]):
            best = min(best, _WRONG_COUNT - 1)
        callees -= {function for function in group if costs[function] > best}
    return callees


def _check_argument_count(solver: Solver, path: str, call: ex.CallExpr, callees: Values) -> Values:
    """Drop the functions with other numbers of parameters. If none is left, the resolver does not see the target."""
    if solver.rules(path).has_prototypes:
        return _add_unseen_overload(solver, path, call, callees)
    unfit = {one for one in callees if has_wrong_count(solver, path, call, one)}
    if not unfit or any(isinstance(one, v.FunctionValue | v.ClassValue) for one in callees - unfit):
        return callees - unfit
    return callees - unfit | {_name_unseen_target(solver, one) for one in unfit if isinstance(one, v.FunctionValue)}


def _add_unseen_overload(solver: Solver, path: str, call: ex.CallExpr, callees: Values) -> Values:
    """Add an outside namesake if a lone C++ function has other parameters. It stays, because macros change counts."""
    if len(callees) != 1 or call.kind != "call" or not solver.rules(path).constructors:
        return callees
    [function] = callees
    if not isinstance(function, v.FunctionValue):
        return callees
    scope = solver.scope(function)
    # The default arguments are in the prototype.
    namesakes = map(solver.scope, find_scopes_by_key(solver, keys.DEFINITION + scope.name, path))
    fits = may_take_arguments(solver, path, call, function) and any(
        sum(one.kind == "positional" and one.default is None for one in other.parameters) <= len(call.arguments)
        for other in chain([scope], namesakes)
        if len(other.parameters) == len(scope.parameters)
    )
    if fits or scope.name != find_last_name(solver.form(path).expression, call.callee):
        return callees
    return callees | {v.OutsideValue(scope.name)}


def _name_unseen_target(solver: Solver, namesake: v.FunctionValue) -> v.AbstractValue:
    receiver = namesake.receiver
    base = find_foreign_base(solver, receiver.type) if isinstance(receiver, v.InstanceValue | v.SuperValue) else None
    if not isinstance(base, v.OutsideValue):
        return v.ANYTHING
    return v.OutsideValue(f"{base.name}.{solver.scope(namesake).name}", holds_own_type=True)


def has_wrong_count(solver: Solver, path: str, call: ex.CallExpr, function: v.AbstractValue) -> bool:
    """Check whether the number of arguments alone excludes a function from a call of its name."""
    rules = solver.rules(path)
    return (
        rules.overloads
        # A macro may change the number of arguments.
        and not rules.has_prototypes
        and call.kind == "call"
        and isinstance(function, v.FunctionValue)
        and not may_take_arguments(solver, path, call, function)
        and solver.scope(function).name == find_last_name(solver.form(path).expression, call.callee)
    )


def list_parameter_types(solver: Solver, function: v.FunctionValue) -> list[Values]:
    return [solver.evaluate(function.path, parameter.declared) for parameter in solver.scope(function).parameters]


def may_take_arguments(solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue) -> bool:
    """Check whether a function accepts this number of arguments, if its receiver is unknown."""
    read = solver.form(path).expression
    scope = solver.scope(function)
    parameters = scope.parameters
    count = len(call.arguments) + len(call.keywords)
    # The number of arguments that the callee's owner supplies.
    supplied = [0]
    if parameters and (parameters[0].kind == "receiver" or "extension" in scope.flags):
        owner_kind = callee.owner_kind if isinstance(callee := read(call.callee), ex.AttributeExpr) else ""
        supplied = {"value": [1], "path": [0], "": [0, 1]}[owner_kind]
    if len(parameters) - count in supplied:
        return True
    if count + supplied[0] > len(parameters):
        return "rest" in [one.kind for one in parameters]
    required = sum([one.kind in ("positional", "receiver") and one.default is None for one in parameters])
    rules = solver.rules(function.path)
    arguments = list(map(read, call.arguments))
    return required <= count + supplied[-1] or (
        rules.has_prototypes
        or (rules.inherits_defaults and "override" in scope.flags)
        or any(isinstance(one, ex.SpreadExpr) for one in arguments)
        or (rules.spreads_results and count == 1 and isinstance(arguments[0], ex.CallExpr))
    )


def may_take_types(solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue) -> bool:
    """Check whether the types of a call's arguments may fit a function's parameters."""
    is_checked = solver.rules(path).checks_argument_types and solver.rules(function.path).checks_argument_types
    return not is_checked or _rate_function(solver, path, call, function) < MISMATCH


def is_overload_ambiguous(solver: Solver, function: v.FunctionValue, chosen: Values) -> bool:
    """Check whether another overload with different parameters matches the call equally well."""
    if solver.rules(function.path).has_prototypes and v.OutsideValue(solver.scope(function).name) in chosen:
        return True
    return any(
        isinstance(other, v.FunctionValue)
        and other != function
        and (solver.scope(other).name, other.receiver) == (solver.scope(function).name, function.receiver)
        and not solver.scope(other).name.startswith("<")
        and (
            solver.scope(other).name in solver.rules(other.path).pointer_overloads
            or list_parameter_types(solver, other) != list_parameter_types(solver, function)
        )
        for other in chosen
    )


def _may_have_other_arity(solver: Solver, function: v.FunctionValue) -> bool:
    """Check whether a call's argument count may differ, because the function is static or has a separate prototype."""
    scope = solver.scope(function)
    return "static" in scope.flags or solver.form(function.path).scope(scope.parent or 0).kind == "extension"


def _rate_function(solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue) -> int:
    scope = solver.scope(function)
    rules = solver.rules(path)
    parameters = scope.parameters
    matches = match_arguments(solver, call, function)
    filled = {position for _, position in matches} | set(range(count_bound_parameters(solver, function)))
    unfilled = [parameter for position, parameter in enumerate(parameters) if position not in filled]
    positional = matches[: len(call.arguments)]
    by_keyword = matches[len(call.arguments) :]
    if None in filled or (by_keyword and {at for _, at in positional} & {at for _, at in by_keyword}):
        return 2 * _WRONG_COUNT
    cost = len(unfilled) + _REST * any(parameter.kind == "rest" for parameter in parameters)
    cost += _WRONG_COUNT * any(one.default is None and one.kind == "positional" for one in unfilled)
    cost += MISMATCH * (0 < len(call.type_arguments) != scope.type_parameters)
    if "extension" in scope.flags and function.receiver is not None and parameters:
        receivers = solver.evaluate(function.path, parameters[0].declared)
        cost += _EXTENSION + _rate_values(solver, rules, receivers, v.only(function.receiver))
    for argument, position in matches:
        parameter, passed = parameters[position or 0], solver.evaluate(path, argument)
        declared = solver.evaluate(function.path, parameter.declared)
        as_item = _rate_values(solver, rules, declared, passed)
        if (
            parameter.kind == "rest"
            and len(matches) == len(parameters)
            and (arrays := [one for one in passed if isinstance(one, v.CollectionValue) and one.type == "array"])
        ):
            # An array can be passed in place of the variable arguments, as if the parameter were declared as one.
            as_array = _rate_values(solver, rules, declared, v.unite([one.elements for one in arrays]))
            as_item = min(as_item, min(as_array, _NESTED_MAX) - _REST if as_array < MISMATCH else MISMATCH)
        cost += as_item
    return cost


@reuse_results
def _rate_values(solver: Solver, rules: LanguageRules, declared: Values, passed: Values) -> int:
    costs = [
        rate_argument(solver, rules, wanted, one) + min(_NESTED_MAX, _count_differences(wanted, one, 0))
        for wanted in declared
        for one in passed
    ]
    return min(costs, default=UNDECIDED)


def _count_differences(declared: v.AbstractValue, passed: v.AbstractValue, depth: int) -> int:
    """Count the differences between two types' arguments. This breaks ties between overloads."""
    wanted = _list_type_arguments(declared)
    actual = _list_type_arguments(passed)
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


def rate_argument(solver: Solver, rules: LanguageRules, declared: v.AbstractValue, passed: v.AbstractValue) -> int:
    if declared == passed and not isinstance(passed, v.UnknownValue):
        return 0
    passed = _read_passed_type(rules, declared, passed)
    if (
        isinstance(passed, v.TypeVariableValue)
        and not passed.bound
        and not isinstance(declared, v.TypeVariableValue | v.UnknownValue)
    ):
        return UNDECIDED + 1
    if passed == v.NULL and isinstance(declared, v.ConstantValue) and not rules.is_nullable(declared.type):
        return MISMATCH
    undecided = (v.UnknownValue, v.TypeVariableValue)
    if isinstance(declared, undecided) or isinstance(passed, undecided) or passed == v.NULL:
        # A generic library method may still return whatever type the parameter has.
        return UNDECIDED + (passed == v.FOREIGN and isinstance(declared, v.InstanceValue))
    if isinstance(passed, v.InstanceValue):
        return _rate_instance(solver, rules, declared, passed)
    if isinstance(passed, v.FunctionValue | v.SignatureValue):
        return _rate_callable(solver, declared, passed)
    return _rate_outside_argument(rules, declared, passed)


def _read_passed_type(rules: LanguageRules, declared: v.AbstractValue, passed: v.AbstractValue) -> v.AbstractValue:
    if isinstance(passed, v.ClassValue) and not isinstance(declared, v.SignatureValue):
        return v.InstanceValue(passed, "constructed")
    if isinstance(passed, v.OutsideValue) and (constant := rules.find_constant_type(passed.name)) is not None:
        return v.ConstantValue(constant) if constant else v.FOREIGN
    return passed


def _rate_callable(solver: Solver, declared: v.AbstractValue, passed: v.FunctionValue | v.SignatureValue) -> int:
    if not isinstance(declared, v.SignatureValue):
        return CONVERSION if isinstance(declared, v.InstanceValue) else UNDECIDED
    parameters = solver.scope(passed).parameters if isinstance(passed, v.FunctionValue) else passed.parameters
    return CONVERSION * abs(len(parameters) - len(declared.parameters))


def _rate_instance(solver: Solver, rules: LanguageRules, declared: v.AbstractValue, passed: v.InstanceValue) -> int:
    ancestors = list_ancestors(solver, passed.type)
    wanted = declared if isinstance(declared, v.ConstantValue | v.SignatureValue) else list_types(v.only(declared))[0]
    if wanted in ancestors:
        return ancestors.index(wanted)
    if not rules.checks_argument_types:
        return MISMATCH
    if v.ANYTHING in ancestors or isinstance(declared, v.SignatureValue):
        return UNDECIDED + 1
    costs = [_rate_outside_argument(rules, declared, one) for one in ancestors if isinstance(one, v.OutsideValue)]
    # An enum or a record has a library class as its base without naming it.
    return min(costs, default=CONVERSION if _name_outside_type(declared) in _IMPLIED_BASES else MISMATCH)


def _rate_outside_argument(rules: LanguageRules, declared: v.AbstractValue, passed: v.AbstractValue) -> int:
    declared_name = _name_outside_type(declared)
    passed_name = _name_outside_type(passed)
    if not declared_name or not passed_name:
        is_functional = rules.checks_argument_types and isinstance(declared, v.SignatureValue)
        return UNDECIDED + 1 if is_functional and isinstance(passed, v.OutsideValue) else MISMATCH
    cost = rules.rate_conversion(declared_name, passed_name)
    return cost + (cost == CONVERSION and isinstance(declared, v.CONTAINERS) != isinstance(passed, v.CONTAINERS))


def _name_outside_type(value: v.AbstractValue) -> str:
    if isinstance(value, v.ConstantValue | v.LiteralValue | v.CollectionValue | v.TupleValue):
        return get_last_word(value.type)
    return get_last_word(value.name) if isinstance(value, v.OutsideValue) else ""
