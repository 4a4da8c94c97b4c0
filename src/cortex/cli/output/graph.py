"""Text output of entities, their neighbours, and paths between them."""

from collections.abc import Iterable, Iterator

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.cli.terminal import Screen, count_cells, one_line
from cortex.memory.graph.entity_graph import EntitySummary, GraphEdge
from cortex.memory.ops.facts.graph import EntityList, EntityPath, Neighbourhood


def render_entities(result: EntityList, screen: Screen) -> Iterator[str]:
    width = max((count_cells(one_line(entity.name)) for entity in result.entities), default=0)
    for entity in result.entities:
        yield screen.line([(_format_entity(entity, min(width, 40)), False)])
    if not result.entities:
        yield "no entities"
    if result.more:
        yield "more: raise --limit, or filter with --query or --kind"
    yield from _format_pending(result.pending)
    yield from map(one_line, result.notes)


def render_neighbourhood(result: Neighbourhood, screen: Screen) -> Iterator[str]:
    yield screen.line(
        [(one_line(result.entity), True), (f"  {one_line(result.kind)}{_format_evidence(result.evidence)}", False)]
    )
    yield from _format_edges(result.edges, screen)
    reached = [node for node in result.nodes if node.hops > 1]
    if reached:
        yield "further away:"
        for node in reached:
            yield screen.line([(f"  {node.hops} hops  {_format_entity(node, 0)}", False)])
    if not result.edges:
        yield "  no related entities"
    if result.more:
        yield "more: raise --limit"
    yield from _format_pending(result.pending)
    yield from map(one_line, result.notes)


def render_path(result: EntityPath, screen: Screen) -> Iterator[str]:
    if result.nodes:
        yield screen.line([(" → ".join(one_line(node.name) for node in result.nodes), True)])
        yield from _format_edges(result.edges, screen)
    else:
        yield "no path" if result.complete else "the search reached its limit before finding a path: try fewer --hops"
    yield from _format_pending(result.pending)
    yield from map(one_line, result.notes)


def _format_edges(edges: Iterable[GraphEdge], screen: Screen) -> Iterator[str]:
    for edge in edges:
        predicate = one_line(edge.predicate).replace("_", " ")
        count = f" ×{edge.weight}" if edge.weight > 1 else ""
        text = (
            f"  {one_line(edge.subject)}  {predicate}  {one_line(edge.object)}{count}{_format_evidence(edge.evidence)}"
        )
        yield screen.line([(text, False)])


def _format_entity(entity: EntitySummary, width: int) -> str:
    name = one_line(entity.name)
    return f"{name}{' ' * (width - count_cells(name))}  {one_line(entity.kind)}  facts: {entity.facts}"


def _format_evidence(ids: list[str]) -> str:
    return f"  ({', '.join(map(shorten_id, ids))})" if ids else ""


def _format_pending(count: int) -> Iterator[str]:
    if count:
        yield f"not yet scanned for entities: {format_count(count, 'fact')}"
