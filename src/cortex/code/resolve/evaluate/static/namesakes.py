"""Picks among a type, a variable, a function and a prototype of one name, by how the name is used."""

from typing import Literal

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import assigned_expression
from cortex.code.resolve.evaluate.classes import listed_scopes
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import Values

_Role = Literal["type", "function", "prototype", "variable", "import"]


def select_by_use(
    solver: Solver, path: str, use: ex.NameExpr | ex.AttributeExpr | ex.StoreExpr, found: Values
) -> Values:
    """Those of the bindings that suit a use; all of them if none does."""
    roles = {one: _find_role(solver, one) for one in found}
    wanted: tuple[_Role, ...] = ("variable", "type", "import")
    if isinstance(use, ex.NameExpr) and use.is_type:
        wanted = ("type", "import")
    elif not isinstance(use, ex.StoreExpr) and use.is_called:
        wanted = ("function", "import", "type") if solver.rules(path).constructors else ("function", "import")
    for choice in (wanted, ("function",)):
        if chosen := frozenset(one for one in found if roles[one] in choice):
            return chosen
    prototypes = [one for one in found if roles[one] == "prototype" and isinstance(one, v.BindingValue)]
    return v.unite([_find_qualified_definitions(solver, one) for one in prototypes]) or found


def may_be_called(solver: Solver, found: Values) -> bool:
    """Whether a call may mean one of these bindings. A variable that holds no function does not hide a method."""
    return any(
        not isinstance(one, v.BindingValue)
        or _find_role(solver, one) != "variable"
        or any(
            isinstance(value, v.FunctionValue | v.SignatureValue | v.TypeVariableValue)
            for value in solver.evaluate_directly(one.path, one.expression)
        )
        for one in found
    )


def _find_role(solver: Solver, found: v.AbstractValue) -> _Role:
    if not isinstance(found, v.BindingValue):
        return "import"
    form = solver.form(found.path)
    match assigned_expression(form, found.expression):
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
    """The definitions `void space::name() {}` of a function that a namespace only declares."""
    assignment = solver.form(prototype.path).expression(prototype.expression)
    assert isinstance(assignment, ex.AssignExpr)
    namespace = solver.form(prototype.path).scope(assignment.scope).namespace
    return frozenset(
        v.FunctionValue(one.path, one.scope)
        for one in listed_scopes(solver, keys.DEFINITION + assignment.name, prototype.path)
        if namespace
        and v.NamespaceValue(namespace)
        in solver.evaluate(one.path, solver.form(one.path).scope(solver.scope(one).parent or 0).extends)
    )
