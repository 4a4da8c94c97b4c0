"""Lookup of members that a type gets from elsewhere: extension functions, and functions stored in its fields."""

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.languages.rules import CONVERSION, MISMATCH
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.classes import find_owners, find_scopes_by_key, list_ancestors, list_types
from cortex.code.resolve.evaluate.members import find_foreign_base
from cortex.code.resolve.evaluate.modules import find_namespace_member
from cortex.code.resolve.evaluate.overloads import rate_argument
from cortex.code.resolve.evaluate.solver import FOLLOWED_FILES_MAX, Solver, structure_query, value_query
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, Values, only, unite

_RECEIVERS = (v.InstanceValue, v.OutsideValue, v.ConstantValue, v.TypeVariableValue, v.SignatureValue, *v.CONTAINERS)


def find_extension_functions(solver: Solver, owners: Values, name: str, path: str) -> Values:
    """Find the extension functions with this name that accept one of the owners. An uncertain match adds an unknown."""
    files = solver.files_mentioning(keys.RECEIVER + name, path)
    if not files:
        return NOTHING
    functions = unite(
        [
            _bind_receiver(solver, function, owner)
            for function in _list_extension_functions(solver, name, files[0])
            if function.path == path or not _is_private(solver, function)
            for owner in owners
            if isinstance(owner, _RECEIVERS) and owner != v.NULL
        ]
    )
    return functions - UNKNOWN or functions


@structure_query
def _list_extension_functions(solver: Solver, name: str, path: str) -> tuple[v.ScopeValue, ...]:
    """List the extension functions of a name, except those that are ordinary members of a class in the tree."""
    functions = []
    for function in find_scopes_by_key(solver, keys.RECEIVER + name, path):
        parent = solver.scope(function).parent or 0
        if solver.form(function.path).scope(parent).kind != "extension" or not find_owners(
            solver, function.path, parent
        ):
            functions.append(function)
    return tuple(functions)


def _is_private(solver: Solver, function: v.ScopeValue) -> bool:
    scope = solver.scope(function)
    parent = solver.form(function.path).scope(scope.parent or 0)
    return parent.kind == "function" or all(one.visibility == "file" for one in parent.bindings.get(scope.name, ()))


def _bind_receiver(solver: Solver, function: v.ScopeValue, owner: v.AbstractValue) -> Values:
    result = NOTHING
    for declared in solver.evaluate_all(function.path, [one.declared for one in solver.scope(function).parameters[:1]]):
        cost = rate_argument(
            solver, solver.rules(function.path), _replace_by_bound(solver, declared), _replace_by_bound(solver, owner)
        )
        # The inheritance between external types is unknown.
        is_derived = isinstance(owner, v.InstanceValue) and find_foreign_base(solver, owner.type) is not None
        if isinstance(declared, v.OutsideValue) and cost >= CONVERSION:
            result |= UNKNOWN if cost < MISMATCH or is_derived else NOTHING
        elif cost < (CONVERSION if isinstance(declared, v.ConstantValue) else MISMATCH):
            return only(v.FunctionValue(function.path, function.scope, owner))
    return result


def find_by_arguments(solver: Solver, path: str, callee: int, name: str) -> Values:
    """Find the functions with this name in the namespaces of the arguments' classes (argument-dependent lookup)."""
    calls = [
        one
        for one in map(solver.form(path).expression, solver.form(path).list_consumers(callee))
        if isinstance(one, ex.CallExpr)
    ]
    namespaces = {
        solver.form(cls.path).scope(solver.scope(cls).parent or 0).namespace
        for call in calls
        for cls in list_types(solver.evaluate_all(path, call.arguments))
        if isinstance(cls, v.ClassValue)
    }
    return unite([find_namespace_member(solver, namespace, name, path) for namespace in namespaces if namespace])


def _replace_by_bound(solver: Solver, value: v.AbstractValue) -> v.AbstractValue:
    bounds = solver.evaluate(value.path, value.bound) if isinstance(value, v.TypeVariableValue) else NOTHING
    return next(iter(bounds)) if len(bounds) == 1 and isinstance(next(iter(bounds)), v.InstanceValue) else value


@value_query
def find_stored_functions(solver: Solver, path: str, binding: int) -> Values:
    """Find the functions that the tree assigns to a field of function type."""
    field = solver.form(path).expression(binding)
    if not isinstance(field, ex.AssignExpr) or len(solver.files_mentioning(field.name, path)) > FOLLOWED_FILES_MAX:
        return NOTHING
    owners = set(find_owners(solver, path, field.scope))
    stored = []
    for file, index in solver.find_sites(field.name, path):
        store = solver.form(file).expression(index)
        if isinstance(store, ex.StoreExpr) and any(
            isinstance(one, v.ClassValue) and not owners.isdisjoint(list_ancestors(solver, one))
            for one in list_types(solver.evaluate_directly(file, store.owner))
        ):
            stored.append(solver.evaluate(file, store.value))
    return frozenset(one for one in unite(stored) if isinstance(one, v.FunctionValue) or one == v.PARAMETER)
