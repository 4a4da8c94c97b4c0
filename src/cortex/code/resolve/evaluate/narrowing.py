"""Narrowing of a receiver's values by the type tests that it has passed, as in `if (isCart(item)) item.total()`."""

from cortex.code.form import expressions as ex
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import get_assigned_expression
from cortex.code.resolve.evaluate.classes import find_class_bindings, list_ancestors
from cortex.code.resolve.evaluate.members import find_foreign_base, find_members
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, UNKNOWNS, Values, only, unite


def find_narrowed_members(solver: Solver, path: str, owners: Values, member: ex.AttributeExpr) -> Values:
    """Look up a member on the owners that pass its test. If none of them has it, a type was too vague to narrow."""
    narrowed = _narrow(solver, path, owners, member.test)
    members = find_members(solver, narrowed, member.name, path)
    if narrowed == UNKNOWN or members - UNKNOWNS:
        return members
    return find_members(solver, owners, member.name, path)


def _narrow(solver: Solver, path: str, values: Values, index: int) -> Values:
    test = solver.form(path).expression(index)
    assert isinstance(test, ex.TestExpr)
    if test.kind == "all":
        for part in test.operands:
            values = _narrow(solver, path, values, part)
        return values
    if test.kind == "any":
        return unite([_narrow(solver, path, values, part) for part in test.operands])
    return _apply_test(solver, path, values, test)


def _apply_test(solver: Solver, path: str, values: Values, test: ex.TestExpr) -> Values:
    instances = {one for one in values if isinstance(one, v.InstanceValue)}
    is_union = len({one.type for one in instances}) > 1
    if test.kind in ("tag", "member"):
        return values - {one for one in instances if is_union and _fails(solver, path, one.type, test)}
    types = solver.evaluate(path, test.operands[0])
    if test.kind == "guard":
        types = unite([_read_guarded_types(solver, one, test.name) for one in types])
    if not types or any(isinstance(one, v.UnknownValue | v.TypeVariableValue) for one in types):
        # The test may select some classes of a union, so none of them is certain.
        return UNKNOWN if is_union and types and types <= UNKNOWNS else values
    if test.holds:
        return unite([_intersect(solver, one, types) for one in values]) or types
    # A type with an object literal in it is usually an intersection, which a value of the class may still fail.
    if any(isinstance(one, v.LiteralValue) for one in types):
        return values
    return values - {one for one in instances if _is_subtype(solver, one, types)}


def _read_guarded_types(solver: Solver, guard: v.AbstractValue, name: str) -> Values:
    if not isinstance(guard, v.FunctionValue):
        return UNKNOWN if isinstance(guard, v.UnknownValue) and name != ex.GUARDED_RECEIVER else NOTHING
    return solver.evaluate_all(guard.path, [one.expression for one in solver.scope(guard).bindings.get(name, ())])


def _is_structural(solver: Solver, expected: v.AbstractValue) -> bool:
    """Check for an interface or object type, which does not say which class a value has."""
    if isinstance(expected, v.InstanceValue):
        return "structural" in solver.scope(expected.type).flags
    return isinstance(expected, v.LiteralValue)


def _is_subtype(solver: Solver, instance: v.InstanceValue, types: Values) -> bool:
    ancestors = list_ancestors(solver, instance.type)
    return any(isinstance(one, v.InstanceValue) and one.type in ancestors for one in types)


def _intersect(solver: Solver, value: v.AbstractValue, types: Values) -> Values:
    if isinstance(value, v.UnknownValue):
        return only(value) if any(_is_structural(solver, one) for one in types) else types
    if not isinstance(value, v.InstanceValue) or _is_subtype(solver, value, types):
        return only(value)
    subtypes = [one for one in types if isinstance(one, v.InstanceValue) and _is_subtype(solver, one, only(value))]
    return frozenset(subtypes or [value for one in types if _may_conform(solver, value.type, one)])


def _may_conform(solver: Solver, cls: v.ClassValue, expected: v.AbstractValue) -> bool:
    """Check whether a class may have a type that it does not name as a base."""
    if isinstance(expected, v.InstanceValue):
        scope = solver.scope(expected.type)
        required = [name for name in scope.bindings if name.isidentifier() and ex.OPTIONAL + name not in scope.bindings]
        return "structural" in scope.flags and all(find_class_bindings(solver, cls, name, 0) for name in required)
    if isinstance(expected, v.ConstantValue | v.CollectionValue):
        return isinstance(expected, v.CollectionValue) and find_foreign_base(solver, cls) is not None
    return True


def _fails(solver: Solver, path: str, cls: v.ClassValue, test: ex.TestExpr) -> bool:
    """Check whether a class certainly fails a test such as `"name" in value` or `value.name === "tag"`."""
    sites = find_class_bindings(solver, cls, test.name, 0)
    if test.kind == "member":
        if test.holds:
            return not sites and find_foreign_base(solver, cls) is None
        return bool(sites) and not find_class_bindings(solver, cls, ex.OPTIONAL + test.name, 0)
    own = _read_tag(solver, *sites[0]) if len(sites) == 1 else ""
    expected = solver.form(path).expression(test.operands[0])
    if not own or not isinstance(expected, ex.ConstantExpr) or not isinstance(expected.value, str):
        return False
    return own.startswith(".") == expected.value.startswith(".") and (own == expected.value) != test.holds


def _read_tag(solver: Solver, path: str, binding: int) -> str:
    """Read a field's string or number, or its enum member as `.Name`. Return "" if it may have other values."""
    form = solver.form(path)
    value = get_assigned_expression(form, binding)
    if isinstance(value, ex.DeclaredExpr):
        value = form.expression(value.declared)
    if isinstance(value, ex.InstanceExpr):
        value = form.expression(value.type)
    if isinstance(value, ex.AttributeExpr):
        return "." + value.name
    return str(value.value) if isinstance(value, ex.ConstantExpr) and value.value is not None else ""
