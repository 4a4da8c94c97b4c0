"""The resolver's public interface: queries about the edges of a tree."""

import functools
import sys
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Hashable, Iterable, Iterator

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.keys import join_names
from cortex.code.languages import registry
from cortex.code.languages.tree_view import TreeView
from cortex.code.resolve import hierarchy
from cortex.code.resolve.cache import PROCESS_CACHE, ResolverCache
from cortex.code.resolve.call_edges import find_callee_edges
from cortex.code.resolve.caller_edges import find_caller_edges
from cortex.code.resolve.edges import CERTAINTIES, CallGraph, Certainty, CodeEdge, EdgeKind, EdgeList
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.call_sites import Definition, list_common_names
from cortex.code.resolve.evaluate.evaluators import EVALUATORS
from cortex.code.resolve.evaluate.modules import find_import_candidates, find_module
from cortex.code.resolve.evaluate.names import look_up
from cortex.code.resolve.evaluate.solver import ResolutionTimeout, RulesLookup, Site, Solver
from cortex.code.resolve.evaluate.static.namesakes import find_declared_function
from cortex.code.resolve.evaluate.values import FunctionValue
from cortex.code.resolve.references import find_reference_edges, find_variable_calls
from cortex.code.resolve.rust.evaluators import RUST_EVALUATORS
from cortex.code.units import MODULE_UNIT, UnitId

GRAPH_LEVEL = 3
DEEP_GRAPH_FILES_MAX = 300
FOLLOWING_GRAPH_FILES_MAX = 1_000
_RECENT_UNITS_MAX = 50
_EVALUATORS_BY_FAMILY = {"": EVALUATORS, "rust": RUST_EVALUATORS}
_NO_UNIT = UnitId("", 0)
# The edge kinds that the call graph includes: those from call expressions to functions.
_GRAPH_KINDS = frozenset({"call", "callback", "dispatch", "overload"})


class Resolver:
    """Edge queries for one state of a tree. Create a new resolver after any change. Creating one reads no files.

    `level` is how many times a parameter is followed to its callers' arguments. `deadline` is a `time.monotonic` value.
    At the deadline, a query returns the edges found so far, and repeating it continues from there. Without `guesses`,
    uses on unknown receivers may be omitted, since they are the same for all methods of one name. With
    `nearest`, a query reads only that many files for each of `common_names`, so its result is incomplete.
    """

    def __init__(
        self,
        tree: TreeView,
        rules_for: RulesLookup = registry.find_language_rules,
        cache: ResolverCache = PROCESS_CACHE,
    ) -> None:
        self._solver = Solver(tree, rules_for, _EVALUATORS_BY_FAMILY, cache)
        self._lock = threading.Lock()
        # The symbols whose callers were requested most recently. They guide background work and never affect results.
        self.recent_units: deque[UnitId] = deque(maxlen=_RECENT_UNITS_MAX)

    def callers(
        self, unit: UnitId, level: int = 1, *, guesses: bool = True, nearest: int = 0, deadline: float | None = None
    ) -> EdgeList:
        if level and guesses and not nearest and unit not in self.recent_units:
            self.recent_units.append(unit)
        return self._run_query(_find_callers, (unit, guesses, nearest), deadline, level)

    def common_names(self, unit: UnitId, *, deadline: float | None = None) -> EdgeList:
        """Find a function's or class's very common names, each as an edge without a target."""
        return self._run_query(_find_common_names, (unit,), deadline)

    def callees(self, unit: UnitId, level: int = 1, *, deadline: float | None = None) -> EdgeList:
        return self._run_query(_find_unit_calls, (unit,), deadline, level)

    def calls_in(self, path: str, level: int = 1, *, deadline: float | None = None) -> EdgeList:
        return self._run_query(_find_file_calls, (path,), deadline, level)

    def references(
        self, unit: UnitId, *, guesses: bool = True, nearest: int = 0, deadline: float | None = None
    ) -> EdgeList:
        """Find the references to a symbol, including calls. For a file, find its importers."""
        if unit.ordinal == MODULE_UNIT:
            return self.importers(unit.path, deadline=deadline)
        return self._run_query(_find_references, (unit, guesses, nearest), deadline)

    def bases(self, unit: UnitId, *, deadline: float | None = None) -> EdgeList:
        return self._run_query(_query_definition, (unit, hierarchy.find_base_edges), deadline)

    def subclasses(self, unit: UnitId, *, deadline: float | None = None) -> EdgeList:
        return self._run_query(_query_definition, (unit, hierarchy.find_subclass_edges), deadline)

    def overrides(self, unit: UnitId, *, deadline: float | None = None) -> EdgeList:
        """Find the edges from a method to those that it overrides, at any depth."""
        return self._run_query(_query_definition, (unit, hierarchy.find_override_edges), deadline)

    def overriders(self, unit: UnitId, *, deadline: float | None = None) -> EdgeList:
        """Find the edges to a method from those that override it, at any depth."""
        return self._run_query(_query_definition, (unit, hierarchy.find_overrider_edges), deadline)

    def imports(self, path: str, *, deadline: float | None = None) -> EdgeList:
        return self._run_query(_find_import_edges, (path,), deadline)

    def importers(self, path: str, *, deadline: float | None = None) -> EdgeList:
        return self._run_query(_find_importer_edges, (path,), deadline)

    def qualified_name(self, unit: UnitId) -> str:
        """Return a symbol's name in the call graph, such as `shop.cart.Cart.total`."""
        form = self._solver.form(unit.path)
        name = form.unit(unit.ordinal).qualified_name if unit.ordinal < form.unit_count else ""
        return join_names(self._solver.rules(unit.path).module_name(unit.path), name)

    def call_graph(
        self,
        possible: bool = False,
        *,
        deadline: float | None = None,
        check_cancelled: Callable[[], None] = lambda: None,
    ) -> CallGraph:
        """Map every caller to its callees. Calls in a class body count for the enclosing function or file."""
        calls: dict[str, list[str]] = {}
        counts: Counter[Certainty] = Counter()
        partial = False
        paths = sorted(path for path in self._solver.tree.paths() if self._solver.rules(path).family)
        name_unit = functools.cache(self.qualified_name)
        for path in paths:
            check_cancelled()
            if partial := deadline is not None and time.monotonic() >= deadline:
                break
            edge_list = self._run_query(_find_graph_calls, (path, possible), deadline, choose_graph_level(len(paths)))
            counts.update(edge.certainty for edge in edge_list.edges)
            for edge in edge_list.edges:
                # Overloads share a name, so the graph does not need to distinguish them.
                if edge.certainty != "possible" or edge.kind == "overload" or (possible and edge.target):
                    callee = name_unit(edge.target) if edge.target else sys.intern(edge.name)
                    calls.setdefault(name_unit(_find_running_unit(self._solver, edge.source)), []).append(callee)
            if partial := edge_list.partial:
                break
        return CallGraph({caller: sorted(set(calls[caller])) for caller in sorted(calls)}, counts, partial)

    def keep_only_answers(self) -> None:
        """Empty the cache that all resolvers share, except for this resolver's newest results."""
        self._solver.cache.clear(spared=self._solver.table)

    def _run_query(
        self,
        find: Callable[..., Iterable[CodeEdge]],
        arguments: tuple[Hashable, ...],
        deadline: float | None,
        level: int = 0,
    ) -> EdgeList:
        solver = self._solver
        key = (find, level, arguments)
        with self._lock:
            if (cached := solver.table.get_answer(key)) is not None:
                return EdgeList(cached)
            solver.level = level
            solver.deadline = deadline
            collected: list[CodeEdge] = []
            try:
                collected.extend(find(solver, *arguments))
            except ResolutionTimeout:
                return EdgeList(_order_edges(collected), partial=True)
            edges = _order_edges(collected)
            solver.table.put_answer(key, edges)
            solver.trim_memos()
            return EdgeList(edges)


def choose_graph_level(source_files: int) -> int:
    """Choose the solver level for a whole-tree graph. In a large tree, higher levels cost several times as much."""
    return GRAPH_LEVEL if source_files <= DEEP_GRAPH_FILES_MAX else int(source_files <= FOLLOWING_GRAPH_FILES_MAX)


def _order_edges(edges: list[CodeEdge]) -> tuple[CodeEdge, ...]:
    """Sort edges, keeping only the most certain one for each line and target."""
    most_certain: dict[tuple[str, int, int, UnitId, str], CodeEdge] = {}
    for edge in sorted(edges, key=lambda edge: (CERTAINTIES.index(edge.certainty), edge.kind)):
        most_certain.setdefault(
            (edge.source.path, edge.line, edge.source.ordinal, edge.target or _NO_UNIT, edge.name), edge
        )
    return tuple(most_certain[key] for key in sorted(most_certain))


def _find_scope(solver: Solver, unit: UnitId) -> int | None:
    form = solver.form(unit.path)
    if unit.ordinal == MODULE_UNIT:
        return 0
    declaration = form.expression(form.unit(unit.ordinal).expression) if unit.ordinal < form.unit_count else None
    return declaration.scope if isinstance(declaration, ex.DefinitionExpr) else None


def _find_definition(solver: Solver, unit: UnitId) -> Definition | None:
    scope = _find_scope(solver, unit)
    values = solver.evaluate(unit.path, solver.form(unit.path).scope(scope).start) if scope else ()
    definition = next((one for one in values if isinstance(one, Definition)), None)
    if isinstance(definition, FunctionValue) and "declaration" in solver.scope(definition).flags:
        return find_declared_function(solver, definition)
    return definition


def _find_running_unit(solver: Solver, unit: UnitId) -> UnitId:
    form = solver.form(unit.path)
    scope = form.scope(_find_scope(solver, unit) or 0)
    while scope.kind == "class":
        scope = form.scope(scope.parent or 0)
    return UnitId(unit.path, scope.unit)


def _query_definition(
    solver: Solver, unit: UnitId, find: Callable[[Solver, Definition], Iterator[CodeEdge]]
) -> Iterable[CodeEdge]:
    definition = _find_definition(solver, unit)
    return find(solver, definition) if definition else ()


def _find_common_names(solver: Solver, unit: UnitId) -> Iterable[CodeEdge]:
    definition = _find_definition(solver, unit)
    names = list_common_names(solver, definition) if definition else ()
    return (CodeEdge(unit, None, 0, "possible", name=name) for name in names)


def _find_callers(solver: Solver, unit: UnitId, guesses: bool, nearest: int) -> Iterable[CodeEdge]:
    if definition := _find_definition(solver, unit):
        return find_caller_edges(solver, definition, guesses, nearest)
    # A variable may hold a function, in which case the calls of the variable are its callers.
    return find_variable_calls(solver, unit) if MODULE_UNIT < unit.ordinal < solver.form(unit.path).unit_count else ()


def _find_references(solver: Solver, unit: UnitId, guesses: bool, nearest: int) -> Iterable[CodeEdge]:
    if not MODULE_UNIT < unit.ordinal < solver.form(unit.path).unit_count:
        return ()
    return find_reference_edges(solver, unit, _find_definition(solver, unit), guesses, nearest)


def _find_unit_calls(solver: Solver, unit: UnitId) -> Iterable[CodeEdge]:
    scope = _find_scope(solver, unit)
    return () if scope is None else find_callee_edges(solver, unit.path, scope, nested=False)


def _find_file_calls(solver: Solver, path: str) -> Iterable[CodeEdge]:
    return find_callee_edges(solver, path, 0, nested=True)


def _find_graph_calls(solver: Solver, path: str, possible: bool) -> Iterable[CodeEdge]:
    edges = find_callee_edges(solver, path, 0, nested=True, possible=possible)
    ordered = sorted((edge for edge in edges if edge.kind in _GRAPH_KINDS), key=_rank_edge, reverse=True)
    return {(edge.source, edge.target, edge.name): edge for edge in ordered}.values()


def _rank_edge(edge: CodeEdge) -> tuple[int, bool]:
    return CERTAINTIES.index(edge.certainty), edge.kind != "overload"


# Edges between files. Each goes from the symbol that contains an import to the imported file's module symbol.


def _find_import_edges(solver: Solver, path: str) -> Iterator[CodeEdge]:
    """Find a file's imports. With shared namespaces, the first use of another file also counts as an import."""
    form = solver.form(path)
    sites = form.list_by_key(keys.IMPORTS)
    if _has_implicit_imports(solver, path):
        sites += [index for index, one in form.read_scope(0) if isinstance(one, ex.NameExpr)]
    return _link_files(solver, [(path, index) for index in sites])


def _find_importer_edges(solver: Solver, path: str) -> Iterator[CodeEdge]:
    rules = solver.rules(path)
    sites = set(find_import_candidates(solver, path))
    names = {word for word in rules.import_words(path) if word}
    if _has_implicit_imports(solver, path):
        names.update(_list_shared_names(solver, path))
    for name in sorted(names):
        sites.update(solver.find_sites(name, path), solver.find_sites(keys.IMPORT + name, path))
    expressions = {site: solver.form(site[0]).expression(site[1]) for site in sorted(sites)}
    candidates = [site for site, one in expressions.items() if isinstance(one, ex.ImportExpr)]
    if _has_implicit_imports(solver, path):
        candidates += [site for site, one in expressions.items() if isinstance(one, ex.NameExpr)]
    return (edge for edge in _link_files(solver, candidates) if edge.target and edge.target.path == path)


def _has_implicit_imports(solver: Solver, path: str) -> bool:
    """Check whether using a shared name creates a dependency. In C and C++, only included headers do."""
    rules = solver.rules(path)
    return (rules.shared_namespaces and not rules.has_prototypes) or rules.has_auto_imports(path)


def _list_shared_names(solver: Solver, path: str) -> list[str]:
    form = solver.form(path)
    rules = solver.rules(path)
    scopes = [form.scope(index) for index in range(form.scope_count)]
    return [*rules.list_default_names(path)] + [
        name
        for scope in scopes
        if scope.namespace is not None or (scope.parent is None and rules.has_auto_imports(path))
        for name, bindings in scope.bindings.items()
        if bindings[-1].visibility == "scope"
    ]


def _link_files(solver: Solver, sites: list[Site]) -> Iterator[CodeEdge]:
    linked = set()
    for path, index in sites:
        solver.check_deadline()
        use = solver.form(path).expression(index)
        assert isinstance(use, ex.ImportExpr | ex.NameExpr)
        bindings = look_up(solver, path, index, use)
        source = solver.unit_id(path, use.scope)
        if isinstance(use, ex.NameExpr):
            files = {
                one.path
                for one in bindings
                if isinstance(one, v.BindingValue) and one.receiver is None and (path, one.path) not in linked
            }
            edges = [
                CodeEdge(source, UnitId(file, MODULE_UNIT), use.line, "certain", "read") for file in files - {path}
            ]
        else:
            files = _list_imported_files(solver, path, use, bindings)
            kind: EdgeKind = "type_import" if use.types_only else "import"
            edges = [CodeEdge(source, UnitId(file, MODULE_UNIT), use.line, "certain", kind) for file in files - {path}]
            if not files and any(isinstance(one, v.OutsideValue) for one in bindings):
                edges.append(CodeEdge(source, None, use.line, "outside", kind, use.specifier or use.name))
        linked.update([(path, file) for file in files])
        yield from edges


def _list_imported_files(solver: Solver, path: str, statement: ex.ImportExpr, bindings: v.Values) -> set[str]:
    modules = [one for one in bindings if isinstance(one, v.ModuleValue)]
    if not modules and (module := find_module(solver, path, statement)):
        modules.append(module)
    if not modules:
        return {one.path for one in bindings if isinstance(one, v.BindingValue)}
    return {
        file
        for one in modules
        for file in one.rules.module_files(one.module)
        if file == one.module or solver.rules(file).family == one.rules.family
    }
