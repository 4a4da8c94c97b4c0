"""Conversion of call targets to edges, each with a certainty."""

from collections.abc import Iterator

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.encoding import Form
from cortex.code.form.expressions import find_last_name
from cortex.code.resolve.edges import Certainty, CodeEdge, EdgeKind
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import get_assigned_expression
from cortex.code.resolve.evaluate.call_sites import (
    Definition,
    select_definition,
)
from cortex.code.resolve.evaluate.classes import find_scopes_by_key
from cortex.code.resolve.evaluate.names import look_up
from cortex.code.resolve.evaluate.overloads import is_overload_ambiguous
from cortex.code.resolve.evaluate.solver import Site, Solver
from cortex.code.resolve.evaluate.targets import find_targets
from cortex.code.resolve.evaluate.values import UNKNOWNS
from cortex.code.resolve.guesses import Use, is_unknown, is_unlikely, may_refer_to
from cortex.code.resolve.hierarchy import list_overriders, may_dispatch
from cortex.code.resolve.rust.guesses import is_dispatched

# If more files than this define a name, a call on an unknown receiver gets one edge without a target.
SAME_NAME_FILES_MAX = 12

_Access = ex.CallExpr | ex.NameExpr | ex.AttributeExpr | ex.StoreExpr
_ROLE_KINDS: dict[str, EdgeKind] = {"wrapped": "decorated", "callback": "callback", "passed": "callback"}

_DEPTH_MAX = 4


class SiteLinker:
    """A builder of the edges that start at a call, or at an access that may run a property."""

    def __init__(self, solver: Solver, site: Site) -> None:
        self.solver = solver
        self.path, self.index = site
        access = solver.form(self.path).expression(self.index)
        assert isinstance(access, _Access)
        self.access = access
        self.callee = solver.form(self.path).expression(access.callee) if isinstance(access, ex.CallExpr) else access
        self.name = self.callee.name if isinstance(self.callee, ex.NameExpr | ex.AttributeExpr | ex.StoreExpr) else ""

    def link(
        self, target: Definition | None, certainty: Certainty, kind: EdgeKind = "call", name: str = ""
    ) -> CodeEdge:
        unit = None if target is None else self.solver.unit_id(target.path, target.scope)
        if kind == "call" and isinstance(target, v.ClassValue):
            kind = "instantiate"
        elif kind == "call" and not isinstance(self.access, ex.CallExpr):
            kind = "property"
        return CodeEdge(
            self.solver.unit_id(self.path, self.access.scope), unit, self.access.line, certainty, kind, name
        )

    def link_entered(self, target: Definition) -> CodeEdge:
        role = target.role if isinstance(target, v.FunctionValue) else "direct"
        certainty: Certainty = "certain"
        if (
            isinstance(target, v.FunctionValue)
            and self.solver.rules(self.path).overloads
            and is_overload_ambiguous(self.solver, target, find_targets(self.solver, self.path, self.index))
        ):
            return self.link(target, "possible", "overload")
        if role == "passed":
            certainty = "possible"
        elif self.solver.level and not select_definition(
            self.solver.at_level(0, find_targets, self.path, self.index), target
        ):
            certainty = "argument"
        elif (
            role == "direct"
            and isinstance(target, v.FunctionValue)
            and isinstance(self.access, ex.CallExpr)
            and not isinstance(self.callee, ex.SubscriptExpr)
            and self.solver.rules(self.path).is_type_checked(self.path)
            and self.solver.scope(target).name not in (self.name, "constructor")
        ):
            with self.solver.without_parameters():
                certainty = _rate_indirect_call(self.solver, self.path, self.access.callee, target)
        return self.link(target, certainty, _ROLE_KINDS.get(role, "call"))

    def link_guess(self, target: Definition) -> CodeEdge:
        is_rust = self.solver.rules(self.path).family == "rust" and isinstance(self.access, ex.CallExpr)
        is_dispatch = is_rust and is_dispatched(self.solver, self.path, self.solver.call(self.path, self.index).callee)
        return self.link(target, "possible", "dispatch" if is_dispatch else "call")

    def is_unresolved(self, targets: v.Values) -> bool:
        is_spelled = not isinstance(self.access, ex.CallExpr) or self.access.kind in ("call", "decorate")
        return is_spelled and not targets.isdisjoint(UNKNOWNS)

    def is_unlikely(self, definition: Definition) -> bool:
        if isinstance(self.access, ex.CallExpr):
            return is_unlikely(self.solver, self.path, self.access.callee, self.access, definition)
        return is_unlikely(self.solver, self.path, self.index, None, definition)

    def may_match_by_name(self, definition: Definition) -> bool:
        scope = self.solver.scope(definition)
        call = self.access if isinstance(self.access, ex.CallExpr) else None
        return (
            self.name == scope.name
            and isinstance(self.callee, Use)
            and _is_access_compatible(scope.flags, self.access)
            and may_refer_to(
                self.solver, (self.path, call.callee if call else self.index), self.callee, call, definition
            )
        )


def _is_access_compatible(flags: tuple[str, ...], access: _Access) -> bool:
    return "setter" in flags if isinstance(access, ex.StoreExpr) else "setter" not in flags or "property" in flags


def find_callee_edges(
    solver: Solver, path: str, scope: int, *, nested: bool, possible: bool = True
) -> Iterator[CodeEdge]:
    """Find the calls made by a scope and its lambdas. With `nested`, include all definitions inside it.

    Without `possible`, skip overrides, properties and matches by name. An unresolved call then has no target.
    """
    form = solver.form(path)
    for index, expression in form.read_scope(scope):
        if (
            isinstance(expression, _Access)
            and (possible or isinstance(expression, ex.CallExpr))
            and (nested or _runs_in(solver, path, expression.scope, scope))
            and _may_call(solver, path, expression)
        ):
            solver.check_deadline()
            call = SiteLinker(solver, (path, index))
            targets = find_targets(solver, path, index)
            yield from (call.link_entered(one) for one in targets if isinstance(one, Definition))
            yield from (call.link(None, "outside", name=one.name) for one in targets if isinstance(one, v.OutsideValue))
            if possible:
                yield from _link_possible_callees(call, targets)
            elif isinstance(expression, ex.CallExpr) and call.is_unresolved(targets):
                yield call.link(None, "possible", name=call.name)


def _runs_in(solver: Solver, path: str, inner: int, outer: int) -> bool:
    while inner != outer and (scope := solver.form(path).scope(inner)).name.startswith("<lambda"):
        inner = scope.parent or 0
    return inner == outer


def _may_call(solver: Solver, path: str, access: _Access) -> bool:
    if isinstance(access, ex.CallExpr):
        return True
    if isinstance(access, ex.NameExpr) and not solver.rules(path).implicit_receiver:
        return False
    return bool(solver.files_mentioning(keys.ACCESSOR + access.name, path))


def _link_possible_callees(call: SiteLinker, targets: v.Values) -> Iterator[CodeEdge]:
    solver = call.solver
    for target in targets:
        if isinstance(target, v.FunctionValue) and target.receiver is not None:
            overriders = list_overriders(solver, v.FunctionValue(target.path, target.scope))
            yield from (
                call.link(one, "possible", "dispatch") for one in overriders if may_dispatch(solver, target, one)
            )
    if isinstance(call.access, ex.CallExpr) and call.is_unresolved(targets):
        candidates = [one for one in _list_matches_by_name(call) if is_unknown(solver, call.path, targets, one)]
        candidates = [one for one in candidates if not call.is_unlikely(one)]
        yield from (call.link_guess(one) for one in candidates)
        if not candidates:
            yield call.link(
                None, "possible", name=find_last_name(solver.form(call.path).expression, call.access.callee) or "?"
            )


def _list_matches_by_name(call: SiteLinker) -> list[Definition]:
    solver = call.solver
    key = keys.DEFINITION + call.name
    if len(solver.files_mentioning(key, call.path)) > SAME_NAME_FILES_MAX:
        return []
    scopes = find_scopes_by_key(solver, key, call.path)
    definitions = [one for scope in scopes for one in solver.evaluate(scope.path, solver.scope(scope).start)]
    return [one for one in definitions if isinstance(one, Definition) and call.may_match_by_name(one)]


def _rate_indirect_call(solver: Solver, path: str, callee: int, target: v.FunctionValue) -> Certainty:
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
