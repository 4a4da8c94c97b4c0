"""Tracking of values whose type is unknown, but is known to be outside the tree.

A library cannot name the tree's types. It returns one only as a type argument, which must come from the call's
receiver, arguments or explicit type arguments.
"""

from cortex.code.form import expressions as ex
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import Values


def may_hold_own_type(values: Values, depth: int = 0) -> bool:
    """Check whether any value may be of a type of the tree, or have such a type among its type arguments."""
    return not values or depth > v.TYPE_DEPTH_MAX or any(_may_hold_own_type(one, depth + 1) for one in values)


def _may_hold_own_type(value: v.AbstractValue, depth: int) -> bool:
    match value:
        case v.OutsideValue():
            return value.holds_own_type
        case v.CollectionValue():
            return may_hold_own_type(value.elements | (value.keys or v.NOTHING), depth)
        case v.TupleValue():
            return may_hold_own_type(v.unite(value.items), depth)
    return not isinstance(value, v.ConstantValue) and value != v.FOREIGN


def passes_own_type(solver: Solver, path: str, call: ex.CallExpr) -> bool:
    operands = (*call.type_arguments, *call.arguments, *[value for _, value in call.keywords])
    return any(may_hold_own_type(solver.evaluate_directly(path, one)) for one in operands)


def has_foreign_result(solver: Solver, path: str, call: ex.CallExpr, callee: v.OutsideValue | v.UnknownValue) -> bool:
    rules = solver.rules(path)
    if not rules.tracks_outside_types:
        return False
    if isinstance(callee, v.OutsideValue) and rules.returns_outside_type(callee.name):
        return True
    is_method = isinstance(solver.form(path).expression(call.callee), ex.AttributeExpr)
    # A bare name may be a method that a class inherits from a generic library class.
    if may_hold_own_type(v.only(callee)) or (rules.implicit_receiver and not is_method):
        return False
    name = callee.name if isinstance(callee, v.OutsideValue) else ""
    if name and not rules.is_library_name(name):
        return False
    return (is_method and not rules.may_be_generic(name)) or not passes_own_type(solver, path, call)


def forget_origin(values: Values) -> Values:
    """Make a foreign value unknown, because it was converted to a type that is not resolved."""
    return values - {v.FOREIGN} | v.UNKNOWN if v.FOREIGN in values else values
