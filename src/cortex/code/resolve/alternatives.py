"""The certainty of a call through a variable or field that may hold several functions, in a language with types."""

from cortex.code.form import expressions as ex
from cortex.code.form.encoding import Form
from cortex.code.resolve.edges import Certainty
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import get_assigned_expression
from cortex.code.resolve.evaluate.names import look_up
from cortex.code.resolve.evaluate.solver import Solver

_DEPTH_MAX = 4


def rate_indirect_call(solver: Solver, path: str, callee: int, target: v.FunctionValue) -> Certainty:
    """Rate a call that does not name its target. If a caller can supply another function, it depends on an argument."""
    values = solver.evaluate(path, callee)
    use = solver.form(path).expression(callee)
    has_rival = any(
        isinstance(one, v.FunctionValue) and (one.path, one.scope) != (target.path, target.scope) for one in values
    )
    if not has_rival and not any(
        isinstance(one, v.SignatureValue | v.UnknownValue | v.InstanceValue) for one in values
    ):
        return "certain"
    found = look_up(solver, path, callee, use) if isinstance(use, ex.NameExpr | ex.AttributeExpr) else v.NOTHING
    assigned = [
        (solver.form(one.path), get_assigned_expression(solver.form(one.path), one.expression))
        for one in found
        if isinstance(one, v.BindingValue)
    ]
    if any(_reads_parameter(form, value, 0) for form, value in assigned):
        return "argument"
    is_alias = len(assigned) == 1 and isinstance(assigned[0][1], ex.DeclaredExpr | ex.ImportExpr | ex.NameExpr)
    return "certain" if is_alias and not has_rival else "possible"


def _reads_parameter(form: Form, value: ex.Expression, depth: int) -> bool:
    """Check whether a value may be a parameter or one of its members, as in `options.log ?? print`."""
    if isinstance(value, ex.ParameterExpr):
        return True
    inner: list[int] = []
    if isinstance(value, ex.UnionExpr):
        inner = list(value.options)
    elif isinstance(value, ex.DeclaredExpr | ex.AssignExpr):
        inner = [value.value]
    elif isinstance(value, ex.AttributeExpr):
        return _reads_parameter(form, form.expression(value.owner), depth)
    elif isinstance(value, ex.NameExpr):
        scope = form.scope(value.scope)
        while value.name not in scope.bindings and scope.parent:
            scope = form.scope(scope.parent)
        inner = [one.expression for one in scope.bindings.get(value.name, ())[:1]]
    return depth < _DEPTH_MAX and any(_reads_parameter(form, form.expression(one), depth + 1) for one in inner)
