"""Dependencies between files, and cycles of imports or calls."""

from collections import defaultdict, deque
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence

from cortex.code.answers.inquiry import Inquiry, make_file_unit_id
from cortex.code.answers.lookup import find_code_files, find_code_units
from cortex.code.answers.questions import FindCycles, ListDependencies
from cortex.code.answers.results import CycleReport, DependencyCycle, DependencyReport, FileDependency
from cortex.code.answers.steps import report_outside
from cortex.code.resolve.edges import CodeEdge
from cortex.code.units import CALLABLE_KINDS, UnitId

# In these languages, files of one package use each other without imports, so there are no import edges.
_SHARED_PACKAGES = {"go"}


def list_dependencies(inquiry: Inquiry, question: ListDependencies) -> DependencyReport:
    """List the imports into and out of a file or folder. For the whole tree, list all imports."""
    files = sorted({unit.path for unit in find_code_units(inquiry, question.path)})
    name = files[0] if len(files) == 1 else question.path
    direct = [edge for path in inquiry.iterate_until_deadline(files) for edge in list_imports(inquiry, path)]
    if len(files) > 1 and files == find_code_files(inquiry, None):
        dependencies = _describe_edges(inquiry, direct, 1)
        dependents = []
    else:
        dependencies = _walk_files(inquiry, files, list_imports, question.depth)
        dependents = _walk_files(inquiry, files, list_importers, question.depth)
    return inquiry.answer(
        DependencyReport,
        path=name,
        dependencies=inquiry.cut(dependencies, question.limit),
        dependents=inquiry.cut(dependents, question.limit),
        outside=inquiry.cut(report_outside(inquiry, name, direct), question.limit),
    )


def list_imports(inquiry: Inquiry, path: str) -> list[CodeEdge]:
    """List a file's imports. Include its resolved calls to files of the same package, which need no import."""
    edges = list(inquiry.ask(inquiry.resolver.imports, path))
    if inquiry.view.language(path) in _SHARED_PACKAGES:
        calls = inquiry.ask(inquiry.resolver.calls_in, path, level=0)
        edges += [edge for edge in calls if edge.target and edge.certainty == "certain"]
    return [edge for edge in edges if edge.target is None or edge.target.path != path]


def list_importers(inquiry: Inquiry, path: str) -> list[CodeEdge]:
    edges = list(inquiry.ask(inquiry.resolver.importers, path))
    if inquiry.view.language(path) in _SHARED_PACKAGES:
        for ordinal in range(1, len(inquiry.view.units(path))):
            calls = inquiry.ask(inquiry.resolver.callers, UnitId(path, ordinal), level=0)
            edges += [edge for edge in calls if edge.certainty == "certain"]
    return [edge for edge in edges if edge.source.path != path]


def find_cycles(inquiry: Inquiry, question: FindCycles) -> CycleReport:
    """Find the cycles that pass through the files, ignoring edges whose certainty is `possible`."""
    files = set(find_code_files(inquiry, question.path))
    edges = _collect_edges(inquiry, files, calls=question.calls)
    graph = _build_graph(edges)
    cycles = []
    for members in find_components(graph):
        if files.isdisjoint(unit.path for unit in members):
            continue
        inner = {(a, b): edges[a, b] for a in sorted(members) for b in graph[a] if b in members}
        inquiry.edges.update(sites[0].certainty for sites in inner.values())
        eager = _build_graph(
            pair for pair, sites in inner.items() if question.calls or not all(_is_deferred(inquiry, e) for e in sites)
        )
        at_load = find_components(eager)
        loop = find_shortest_loop(eager, min(at_load[0])) if at_load else find_shortest_loop(graph, min(members))
        cycles.append(
            DependencyCycle(
                members=[inquiry.locate(unit).address for unit in sorted(members)],
                loop=[inquiry.locate(unit).address for unit in loop],
                deferred=not at_load,
            )
        )
    cycles.sort(key=lambda cycle: (cycle.deferred, -len(cycle.members), cycle.members))
    relation = "calls" if question.calls else "imports"
    return inquiry.answer(CycleReport, relation=relation, total=len(cycles), cycles=inquiry.cut(cycles, question.limit))


def _walk_files(
    inquiry: Inquiry, files: Sequence[str], follow: Callable[[Inquiry, str], list[CodeEdge]], depth: int
) -> list[FileDependency]:
    links: list[FileDependency] = []
    seen = set(files)
    for level in range(1, depth + 1):
        edges = (edge for path in inquiry.iterate_until_deadline(files) for edge in follow(inquiry, path))
        leaving = [edge for edge in edges if edge.target and not {edge.source.path, edge.target.path} <= seen]
        links += (new_links := _describe_edges(inquiry, leaving, level))
        files = sorted({path for link in new_links for path in (link.path, link.target)} - seen)
        seen.update(files)
    return links


def _describe_edges(inquiry: Inquiry, edges: Sequence[CodeEdge], depth: int) -> list[FileDependency]:
    first = {(edge.source.path, edge.target.path): edge for edge in reversed(edges) if edge.target}
    inquiry.edges.update(edge.certainty for edge in first.values())
    return [FileDependency(path=a, target=b, line=first[a, b].line, depth=depth) for a, b in sorted(first)]


def _collect_edges(
    inquiry: Inquiry, files: Collection[str], *, calls: bool
) -> dict[tuple[UnitId, UnitId], list[CodeEdge]]:
    """Collect the edges reachable from the files, keyed by source and target. Skip `possible` edges."""
    edges = defaultdict(list)
    waiting = sorted(files)
    seen = set(files)
    while waiting and not inquiry.is_overdue():
        for edge in inquiry.ask(inquiry.resolver.calls_in if calls else inquiry.resolver.imports, waiting.pop()):
            source = inquiry.find_owner(edge.source, edge.line) if calls else make_file_unit_id(edge.source.path)
            if edge.target is None or edge.certainty == "possible" or (not calls and source == edge.target):
                continue
            if edge.kind == "type_import" and edge.source.path.endswith(".rs"):
                continue  # `mod child;` only declares the child
            edges[source, edge.target].append(edge)
            if edge.target.path not in seen:
                seen.add(edge.target.path)
                waiting.append(edge.target.path)
    inquiry.check_files(seen)
    return edges


def _build_graph(pairs: Iterable[tuple[UnitId, UnitId]]) -> dict[UnitId, list[UnitId]]:
    graph: dict[UnitId, list[UnitId]] = {}
    for source, target in sorted(pairs):
        graph.setdefault(source, []).append(target)
    return graph


def _is_deferred(inquiry: Inquiry, edge: CodeEdge) -> bool:
    """Check whether an import is type-only or inside a function. Such an import does not run at load time."""
    return edge.kind == "type_import" or inquiry.get_unit(edge.source).kind in CALLABLE_KINDS


# Algorithms on directed graphs. None recurses, since a chain of imports may be thousands of files long.


def find_components[N: Hashable](graph: Mapping[N, Sequence[N]]) -> list[set[N]]:
    """Find the strongly connected components that contain a cycle, using Kosaraju's algorithm."""
    reverse: dict[N, list[N]] = defaultdict(list)
    for source, targets in graph.items():
        for target in targets:
            reverse[target].append(source)
    visited: set[N] = set()
    finished = [node for start in graph for node in _list_postorder(graph, start, visited)]
    visited.clear()
    components = (_list_postorder(reverse, start, visited) for start in reversed(finished))
    return [set(nodes) for nodes in components if len(nodes) > 1 or (nodes and nodes[0] in graph.get(nodes[0], ()))]


def find_shortest_loop[N: Hashable](graph: Mapping[N, Sequence[N]], start: N) -> list[N]:
    """Return the nodes of a shortest cycle through `start`, which must be part of a cycle."""
    previous: dict[N, N] = {}
    waiting = deque([start])
    while start not in previous:
        node = waiting.popleft()
        for target in graph.get(node, ()):
            if target not in previous:
                previous[target] = node
                waiting.append(target)
    loop = [previous[start]]
    while loop[-1] != start:
        loop.append(previous[loop[-1]])
    return loop[::-1]


def _list_postorder[N: Hashable](graph: Mapping[N, Sequence[N]], start: N, visited: set[N]) -> list[N]:
    if start in visited:
        return []
    visited.add(start)
    order = []
    stack = [(start, iter(graph.get(start, ())))]
    while stack:
        for target in stack[-1][1]:
            if target not in visited:
                visited.add(target)
                stack.append((target, iter(graph.get(target, ()))))
                break
        else:
            order.append(stack.pop()[0])
    return order
