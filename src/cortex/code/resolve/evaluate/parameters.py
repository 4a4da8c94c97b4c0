"""Evaluation of parameters from their declared type, or else from the arguments that callers pass."""

from itertools import islice

from msgspec.structs import replace

from cortex.code.form import expressions as ex
from cortex.code.form.expressions import find_last_name
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.arguments import infer_type_arguments, list_arguments, match_arguments, read_argument
from cortex.code.resolve.evaluate.bindings import get_definition_flags
from cortex.code.resolve.evaluate.call_sites import (
    CallSearch,
    is_constructor,
    is_local,
    list_declaring_classes,
    select_definition,
)
from cortex.code.resolve.evaluate.classes import list_few_descendants
from cortex.code.resolve.evaluate.foreign import forget_origin, has_foreign_result
from cortex.code.resolve.evaluate.functions import evaluate_bindings, is_final, list_signatures, read_elements
from cortex.code.resolve.evaluate.generics import find_receivers, specialise
from cortex.code.resolve.evaluate.members import find_defined_member, find_members
from cortex.code.resolve.evaluate.solver import FOLLOWED_FILES_MAX, Site, Solver
from cortex.code.resolve.evaluate.targets import find_targets
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, UNKNOWNS, Values, only, unite, widen

FOLLOWED_CALLS_MAX = 60


def evaluate_parameter(solver: Solver, path: str, _index: int, expression: ex.ParameterExpr) -> Values:
    function = v.FunctionValue(path, expression.scope)
    scope = solver.scope(function)
    if expression.position == ex.LAMBDA_RECEIVER:
        return _infer_from_callee(solver, function, expression.position) or UNKNOWN
    parameter = scope.parameters[expression.position]
    if parameter.kind == "receiver" and not parameter.declared:
        return find_receivers(solver, path, scope.parent or 0, "class" if "class_method" in scope.flags else "instance")
    declared = (
        solver.evaluate(path, parameter.declared)
        if parameter.declared
        else _infer_from_callee(solver, function, expression.position)
    )
    if parameter.kind in ("rest", "keyword_rest"):
        if is_final(solver, path, declared) or (declared == UNKNOWN and solver.rules(path).checks_argument_types):
            return (
                v.collect("array" if solver.rules(path).overloads else "tuple", declared)
                if parameter.kind == "rest"
                else v.collect("dict", declared, UNKNOWN)
            )
        declared = NOTHING
    if is_final(solver, path, declared) or declared == only(v.FOREIGN):
        return declared
    default = NOTHING if parameter.default is None else solver.evaluate(path, parameter.default) - {v.NULL}
    passed = (
        solver.at_level(solver.level - 1, _find_passed, function, expression.position)
        if solver.level
        else only(v.PARAMETER)
    )
    return (declared - UNKNOWNS) | default | passed or UNKNOWN


def _find_passed(solver: Solver, function: v.FunctionValue, position: int) -> Values:
    sites = solver.ask(_list_entering_calls, solver.level, (function,), ())
    passed = [] if sites else [UNKNOWN]
    for path, index in sites:
        entered = select_definition(find_targets(solver, path, index), function)
        passed += [
            _read_passed(solver, (path, index), one, position) for one in entered if isinstance(one, v.FunctionValue)
        ] or [UNKNOWN]
    return widen(forget_origin(unite(passed)))


def _read_passed(solver: Solver, site: Site, function: v.FunctionValue, position: int) -> Values:
    path, index = site
    call = solver.form(path).expression(index)
    if isinstance(call, ex.StoreExpr):
        return solver.evaluate(path, call.value)
    if not isinstance(call, ex.CallExpr) or function.role == "passed":
        return UNKNOWN
    if function.role == "callback":
        return (
            _read_library_elements(solver, path, call) or UNKNOWN
            if solver.rules(path).element_callers is None
            else UNKNOWN
        )
    return read_argument(solver, path, call, function, position)


def _list_entering_calls(solver: Solver, function: v.FunctionValue) -> tuple[Site, ...]:
    """List the certain and possible calls of a function. Return () if there are too many to follow."""
    if _is_widely_used(solver, function):
        return ()
    candidates = list(islice(CallSearch(solver, function, thorough=False).find_calls(), FOLLOWED_CALLS_MAX + 1))
    if len(candidates) > FOLLOWED_CALLS_MAX:
        return ()
    return tuple(site for site in candidates if _may_enter(solver, site, function))


def _may_enter(solver: Solver, site: Site, function: v.FunctionValue) -> bool:
    targets = find_targets(solver, *site)
    is_named = find_last_name(solver.form(site[0]).expression, site[1]) == solver.scope(function).name
    return bool(select_definition(targets, function)) or (is_named and not targets.isdisjoint(UNKNOWNS))


def _is_widely_used(solver: Solver, function: v.FunctionValue) -> bool:
    names = [] if is_local(solver, function) else [solver.scope(function).name]
    protocols = solver.rules(function.path).protocols.values()
    if is_constructor(solver, function) or any(solver.scope(function).name in methods for methods in protocols):
        names = []
        for cls in list_declaring_classes(solver, function):
            if (descendants := list_few_descendants(solver, cls)) is None:
                return True
            names += [solver.scope(one).name for one in (cls, *descendants)]
    return len({path for name in names for path in solver.files_mentioning(name, function.path)}) > FOLLOWED_FILES_MAX


def _read_library_elements(solver: Solver, path: str, call: ex.CallExpr) -> Values:
    """Return the values that a library function passes to its callback: elements of its receiver or arguments."""
    method = solver.form(path).expression(call.callee)
    owners = solver.evaluate_all(path, [method.owner] if isinstance(method, ex.AttributeExpr) else call.arguments)
    return read_elements(
        solver, frozenset(one for one in owners if isinstance(one, v.CONTAINERS) or one == v.PARAMETER)
    )


def _infer_from_callee(solver: Solver, function: v.FunctionValue, position: int) -> Values:
    path = function.path
    definition = solver.scope(function).start
    types = [_read_parameter_type(solver, one, position) for one in _find_declared_types(solver, path, definition)]
    for index in solver.form(path).list_consumers(definition):
        call = solver.form(path).expression(index)
        if not isinstance(call, ex.CallExpr) or call.kind != "call" or definition not in list_arguments(call):
            continue
        for callee in find_targets(solver, path, index):
            if isinstance(callee, v.OutsideValue):
                types.append(_infer_from_library(solver, function, position, call, callee))
            elif isinstance(callee, v.FunctionValue) and callee.role == "direct":
                expected = _find_expected_type(solver, path, call, callee, definition)
                types += [_read_parameter_type(solver, one, position) for one in expected]
    if not any(types) and solver.rules(path).is_type_checked(path):
        return _infer_from_context(solver, path, definition, position)
    return unite(types)


def _infer_from_context(solver: Solver, path: str, definition: int, position: int) -> Values:
    """Infer a parameter of a function that is passed to a callee of which only the type is known, or to a library."""
    form = solver.form(path)
    types = []
    holders = [one for one in form.list_consumers(definition) if isinstance(form.expression(one), ex.MappingExpr)]
    for holder in holders:
        expected = _find_member_types(solver, path, holder, definition)
        types += [_read_parameter_type(solver, one, position) - UNKNOWNS for one in expected]
    for argument in (definition, *holders):
        for call in map(form.expression, form.list_consumers(argument)):
            if not isinstance(call, ex.CallExpr) or call.kind != "call" or argument not in call.arguments:
                continue
            callees = solver.evaluate_directly(path, call.callee)
            others = replace(call, arguments=tuple(one for one in call.arguments if one != argument))
            if callees and all(
                isinstance(one, v.OutsideValue | v.UnknownValue) and has_foreign_result(solver, path, others, one)
                for one in callees
            ):
                types.append(only(v.FOREIGN))
            elif argument == definition:
                expected = _list_expected_types(solver, callees, call.arguments.index(argument))
                types += [_read_parameter_type(solver, one, position) - UNKNOWNS for one in expected]
    return widen(unite(types))


def _find_member_types(solver: Solver, path: str, holder: int, member: int, depth: int = 0) -> Values:
    """Find the declared type of an object literal's member, from the type that the literal's context expects."""
    form = solver.form(path)
    literal = form.expression(holder)
    assert isinstance(literal, ex.MappingExpr)
    key = next((form.expression(key) for key, value in literal.pairs if key and value == member), None)
    if not isinstance(key, ex.ConstantExpr) or not isinstance(key.value, str):
        return NOTHING
    owners = _find_literal_types(solver, path, holder, depth) - UNKNOWNS
    records = [one.elements for one in owners if isinstance(one, v.CollectionValue)]
    objects = frozenset(one for one in owners if isinstance(one, v.InstanceValue | v.LiteralValue))
    members = evaluate_bindings(solver, find_members(solver, objects, key.value, path))
    return unite(records) | {
        _describe_method(solver, one) if isinstance(one, v.FunctionValue) else one for one in members
    }


def _describe_method(solver: Solver, method: v.FunctionValue) -> v.SignatureValue:
    declared = [solver.evaluate(method.path, one.declared) for one in solver.scope(method).parameters]
    return v.SignatureValue(tuple(specialise(solver, one, method.receiver, {}) for one in declared), NOTHING)


def _find_literal_types(solver: Solver, path: str, literal: int, depth: int) -> Values:
    """Find the types expected of an object literal by its declaration, a callee, or the literal that contains it."""
    form = solver.form(path)
    types = [_find_declared_types(solver, path, literal)]
    for index in form.list_consumers(literal):
        consumer = form.expression(index)
        if isinstance(consumer, ex.MappingExpr) and depth < v.TYPE_DEPTH_MAX:
            types.append(_find_member_types(solver, path, index, literal, depth + 1))
        elif isinstance(consumer, ex.CallExpr) and consumer.kind == "call" and literal in consumer.arguments:
            types += [
                solver.evaluate(callee.path, solver.scope(callee).parameters[place].declared)
                for callee in solver.at_level(0, find_targets, path, index)
                if isinstance(callee, v.FunctionValue) and callee.role == "direct"
                if (place := dict(match_arguments(solver, consumer, callee)).get(literal)) is not None
            ]
    return unite(types)


def _list_expected_types(solver: Solver, callees: Values, place: int) -> Values:
    """List the types that any signature of the callees has for an argument. The last parameter may be a rest."""
    declared = unite(
        [unite(one.parameters[place : place + 1] or one.parameters[-1:]) for one in list_signatures(solver, callees)]
    )
    return declared | read_elements(solver, frozenset(one for one in declared if isinstance(one, v.CONTAINERS)))


def _find_declared_types(solver: Solver, path: str, definition: int) -> Values:
    """Find a function's declared type, from the variable that holds it or the function that returns it."""
    form = solver.form(path)
    declared = []
    for consumer in map(form.expression, form.list_consumers(definition)):
        if isinstance(consumer, ex.DeclaredExpr):
            declared.append(consumer.declared)
        elif isinstance(consumer, ex.ReturnExpr):
            declared.append(form.scope(consumer.scope).declared_result)
    return solver.evaluate_all(path, declared)


def _infer_from_library(
    solver: Solver, function: v.FunctionValue, position: int, call: ex.CallExpr, callee: v.OutsideValue
) -> Values:
    callers = solver.rules(function.path).element_callers
    if callers is None:
        return _read_library_elements(solver, function.path, call) if position == 0 else NOTHING
    if position == ex.LAMBDA_RECEIVER or "." + callee.name.rpartition(".")[2] not in callers:
        return NOTHING
    elements = _read_library_elements(solver, function.path, call)
    return read_elements(solver, elements, position) if len(solver.scope(function).parameters) > 1 else elements


def _find_expected_type(solver: Solver, path: str, call: ex.CallExpr, callee: v.FunctionValue, argument: int) -> Values:
    scope = solver.scope(callee)
    position = dict(match_arguments(solver, call, callee))[argument]
    if position is None:
        return NOTHING
    inferred = infer_type_arguments(solver, path, call, callee, without=argument) if scope.type_parameters else {}
    declared = solver.evaluate(callee.path, scope.parameters[position].declared)
    bounds = [solver.evaluate(one.path, one.bound) for one in declared if isinstance(one, v.TypeVariableValue)]
    return specialise(solver, declared.union(*bounds), callee.receiver, inferred)


def _read_parameter_type(solver: Solver, expected: v.AbstractValue, position: int) -> Values:
    if isinstance(expected, v.SignatureValue):
        return (
            expected.receiver if position == ex.LAMBDA_RECEIVER else unite(expected.parameters[position : position + 1])
        )
    if not isinstance(expected, v.InstanceValue):
        return NOTHING
    if signatures := list_signatures(solver, only(expected)):
        return unite([_read_parameter_type(solver, one, position) for one in signatures])
    names = _list_abstract_names(solver, expected.type)
    members = find_defined_member(solver, expected, names[0], expected.type.path) if len(names) == 1 else NOTHING
    declared = [
        solver.evaluate(method.path, parameter.declared)
        for method in evaluate_bindings(solver, members)
        if isinstance(method, v.FunctionValue)
        for parameter in [one for one in solver.scope(method).parameters if one.kind != "receiver"][
            position : position + 1
        ]
    ]
    return specialise(solver, unite(declared), expected, {})


def _list_abstract_names(solver: Solver, interface: v.ClassValue) -> list[str]:
    """List the names that a lambda must implement: an interface's only member, or else its abstract methods."""
    form = solver.form(interface.path)
    members = solver.scope(interface).bindings
    names = [name for name, bindings in members.items() if bindings[0].visibility == "scope"]
    if len(names) == 1:
        return names
    return [
        name for name in names if any("abstract" in get_definition_flags(form, one.expression) for one in members[name])
    ]
