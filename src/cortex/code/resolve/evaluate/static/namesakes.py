"""Selection among a type, variable, function and prototype with the same name, based on how the name is used."""

from typing import Literal

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import get_assigned_expression
from cortex.code.resolve.evaluate.classes import find_owners, find_scopes_by_key, has_same_parameters
from cortex.code.resolve.evaluate.functions import evaluate_bindings
from cortex.code.resolve.evaluate.members import find_defined_member
from cortex.code.resolve.evaluate.overloads import list_parameter_types
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import Values

_Role = Literal["type", "function", "prototype", "variable", "import"]


def select_by_use(
    solver: Solver, path: str, use: ex.NameExpr | ex.AttributeExpr | ex.StoreExpr, bindings: Values
) -> Values:
    """Select the bindings that suit a use, or all of them if none does."""
    roles = {one: _find_role(solver, one) for one in bindings}
    # In a language without constructors, a type is rarely a value.
    types: tuple[_Role, ...] = ("type",) if solver.rules(path).constructors else ()
    wanted: tuple[_Role, ...] = ("variable", *types, "import")
    if isinstance(use, ex.NameExpr) and use.is_type:
        wanted = ("type", "import")
    elif not isinstance(use, ex.StoreExpr) and use.is_called:
        wanted = ("function", *types, "import")
    for choice in (wanted, ("function",)):
        if chosen := frozenset(one for one in bindings if roles[one] in choice):
            return chosen
    prototypes = [one for one in bindings if roles[one] == "prototype" and isinstance(one, v.BindingValue)]
    return v.unite([_find_qualified_definitions(solver, one) for one in prototypes]) or bindings


def find_declared_function(solver: Solver, prototype: v.FunctionValue) -> v.FunctionValue:
    """Find the definition for a prototype, or return the prototype if the tree has none."""
    path = prototype.path
    scope = solver.scope(prototype)
    namespace = solver.form(path).scope(scope.parent or 0).namespace
    owners = find_owners(solver, path, scope.parent or 0) if namespace is None else [v.NamespaceValue(namespace)]
    form = solver.form(path)
    names = [
        one.name for one in map(form.expression, form.list_consumers(scope.start)) if isinstance(one, ex.AssignExpr)
    ]
    members = v.unite([find_defined_member(solver, owner, name, path) for owner in owners for name in names])
    use = ex.NameExpr(scope.name, 0, 0, 0, is_called=True)
    matches = [
        (one.path, one.scope)
        for one in evaluate_bindings(solver, select_by_use(solver, path, use, members))
        if isinstance(one, v.FunctionValue)
        and has_same_parameters(list_parameter_types(solver, one), list_parameter_types(solver, prototype))
    ]
    return v.FunctionValue(*min(matches)) if matches else prototype


def may_be_called(solver: Solver, bindings: Values) -> bool:
    """Check whether any of these bindings is callable. A variable that holds no function does not shadow a method."""
    return any(
        not isinstance(one, v.BindingValue)
        or _find_role(solver, one) != "variable"
        or any(
            isinstance(value, v.FunctionValue | v.SignatureValue | v.TypeVariableValue)
            for value in solver.evaluate_directly(one.path, one.expression)
        )
        for one in bindings
    )


def _find_role(solver: Solver, binding: v.AbstractValue) -> _Role:
    if not isinstance(binding, v.BindingValue):
        return "import"
    form = solver.form(binding.path)
    match get_assigned_expression(form, binding.expression):
        case ex.DefinitionExpr(scope=index):
            scope = form.scope(index)
            if scope.kind != "function":
                return "type"
            return (
                "variable" if "property" in scope.flags else "prototype" if "declaration" in scope.flags else "function"
            )
        case ex.SignatureExpr(generated=True):
            return "function"
        case ex.TypeExpr() | ex.TypeParameterExpr():
            return "type"
        case ex.ImportExpr():
            return "import"
    return "variable"


def _find_qualified_definitions(solver: Solver, prototype: v.BindingValue) -> Values:
    """Find definitions like `void space::name() {}` for a function that a namespace only declares."""
    assignment = solver.form(prototype.path).expression(prototype.expression)
    assert isinstance(assignment, ex.AssignExpr)
    namespace = solver.form(prototype.path).scope(assignment.scope).namespace
    return frozenset(
        v.FunctionValue(one.path, one.scope)
        for one in find_scopes_by_key(solver, keys.DEFINITION + assignment.name, prototype.path)
        if namespace
        and v.NamespaceValue(namespace)
        in solver.evaluate(one.path, solver.form(one.path).scope(solver.scope(one).parent or 0).extends)
    )
