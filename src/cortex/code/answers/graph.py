"""The call graph, the import graph, and call paths between symbols."""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import NamedTuple

from msgspec.structs import replace

from cortex.base.system import process_memory
from cortex.code.answers.dependencies import list_importers, list_imports
from cortex.code.answers.graph_formats import NOTATIONS
from cortex.code.answers.inquiry import Inquiry, make_file_unit_id
from cortex.code.answers.lookup import find_code_files, find_code_units
from cortex.code.answers.questions import DrawCodeGraph, FindCallPaths
from cortex.code.answers.results import CallPath, CodeGraph, CodeLink, CodeNode, PathReport
from cortex.code.answers.steps import UnitStep, describe_step, expand_containers, list_calls_from, list_outgoing_steps
from cortex.code.resolve.cache import PROCESS_CACHE
from cortex.code.resolve.edges import CERTAINTIES, CodeEdge
from cortex.code.resolve.resolver import choose_graph_level
from cortex.code.units import MODULE_UNIT, UnitId

_LARGE_GRAPH_CALLERS = 10_000


class _Chain(NamedTuple):
    """A chain of calls from `start`. Chains sort by their number of uncertain calls (`doubt`), then by length."""

    doubt: int
    length: int
    start: UnitId
    steps: tuple[UnitStep, ...]


def draw_graph(inquiry: Inquiry, question: DrawCodeGraph) -> CodeGraph:
    """Build the graph of the whole tree, or of the edges that lead to and from the named symbols."""
    wants_calls = question.calls and question.format not in NOTATIONS
    if question.name is None:
        inquiry.check_files(filter(inquiry.has_edges, inquiry.list_broken()))
        if not question.imports and not choose_graph_level(len(find_code_files(inquiry, None))):
            inquiry.notes.append("This tree is large, so calls through arguments are shown only if you name a symbol.")
        if wants_calls and question.limit is None:
            return _draw_all_calls(inquiry, question)
        edges = _list_all_edges(inquiry, question)
    else:
        edges = _list_edges_around(inquiry, question, find_code_units(inquiry, question.name))
    nodes, links = _join_edges(inquiry, edges, files=question.imports)
    inquiry.edges.update(link.certainty for link in links)
    hidden = {"possible": not question.possible, "outside": not (question.outside or wants_calls)}
    if left_out := [certainty for certainty in hidden if hidden[certainty] and inquiry.edges[certainty]]:
        inquiry.notes.append(f"Omitted unless requested: {' and '.join(left_out)} edges.")
    links = inquiry.cut([link for link in links if not hidden.get(link.certainty)], question.limit or len(links))
    if wants_calls:
        calls = _list_calls(links)
        return inquiry.answer(CodeGraph, format=question.format, nodes=[], links=[], calls=calls)
    linked = [nodes[name] for name in sorted({name for link in links for name in (link.source, link.target)})]
    text = NOTATIONS[question.format](linked, links) if question.format in NOTATIONS else None
    return inquiry.answer(CodeGraph, format=question.format, nodes=linked, links=links, text=text)


def find_call_paths(inquiry: Inquiry, question: FindCallPaths) -> PathReport:
    """Find the shortest call chains, preferring those with the fewest uncertain calls."""
    sources = expand_containers(inquiry, find_code_units(inquiry, question.source))
    targets = set(expand_containers(inquiry, find_code_units(inquiry, question.target)))
    chains = _search_chains(inquiry, question, sources, targets)
    if len(chains) > question.limit:
        inquiry.notes.append("There are more paths: raise the limit.")
        del chains[question.limit :]
    inquiry.edges.update({(step.via, step.unit): step.certainty for one in chains for step in one.steps}.values())
    paths = [
        CallPath(
            start=inquiry.locate(start),
            steps=[describe_step(inquiry, step._replace(depth=n), code=True) for n, step in enumerate(steps, 1)],
            certainty=max(steps, key=lambda step: step.doubt).certainty,
        )
        for _, _, start, steps in chains
    ]
    return inquiry.answer(PathReport, paths=paths, depth=question.depth)


def _search_chains(
    inquiry: Inquiry, question: FindCallPaths, sources: Sequence[UnitId], targets: set[UnitId]
) -> list[_Chain]:
    """Search best-first until there are `limit + 1` chains. No symbol needs to be visited more often than that."""
    follow = cache(lambda unit: list_outgoing_steps(inquiry, unit, list_calls_from(inquiry, unit)))
    chains: list[_Chain] = []
    waiting = sorted(_Chain(0, 0, source, ()) for source in sources)
    lengths: dict[UnitId, list[int]] = defaultdict(list)
    while waiting and len(chains) <= question.limit and not inquiry.is_overdue():
        chain = heapq.heappop(waiting)
        if chains and chain.doubt > chains[0].doubt:
            break
        *passed, end = chain.start, *(step.unit for step in chain.steps)
        is_spent = sum(length <= chain.length for length in lengths[end]) > question.limit
        if passed and end in targets:
            chains.append(chain)
        elif chain.length < question.depth and end not in passed and not is_spent:
            lengths[end].append(chain.length)
            for step in follow(end):
                doubt = chain.doubt + (step.certainty == "possible") + step.is_guess
                heapq.heappush(waiting, _Chain(doubt, chain.length + 1, chain.start, (*chain.steps, step)))
    return chains


def _list_all_edges(inquiry: Inquiry, question: DrawCodeGraph) -> Iterator[CodeEdge]:
    paths = find_code_files(inquiry, None)
    for path in inquiry.iterate_until_deadline(paths):
        if question.imports:
            yield from list_imports(inquiry, path)
        else:
            yield from inquiry.ask(inquiry.resolver.calls_in, path, level=choose_graph_level(len(paths)))


def _list_edges_around(inquiry: Inquiry, question: DrawCodeGraph, units: Sequence[UnitId]) -> Iterator[CodeEdge]:

    def follow(unit: UnitId, *, forward: bool) -> Sequence[CodeEdge]:
        if question.imports:
            return (list_imports if forward else list_importers)(inquiry, unit.path)
        if forward:
            return [replace(edge, source=unit) for edge in list_calls_from(inquiry, unit)]
        edges = inquiry.ask(inquiry.resolver.callers, unit) if unit.ordinal != MODULE_UNIT else ()
        return [replace(edge, source=inquiry.find_owner(edge.source, edge.line)) for edge in edges]

    centre = [make_file_unit_id(unit.path) for unit in units] if question.imports else expand_containers(inquiry, units)
    frontier = {(unit, forward) for unit in centre for forward in (False, True)}
    seen = set(frontier)
    for _ in range(question.depth):
        reached = set()
        for unit, forward in inquiry.iterate_until_deadline(sorted(frontier)):
            edges = follow(unit, forward=forward)
            yield from edges
            drawn = (edge for edge in edges if question.possible or edge.certainty != "possible")
            ends = filter(None, (edge.target if forward else edge.source for edge in drawn))
            reached |= {(make_file_unit_id(end.path) if question.imports else end, forward) for end in ends}
        frontier = reached - seen
        seen |= reached


def _join_edges(
    inquiry: Inquiry, edges: Iterable[CodeEdge], *, files: bool
) -> tuple[dict[str, CodeNode], list[CodeLink]]:
    """Return the nodes by id, and the most certain link between each pair of nodes."""
    nodes: dict[str, CodeNode] = {}
    links: dict[tuple[str, str], CodeLink] = {}

    @cache
    def add_node(end: UnitId | str) -> str:
        if isinstance(end, str):
            node = CodeNode(id=end, kind="outside")
        elif files:
            node = CodeNode(id=end.path, kind="module", path=end.path, line=1)
        else:
            unit = inquiry.get_unit(end)
            node = CodeNode(id=inquiry.resolver.qualified_name(end), kind=unit.kind, path=end.path, line=unit.line)
        return nodes.setdefault(node.id, node).id

    for edge in edges:
        if edge.target is not None or edge.certainty == "outside":
            pair = add_node(edge.source), add_node(edge.target or edge.name)
            if pair not in links or CERTAINTIES.index(edge.certainty) < CERTAINTIES.index(links[pair].certainty):
                links[pair] = CodeLink(*pair, edge.certainty)
    return nodes, list(links.values())


def _draw_all_calls(inquiry: Inquiry, question: DrawCodeGraph) -> CodeGraph:
    graph = inquiry.resolver.call_graph(
        question.possible, deadline=inquiry.deadline, check_cancelled=inquiry.check_cancelled
    )
    inquiry.partial |= graph.partial
    if len(graph.calls) > _LARGE_GRAPH_CALLERS and not graph.partial:  # free memory for encoding the result
        PROCESS_CACHE.clear()
        process_memory.trim()
    inquiry.edges.update(graph.counts)
    if inquiry.edges["possible"] and not question.possible:
        inquiry.notes.append("Omitted unless requested: possible edges.")
    return inquiry.answer(CodeGraph, format=question.format, nodes=[], links=[], calls=graph.calls)


def _list_calls(links: Sequence[CodeLink]) -> dict[str, list[str]]:
    calls = defaultdict(list)
    for link in links:
        calls[link.source].append(link.target)
    return {caller: sorted(calls[caller]) for caller in sorted(calls)}
