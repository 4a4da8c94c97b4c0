"""Evaluation of the results of calls."""

from msgspec.structs import replace

from cortex.code.form import expressions as ex
from cortex.code.form.expressions import find_last_name
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.arguments import infer_type_arguments, read_argument
from cortex.code.resolve.evaluate.functions import (
    find_own_result,
    find_protocol_methods,
    list_returned_parameters,
    list_signatures,
    run_protocol,
)
from cortex.code.resolve.evaluate.generics import specialise
from cortex.code.resolve.evaluate.library import find_library_result
from cortex.code.resolve.evaluate.overloads import choose_overloads
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.targets import find_constructors
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, UNKNOWNS, Values, only, unite


def evaluate_call(solver: Solver, path: str, index: int, call: ex.CallExpr) -> Values:
    callees = solver.evaluate(path, call.callee)
    if call.kind == "enter":
        return unite([_enter_context(solver, one) for one in callees])
    if call.kind in ("iterate", "raise"):
        return callees
    if call.kind == "type_of":
        return frozenset(
            v.SignatureValue((), _call_function(solver, path, call, one)) if isinstance(one, v.FunctionValue) else one
            for one in callees
        )
    callees = choose_overloads(solver, path, call, callees)
    if solver.rules(path).is_type_checked(path) and any(
        isinstance(one, v.SignatureValue) and v.is_specific(one.result) for one in callees
    ):
        callees -= UNKNOWNS
    wrapped = [one for one in callees if isinstance(one, v.FunctionValue) and one.role != "direct"]
    if wrapped and solver.level:
        # A wrapper is shared by many functions, so following its parameter would mix up their results.
        result = solver.evaluate_directly(path, index) - UNKNOWNS
        result |= unite([_call_function(solver, path, call, one) for one in wrapped])
    else:
        result = unite([_call_value(solver, path, call, one) for one in callees])
    return _decorate(solver, solver.evaluate_all(path, call.arguments), result) if call.kind == "decorate" else result


def _enter_context(solver: Solver, context: v.AbstractValue) -> Values:
    if isinstance(context, v.CollectionValue):
        return context.elements
    if isinstance(context, v.InstanceValue | v.UnknownValue):
        return run_protocol(solver, context, "enter") or only(context)
    return UNKNOWN


def _decorate(solver: Solver, originals: Values, result: Values) -> Values:
    """Apply a decorator. Return the original function, plus the decorator's wrapper if that is known."""
    wrappers = frozenset(one for one in result if isinstance(one, v.FunctionValue | v.InstanceValue))
    if not wrappers:
        return originals
    is_transparent = any(
        isinstance(one, v.FunctionValue) and "transparent" in solver.scope(one).flags for one in wrappers
    )
    return wrappers | {
        replace(one, role="transparent" if is_transparent and one.role != "wrapped" else "wrapped")
        for one in originals - wrappers
        if isinstance(one, v.FunctionValue)
    }


def _call_value(solver: Solver, path: str, call: ex.CallExpr, callee: v.AbstractValue) -> Values:
    match callee:
        case v.FunctionValue():
            return _call_function(solver, path, call, callee)
        case v.ClassValue():
            return only(_construct(solver, path, call, callee))
        case v.OutsideValue() | v.UnknownValue():
            return find_library_result(solver, path, call, callee)
        case v.AliasValue():
            return callee.instances
        case v.SignatureValue():
            return callee.result
        case v.ConstantValue():
            return NOTHING
    return (
        unite([_call_function(solver, path, call, one) for one in find_protocol_methods(solver, callee, "call")])
        or unite([one.result for one in list_signatures(solver, only(callee))])
        or UNKNOWN
    )


def _call_function(solver: Solver, path: str, call: ex.CallExpr, function: v.FunctionValue) -> Values:
    scope = solver.scope(function)
    in_generic_type = isinstance(function.receiver, v.ClassValue) and solver.scope(function.receiver).type_parameters
    inferred = (
        infer_type_arguments(solver, path, call, function)
        if scope.type_parameters or in_generic_type or "extension" in scope.flags
        else {}
    )
    result = specialise(solver, find_own_result(solver, function.path, function.scope), function.receiver, inferred)
    for _, position in list_returned_parameters(solver, function.path, function.scope):
        default = scope.parameters[position].default or ex.OPAQUE
        result |= read_argument(solver, path, call, function, position) or solver.evaluate(function.path, default)
    return result


def _construct(solver: Solver, path: str, call: ex.CallExpr, cls: v.ClassValue) -> v.InstanceValue:
    if is_own_class_call(solver, path, call):
        return v.InstanceValue(cls, "receiver")
    instance = v.InstanceValue(cls, "constructed")
    if call.type_arguments:
        return replace(instance, arguments=tuple(solver.evaluate(path, one) for one in call.type_arguments))
    arguments = [NOTHING] * solver.scope(cls).type_parameters
    for constructor in find_constructors(solver, instance) if arguments else ():
        if isinstance(constructor, v.FunctionValue):
            for variable, values in infer_type_arguments(solver, path, call, constructor).items():
                if (variable.path, variable.scope) == (cls.path, cls.scope):
                    arguments[variable.position] |= values
    return replace(instance, arguments=tuple(arguments))


def is_own_class_call(solver: Solver, path: str, call: ex.CallExpr) -> bool:
    read = solver.form(path).expression
    return (
        isinstance(read(call.callee), ex.ReceiverExpr)
        or find_last_name(read, call.callee) in solver.rules(path).own_class_names
    )
