"""The rules that exclude a match by name. Each states something that the language forbids, so no real use is lost."""

from cortex.code.form import expressions as ex
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.call_sites import Definition, is_local
from cortex.code.resolve.evaluate.overloads import may_take_arguments
from cortex.code.resolve.evaluate.solver import Solver

Use = ex.NameExpr | ex.AttributeExpr | ex.StoreExpr | ex.ImportExpr


def may_refer_to(solver: Solver, path: str, use: Use, call: ex.CallExpr | None, definition: Definition) -> bool:
    """Check whether an unresolved use of a definition's name may mean that definition. `call` calls the use."""
    scope, rules = solver.scope(definition), solver.rules(path)
    if is_local(solver, definition):
        return path == definition.path and isinstance(use, ex.NameExpr)
    if not solver.rules(definition.path).can_access(path, definition.path, scope.name, scope.flags):
        return False
    is_member = solver.form(definition.path).scope(scope.parent or 0).kind in ("class", "extension")
    if isinstance(use, ex.NameExpr) and is_member and not rules.implicit_receiver and call is not None:
        return False
    owner_kind = use.owner_kind if isinstance(use, ex.AttributeExpr) else ""
    if owner_kind == "value" and not _takes_receiver(solver, definition, is_member=is_member):
        return False
    if call is not None and rules.checks_argument_count and isinstance(definition, v.FunctionValue):
        return may_take_arguments(solver, path, call, definition)
    return True


def _takes_receiver(solver: Solver, definition: Definition, *, is_member: bool) -> bool:
    flags = solver.scope(definition).flags
    return isinstance(definition, v.FunctionValue) and ("extension" in flags or (is_member and "static" not in flags))
