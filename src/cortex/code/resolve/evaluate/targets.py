"""Resolution of the targets of a call."""

from msgspec.structs import replace

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.arguments import list_arguments
from cortex.code.resolve.evaluate.bindings import is_computed_variable
from cortex.code.resolve.evaluate.functions import (
    evaluate_bindings,
    find_protocol_methods,
    is_accessor_bound,
    run_protocol,
)
from cortex.code.resolve.evaluate.generics import select_by_arity
from cortex.code.resolve.evaluate.members import find_defined_member, find_foreign_base
from cortex.code.resolve.evaluate.names import look_up
from cortex.code.resolve.evaluate.overloads import choose_overloads
from cortex.code.resolve.evaluate.solver import Solver, value_query
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, Values, only, unite

_FUNCTION_ARGUMENTS = (ex.NameExpr, ex.AttributeExpr, ex.DefinitionExpr)


@value_query
def find_targets(solver: Solver, path: str, index: int) -> Values:
    """Find the functions, classes, external names and unknowns that a call or property access reaches."""
    call = solver.form(path).expression(index)
    if isinstance(call, ex.NameExpr | ex.AttributeExpr | ex.StoreExpr):
        return _find_accessors(solver, path, index, call)
    assert isinstance(call, ex.CallExpr)
    if call.kind in ("result", "type_of"):
        return NOTHING
    callees = solver.evaluate(path, call.callee)
    if call.kind in ("iterate", "enter", "raise"):
        return unite([_find_implicit_targets(solver, call.kind, one) for one in callees]) | (
            callees & only(v.PARAMETER)
        )
    if callees and all(isinstance(one, v.SignatureValue) and one.generated for one in callees):
        return NOTHING
    if solver.rules(path).overloads:
        callees = select_by_arity(solver, callees, len(call.type_arguments))
    targets = choose_overloads(solver, path, call, unite([_enter(solver, one) for one in callees])) or UNKNOWN
    if call.kind == "operator":
        return frozenset(
            one for one in targets if isinstance(one, v.FunctionValue | v.ClassValue) or one == v.PARAMETER
        )
    if call.kind == "call" and not any(isinstance(one, v.FunctionValue) for one in targets):
        return targets | _find_callbacks(solver, path, call, targets)
    return targets


def _find_accessors(
    solver: Solver, path: str, index: int, access: ex.NameExpr | ex.AttributeExpr | ex.StoreExpr
) -> Values:
    flag = "setter" if isinstance(access, ex.StoreExpr) else "property"
    return frozenset(
        one
        for one in evaluate_bindings(solver, look_up(solver, path, index, access))
        if isinstance(one, v.UnknownValue)
        or (isinstance(one, v.FunctionValue) and is_accessor_bound(solver, one) and flag in solver.scope(one).flags)
    )


def _find_implicit_targets(solver: Solver, kind: str, value: v.AbstractValue) -> Values:
    if kind == "raise":
        targets = _enter(solver, value) if isinstance(value, v.ClassValue) else NOTHING
        return frozenset(one for one in targets if not isinstance(one, v.OutsideValue))
    methods = find_protocol_methods(solver, value, kind)
    if kind == "enter":
        return frozenset(methods + find_protocol_methods(solver, value, "exit"))
    for iterator in run_protocol(solver, value, "iterate") or [value]:
        methods += find_protocol_methods(solver, iterator, "next")
    return frozenset(methods)


def _enter(solver: Solver, callee: v.AbstractValue) -> Values:
    match callee:
        case v.FunctionValue() | v.OutsideValue() | v.UnknownValue():
            return only(callee)
        case v.ClassValue():
            return only(callee) | find_constructors(solver, v.InstanceValue(callee, "constructed"))
        case v.SuperValue():
            return find_constructors(solver, callee)
        case v.AliasValue():
            return unite([_enter(solver, one.type) for one in callee.instances if isinstance(one, v.InstanceValue)])
    return frozenset(find_protocol_methods(solver, callee, "call"))


@value_query
def find_constructors(solver: Solver, instance: v.InstanceValue | v.SuperValue) -> Values:
    """Find an instance's constructors in the tree, or else the constructor of its external base."""
    path = instance.type.path
    rules = solver.rules(path)
    members = evaluate_bindings(
        solver, unite([find_defined_member(solver, instance, name, path) for name in rules.constructors])
    )
    if constructors := frozenset(one for one in members if isinstance(one, v.FunctionValue)):
        return constructors
    base = find_foreign_base(solver, instance.type)
    if isinstance(base, v.OutsideValue) and not base.name.startswith("<") and rules.constructors:
        return only(v.OutsideValue(f"{base.name}.{rules.constructors[0]}"))
    return NOTHING


def _find_callbacks(solver: Solver, path: str, call: ex.CallExpr, targets: Values) -> Values:
    form = solver.form(path)
    names = {one.name for one in targets if isinstance(one, v.OutsideValue)}
    if isinstance(method := form.expression(call.callee), ex.AttributeExpr):
        names.add("." + method.name)
    if names.isdisjoint(solver.rules(path).library_callers):
        return unite(
            [
                _find_named_functions(solver, path, one)
                for one in list_arguments(call)
                if isinstance(form.expression(one), _FUNCTION_ARGUMENTS)
            ]
        )
    passed = solver.evaluate_all(path, list_arguments(call))
    if solver.rules(path).overloads:
        passed |= unite([_enter(solver, one) for one in passed if isinstance(one, v.ClassValue)])
    functions = [one for one in passed if isinstance(one, v.FunctionValue) and one.role != "wrapped"]
    return frozenset(replace(one, role="callback") for one in functions) | (passed & only(v.PARAMETER))


def _find_named_functions(solver: Solver, path: str, index: int) -> Values:
    """Return the functions that an argument defines or names, with the role `passed`. Skip other arguments."""
    argument = solver.form(path).expression(index)
    if isinstance(argument, ex.NameExpr) and is_computed_variable(solver.form(path), argument):
        return NOTHING
    if isinstance(argument, ex.NameExpr | ex.AttributeExpr) and not solver.files_mentioning(
        keys.DEFINITION + argument.name, path
    ):
        return NOTHING
    values = solver.evaluate_directly(path, index)
    return frozenset(replace(one, role="passed") for one in values if isinstance(one, v.FunctionValue))
