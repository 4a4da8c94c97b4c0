"""The search for references to a symbol: calls, reads, assignments, imports, annotations and base lists."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from cortex.code.form import expressions as ex
from cortex.code.resolve.call_edges import SiteLinker
from cortex.code.resolve.edges import Certainty, CodeEdge, EdgeKind
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import get_assigned_expression, is_computed_variable
from cortex.code.resolve.evaluate.call_sites import (
    Definition,
    find_definition_uses,
    find_uses,
    is_local,
    select_definition,
)
from cortex.code.resolve.evaluate.functions import evaluate_bindings
from cortex.code.resolve.evaluate.names import NamedExpression, look_up
from cortex.code.resolve.evaluate.overloads import has_wrong_count
from cortex.code.resolve.evaluate.solver import Site, Solver
from cortex.code.resolve.evaluate.targets import find_targets
from cortex.code.resolve.guesses import UNLIKELY_EDGES_MAX, is_unknown, is_unlikely, may_accept_call, may_refer_to
from cortex.code.resolve.hierarchy import may_dispatch, may_replace_member
from cortex.code.units import UnitId

_REEXPORTS_MAX = 20


def find_reference_edges(
    solver: Solver, unit: UnitId, definition: Definition | None, guesses: bool = True, nearest: int = 0
) -> Iterator[CodeEdge]:
    """Find the references to a function or class, or to a variable if `definition` is None."""
    if definition:
        return _link_definition_uses(solver, unit, definition, guesses, nearest)
    return _link_uses(solver, unit, None, _find_variable_uses(solver, unit))


def _link_definition_uses(
    solver: Solver, unit: UnitId, definition: Definition, guesses: bool, nearest: int
) -> Iterator[CodeEdge]:
    unlikely: list[CodeEdge] = []
    is_used = False
    uses = find_definition_uses(solver, definition, guesses=guesses, nearest=nearest)
    if solver.rules(unit.path).overloads:
        uses = (use for use in uses if not _is_call_of_other(solver, use, definition))
    for edge in _link_uses(solver, unit, definition, uses, unlikely):
        is_used |= edge.kind != "import"
        yield edge
    if not is_used and not nearest:
        yield from unlikely[:UNLIKELY_EDGES_MAX]


def _is_call_of_other(solver: Solver, use: Site, definition: Definition) -> bool:
    call = _find_call(solver, *use)
    return call is not None and has_wrong_count(solver, use[0], call, definition)


def find_variable_calls(solver: Solver, unit: UnitId) -> Iterator[CodeEdge]:
    with solver.without_parameters():
        calls = (site for site in _find_variable_uses(solver, unit) if _find_call(solver, *site))
        yield from (edge for edge in _link_uses(solver, unit, None, calls) if edge.kind == "call")


def _find_variable_uses(solver: Solver, unit: UnitId) -> Iterator[Site]:
    form = solver.form(unit.path)
    name = form.unit(unit.ordinal).name
    declaration = form.expression(form.unit(unit.ordinal).expression)
    if isinstance(declaration, ex.AssignExpr) and form.scope(declaration.scope).kind == "function":
        # Only its own file can use a variable that a component does not export.
        return ((unit.path, use) for use in form.list_uses(name) if isinstance(form.expression(use), ex.NameExpr))
    return find_uses(solver, unit.path, name)


def _link_uses(
    solver: Solver,
    unit: UnitId,
    definition: Definition | None,
    uses: Iterable[Site],
    unlikely: list[CodeEdge] | None = None,
) -> Iterator[CodeEdge]:
    """Link the uses that refer to a symbol. Unlikely uses of a definition are added to `unlikely` instead."""
    declared = solver.form(unit.path).unit(unit.ordinal)
    # A local variable shadows an outer definition, so it does not need to be evaluated.
    is_shared = definition and not is_local(solver, definition) and not solver.rules(unit.path).static_types
    certainties: dict[v.Values, Certainty | None] = {}
    for path, index in uses:
        use = solver.form(path).expression(index)
        assert isinstance(use, NamedExpression)
        if is_shared and isinstance(use, ex.NameExpr) and is_computed_variable(solver.form(path), use):
            continue
        bindings = look_up(solver, path, index, use)
        if bindings not in certainties:
            certainties[bindings] = (
                _rate_definition(solver, bindings, definition)
                if definition
                else _rate_variable(solver, bindings, (unit.path, declared.expression))
            )
        certainty = certainties[bindings]
        if (
            certainty is not None
            and definition
            and (chosen := _link_overload(solver, (path, index), definition)) is not None
        ):
            yield from (replace(edge, target=unit) for edge in chosen)
            continue
        if (
            certainty is None
            and use.name == declared.name
            and _is_doubtful(solver, (path, index), use, bindings, definition)
        ):
            certainty = "possible"
        if certainty is None:
            continue
        edge = CodeEdge(solver.unit_id(path, use.scope), unit, use.line, certainty, _classify(solver, path, index, use))
        is_guess = certainty == "possible"
        if (
            is_guess
            and unlikely is not None
            and definition
            and is_unlikely(solver, path, index, _find_call(solver, path, index), definition)
        ):
            unlikely.append(edge)
        else:
            yield edge


def _link_overload(solver: Solver, use: Site, definition: Definition) -> list[CodeEdge] | None:
    """Link a use to an overload only if the call's arguments match it. Return None if the use is not such a call."""
    path, index = use
    form = solver.form(use[0])
    if not (solver.rules(path).overloads and isinstance(definition, v.FunctionValue)):
        return None
    for consumer in form.list_consumers(index):
        call = form.expression(consumer)
        if isinstance(call, ex.CallExpr) and call.callee == index and call.kind == "call":
            targets = find_targets(solver, path, consumer)
            names = {solver.scope(one).name for one in targets if isinstance(one, v.FunctionValue)}
            linker = SiteLinker(solver, (path, consumer))
            if entered := select_definition(targets, definition):
                return list(map(linker.link_entered, entered))
            if any(isinstance(one, v.FunctionValue) and may_dispatch(solver, one, definition) for one in targets):
                return [linker.link(definition, "possible")]
            if solver.scope(definition).name in names or not may_accept_call(solver, path, call, definition):
                return []
    return None


def _is_doubtful(
    solver: Solver, site: Site, use: NamedExpression, bindings: v.Values, definition: Definition | None
) -> bool:
    path = site[0]
    if not bindings.isdisjoint(v.UNKNOWNS):
        return definition is None or (
            is_unknown(solver, path, bindings, definition)
            and may_refer_to(solver, site, use, _find_call(solver, *site), definition)
        )
    return (
        definition is not None
        and isinstance(use, ex.AttributeExpr)
        and may_replace_member(solver, path, use, definition)
    )


def _rate_definition(solver: Solver, bindings: v.Values, definition: Definition) -> Certainty | None:
    values = evaluate_bindings(solver, bindings)
    if select_definition(values, definition):
        return "certain"
    return (
        "possible"
        if any(isinstance(one, v.FunctionValue) and may_dispatch(solver, one, definition) for one in values)
        else None
    )


def _rate_variable(solver: Solver, candidates: v.Values, declaration: Site) -> Certainty | None:
    """Return "certain" if a lookup, after following imports, reaches any assignment to the declared variable."""
    variable = solver.form(declaration[0]).expression(declaration[1])
    if not isinstance(variable, ex.AssignExpr):
        return "certain" if evaluate_bindings(solver, candidates) & solver.evaluate(*declaration) else None
    assignments = {
        (declaration[0], one.expression)
        for one in solver.form(declaration[0]).scope(variable.scope).bindings[variable.name]
    }
    for _ in range(_REEXPORTS_MAX):
        bindings = [(one.path, one.expression) for one in candidates if isinstance(one, v.BindingValue)]
        if not bindings:
            break
        if not assignments.isdisjoint(bindings):
            return "certain"
        candidates = v.unite([_follow_import(solver, *binding) for binding in bindings])
    return None


def _follow_import(solver: Solver, path: str, binding: int) -> v.Values:
    value = get_assigned_expression(solver.form(path), binding)
    return look_up(solver, path, binding, value) if isinstance(value, ex.ImportExpr) else v.NOTHING


def _find_call(solver: Solver, path: str, callee: int) -> ex.CallExpr | None:
    form = solver.form(path)
    for call in map(form.expression, form.list_consumers(callee)):
        if isinstance(call, ex.CallExpr) and call.callee == callee and call.kind in ("call", "decorate"):
            return call
    return None


def _classify(solver: Solver, path: str, index: int, use: NamedExpression) -> EdgeKind:
    if isinstance(use, ex.ImportExpr):
        return "import"
    if isinstance(use, ex.StoreExpr):
        return "write"
    if _find_call(solver, path, index):
        return "call"
    form = solver.form(path)
    bases = [(base, form.expression(base)) for base in form.scope(use.scope).bases]
    return (
        "inherit"
        if index in [one.type if isinstance(one, ex.InstanceExpr) else base for base, one in bases]
        else "read"
    )
