"""The search for the callers of a function or class. At a limit, the remaining candidates are reported as possible."""

from collections.abc import Iterator
from itertools import chain, islice

from msgspec.structs import replace

from cortex.code.form import expressions as ex
from cortex.code.form.expressions import find_last_name
from cortex.code.resolve.call_edges import SiteLinker
from cortex.code.resolve.edges import CodeEdge
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import is_top_level_name
from cortex.code.resolve.evaluate.call_sites import (
    CallSearch,
    Definition,
    list_declaring_classes,
    select_definition,
)
from cortex.code.resolve.evaluate.classes import list_ancestors, list_few_descendants
from cortex.code.resolve.evaluate.members import find_foreign_base
from cortex.code.resolve.evaluate.overloads import has_wrong_count
from cortex.code.resolve.evaluate.solver import Site, Solver
from cortex.code.resolve.evaluate.targets import find_targets
from cortex.code.resolve.guesses import UNLIKELY_EDGES_MAX, is_unknown, may_accept_call, may_refer_to
from cortex.code.resolve.hierarchy import find_outside_trait, list_overridden, may_dispatch, may_replace_member
from cortex.code.resolve.rust.creations import find_creation_edges

# Following a parameter is expensive, because it needs the callers of another function. A query follows this many calls
# found by name, and as many found by value flow. Other calls are reported as possible.
FOLLOWED_CANDIDATES_MAX = 12
FALLBACK_EDGES_MAX = 50

_CARRIERS = (ex.MappingExpr, ex.SequenceExpr, ex.UnionExpr, ex.DeclaredExpr)


def find_caller_edges(
    solver: Solver, definition: Definition, guesses: bool = True, nearest: int = 0
) -> Iterator[CodeEdge]:
    finder = _CallerFinder(solver, definition, guesses, nearest)
    with solver.without_parameters():
        yield from finder.link_candidates()
    yield from finder.follow_parameters()
    with solver.without_parameters():
        yield from finder.link_fallbacks()


class _CallerFinder:
    """One search for callers, in three steps: link candidates, follow parameters, and add fallback edges."""

    def __init__(self, solver: Solver, definition: Definition, guesses: bool, nearest: int) -> None:
        self.solver = solver
        self.definition = definition
        self.search = CallSearch(solver, definition, thorough=True, guesses=guesses, nearest=nearest)
        self._followed_max = FOLLOWED_CANDIDATES_MAX if solver.level else 0
        self._postponed_named: list[Site] = []
        self._postponed_indirect: list[Site] = []
        self._unresolved_indirect: list[Site] = []
        self._unlikely: list[CodeEdge] = []
        self._top_level_targets: dict[tuple[str, str], v.Values] = {}
        self._has_callers = self._has_sure_callers = self._has_indirect_callers = False

    def link_candidates(self) -> Iterator[CodeEdge]:
        for site in self.search.find_calls():
            call = SiteLinker(self.solver, site)
            is_indirect = site in self.search.indirect
            if (
                not is_indirect
                and isinstance(call.access, ex.CallExpr)
                and has_wrong_count(self.solver, call.path, call.access, self.definition)
            ):
                continue
            targets = find_targets(self.solver, *site) if is_indirect else self._find_named_targets(call)
            if v.PARAMETER in targets:
                postponed = self._postponed_indirect if is_indirect else self._postponed_named
                if len(postponed) < self._followed_max:
                    postponed.append(site)
                    continue
                self.search.flow.is_complete &= not is_indirect
            yield from self._link(call, targets)

    def _find_named_targets(self, call: SiteLinker) -> v.Values:
        """Find a call's targets. All calls of a top-level name in one file have the same targets, so cache them."""
        solver = self.solver
        rules = self.solver.rules(call.path)
        is_plain = (
            isinstance(call.access, ex.CallExpr)
            and call.access.kind == "call"
            and not rules.overloads
            and not rules.implicit_receiver
        )
        if not (
            is_plain and isinstance(call.callee, ex.NameExpr) and is_top_level_name(solver.form(call.path), call.callee)
        ):
            return find_targets(solver, call.path, call.index)
        if (call.path, call.name) not in self._top_level_targets:
            targets = find_targets(solver, call.path, call.index)
            if any(isinstance(one, v.FunctionValue) and one.role in ("callback", "passed") for one in targets):
                return targets
            self._top_level_targets[call.path, call.name] = targets
        return self._top_level_targets[call.path, call.name]

    def follow_parameters(self) -> Iterator[CodeEdge]:
        for site in self._postponed_named + self._postponed_indirect:
            yield from self._link(SiteLinker(self.solver, site), find_targets(self.solver, *site))

    def link_fallbacks(self) -> Iterator[CodeEdge]:
        """If the value could not be tracked, report the places that pass it on as possible callers."""
        solver = self.solver
        definition = self.definition
        search = self.search
        if search.nearest and not self._has_callers:  # the other files may have some
            return
        is_function = search.named == [definition] and isinstance(definition, v.FunctionValue)
        if not self._has_callers or (is_function and not (search.flow.is_complete and self._has_indirect_callers)):
            yield from _link_handovers(search, has_callers=self._has_callers)
        trait = find_outside_trait(solver, definition)
        if trait and search.guesses and not self._has_sure_callers:
            yield from islice(_link_creations(solver, definition), FALLBACK_EDGES_MAX)
        if self._has_callers or not search.guesses:
            return
        yield from self._unlikely[:UNLIKELY_EDGES_MAX]
        doubtful = [site for site in search.doubtful_escapes if _may_pass_on(solver, site, definition)]
        for site in ([] if search.escapes else self._unresolved_indirect + doubtful)[:FALLBACK_EDGES_MAX]:
            yield SiteLinker(solver, site).link(definition, "possible", "callback")
        if "override" in solver.scope(definition).flags and not trait:
            yield from _link_outside_dispatch(solver, definition)
        if solver.rules(definition.path).is_called_implicitly(solver.scope(definition).name):
            yield from islice(_link_instantiations(solver, definition), FALLBACK_EDGES_MAX)

    def _link(self, call: SiteLinker, targets: v.Values) -> list[CodeEdge]:
        site = call.path, call.index
        edges = _link_candidate(call, targets, self.search)
        if edges and not select_definition(targets, self.definition) and all(map(call.is_unlikely, self.search.named)):
            self._unlikely += edges
            return []
        self._has_callers |= bool(edges)
        self._has_sure_callers |= any(edge.certainty != "possible" for edge in edges)
        if site in self.search.indirect:
            self._has_indirect_callers |= any(edge.certainty != "possible" for edge in edges)
            if site in self.search.flow.called and call.is_unresolved(targets):
                self._unresolved_indirect.append(site)
        return edges


def _may_pass_on(solver: Solver, site: Site, definition: Definition) -> bool:
    """Check a read of a member of an unknown owner. With checked types it is mostly a field, and only a reference."""
    path, index = site
    rules = solver.rules(site[0])
    use = solver.form(path).expression(index)
    return (
        isinstance(use, ex.AttributeExpr)
        and not rules.is_type_checked(path)
        and (use.is_called or not rules.has_closed_classes)
        and is_unknown(solver, path, solver.evaluate(path, index), definition)
        and may_refer_to(solver, site, use, None, definition)
    )


def _link_outside_dispatch(solver: Solver, method: Definition) -> Iterator[CodeEdge]:
    """If a method overrides one from external code, report its enclosing symbol as a possible caller."""
    owners = list_declaring_classes(solver, method)
    if not list_overridden(solver, method) and all(find_foreign_base(solver, cls) for cls in owners):
        source = solver.unit_id(method.path, solver.scope(method).parent or 0)
        target = solver.unit_id(method.path, method.scope)
        yield CodeEdge(source, target, solver.form(method.path).unit(target.ordinal).line, "possible", "dispatch")


def _link_instantiations(solver: Solver, method: Definition) -> Iterator[CodeEdge]:
    """If a method may be called implicitly, report each instantiation of its class as a possible caller."""
    target = solver.unit_id(method.path, method.scope)
    for cls in list_declaring_classes(solver, method):
        for subclass in (cls, *(list_few_descendants(solver, cls) or ())):
            for edge in find_caller_edges(solver, subclass):
                yield replace(edge, target=target, certainty="possible", kind="instantiate")


def _link_creations(solver: Solver, method: Definition) -> Iterator[CodeEdge]:
    """Report the places that create a Rust type, because `{}`, `?`, `for` and `into()` call its methods implicitly."""
    target = solver.unit_id(method.path, method.scope)
    seen = {target}
    for cls in list_declaring_classes(solver, method):
        for edge in chain(find_caller_edges(solver, cls), find_creation_edges(solver, cls)):
            # With one edge for each function, the limit covers more of them.
            if edge.kind == "instantiate" and edge.source not in seen:
                seen.add(edge.source)
                yield replace(edge, target=target, certainty="possible")


def _link_handovers(search: CallSearch, *, has_callers: bool) -> Iterator[CodeEdge]:
    solver = search.solver
    definition = search.definition
    for site in search.escapes:
        if not _is_inert_use(solver, site):
            yield SiteLinker(solver, site).link(definition, "possible", "callback")
    path = definition.path
    scope = solver.scope(definition)
    if not has_callers and _is_handed_over(solver, (path, scope.start)):
        source = solver.unit_id(path, scope.parent or 0)
        target = solver.unit_id(path, definition.scope)
        yield CodeEdge(source, target, solver.form(path).unit(scope.unit).line, "possible", "callback")


def _link_candidate(call: SiteLinker, targets: v.Values, search: CallSearch) -> list[CodeEdge]:
    solver = call.solver
    definition = search.definition
    if entered := select_definition(targets, definition):
        return [call.link_entered(target) for target in entered]
    if any(_may_run_instead(call, target, definition) for target in targets):
        return [call.link(definition, "possible", "dispatch")]
    is_unresolved = call.is_unresolved(targets) and is_unknown(solver, call.path, targets, definition)
    if (is_unresolved or _may_be_stored_externally(call, targets)) and any(map(call.may_match_by_name, search.named)):
        return [call.link_guess(definition)]
    if (
        isinstance(call.callee, ex.AttributeExpr)
        and call.may_match_by_name(definition)
        and may_replace_member(solver, call.path, call.callee, definition)
    ):
        return [call.link(definition, "possible", "dispatch")]
    return []


def _may_be_stored_externally(call: SiteLinker, targets: v.Values) -> bool:
    """Check for a call like `request.user.greet()`, where `request` is external but `user` may be from the tree."""
    rules = call.solver.rules(call.path)
    owners = [part for one in targets if isinstance(one, v.OutsideValue) for part in one.name.split(".")[:-2]]
    return not rules.static_types and any(map(rules.is_outside_class, owners))


def _may_run_instead(call: SiteLinker, target: v.AbstractValue, method: Definition) -> bool:
    solver = call.solver
    if isinstance(target, v.OutsideValue):
        base, _, name = target.name.rpartition(".")
        owners = list_declaring_classes(solver, method) if name == solver.scope(method).name else ()
        return (
            name not in solver.rules(method.path).constructors
            and any(v.OutsideValue(base) in list_ancestors(solver, cls) for cls in owners)
            and (not isinstance(call.access, ex.CallExpr) or may_accept_call(solver, call.path, call.access, method))
        )
    return isinstance(target, v.FunctionValue) and (
        may_dispatch(solver, target, method) or _may_implement(solver, target, method)
    )


def _may_implement(solver: Solver, called: v.FunctionValue, method: Definition) -> bool:
    """Check whether `called` is a structural interface's method, and `method` implements it in an object literal."""
    form = solver.form(method.path)
    scope = solver.scope(method)
    return (
        scope.name == solver.scope(called).name
        and any("structural" in solver.scope(cls).flags for cls in list_declaring_classes(solver, called))
        and any(isinstance(form.expression(index), ex.MappingExpr) for index in form.list_consumers(scope.start))
    )


def _is_inert_use(solver: Solver, site: Site) -> bool:
    """Check whether a use of a function only exports or unpacks it, or reads a property that was set on it."""
    form = solver.form(site[0])
    rules = solver.rules(site[0])
    if not rules.module_value:
        return False
    use = form.expression(site[1])
    match _list_destinations(solver, site)[-1:]:
        case [ex.AssignExpr(name=name)] if isinstance(use, ex.AttributeExpr) and use.name == name:
            # The variable has the function's name, so the search by name finds its uses.
            return True
        case [ex.AssignExpr(name=name, scope=0)]:
            is_alias = isinstance(form.expression(form.list_consumers(site[1])[0]), ex.AssignExpr)
            return is_alias or name in (rules.default_export, rules.module_value)
        case [ex.StoreExpr(owner=owner)]:
            return find_last_name(form.expression, owner) == rules.module_value
        case [ex.AttributeExpr(name=name)]:
            return "." + name not in rules.library_results
    return False


def _is_handed_over(solver: Solver, site: Site) -> bool:
    """Check whether a function is passed, returned or stored on an external object right where it is defined."""
    for destination in _list_destinations(solver, site):
        if isinstance(destination, ex.CallExpr) and destination.kind == "call":
            return True
        if isinstance(destination, ex.ReturnExpr | ex.StoreItemExpr):
            return True
        if isinstance(destination, ex.StoreExpr):
            owners = solver.evaluate(site[0], destination.owner)
            return any(isinstance(owner, v.UnknownValue | v.OutsideValue) for owner in owners)
    return False


def _list_destinations(solver: Solver, site: Site) -> list[ex.Expression]:
    form = solver.form(site[0])
    carriers = [site[1]]
    destinations = []
    for carrier in carriers:
        for index in form.list_consumers(carrier):
            expression = form.expression(index)
            if not isinstance(expression, _CARRIERS):
                destinations.append(expression)
            elif index not in carriers:
                carriers.append(index)
    return destinations
