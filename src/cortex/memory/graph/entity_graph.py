"""One project's entities and relations, read from several databases as a single graph.

Entities with the same key are one node, and their counts and weights add up. Weights count all current facts, whatever
their valid time. Each returned edge is therefore checked for a supporting fact that is visible in the caller's view.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Annotated, Any, NamedTuple

import msgspec
from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.memory.gate.reader import Reader
from cortex.memory.gate.time_view import TimeView
from cortex.memory.graph import extract, tables

_PREDICATES_SHOWN = 3

# The index of the first source that has the entity, and the entity's id there.
Node = tuple[int, int]
Pair = tuple[Node, Node]

_ENTITIES = (
    "SELECT key, facts FROM entity WHERE project_id = ?1"
    " AND (?2 = '' OR (key >= ?2 AND key < ?2 || char(0x10ffff)))"
    " AND (?3 IS NULL OR EXISTS (SELECT 1 FROM entity_form AS f WHERE f.entity_id = entity.id AND f.kind = ?3))"
    " ORDER BY facts DESC, key"
)
_NEIGHBOURS = "SELECT other_id, strength FROM link WHERE entity_id = ? ORDER BY strength DESC, other_id LIMIT ?"
_LINKS_AMONG = (
    "SELECT entity_id, other_id, strength FROM link WHERE entity_id IN (SELECT value FROM json_each(?1))"
    " AND other_id IN (SELECT value FROM json_each(?1)) AND entity_id < other_id"
    " ORDER BY strength DESC, entity_id, other_id"
)
_PREDICATES = (
    "SELECT predicate, subject_id = ?1, count(*) FROM relation"
    " WHERE (subject_id = ?1 AND object_id = ?2) OR (subject_id = ?2 AND object_id = ?1) GROUP BY 1, 2"
)
_MENTIONING = (
    "SELECT r.recorded_at, r.fact_id FROM mention AS m CROSS JOIN revision AS r ON r.id = m.revision_id"
    " WHERE m.entity_id = :one AND {visible} ORDER BY m.revision_id DESC LIMIT :most"
)
_STATING = (
    "SELECT r.recorded_at, r.fact_id FROM relation AS x CROSS JOIN revision AS r ON r.id = x.revision_id"
    " WHERE x.subject_id = :one AND x.object_id = :other AND x.predicate = :predicate AND {visible}"
    " ORDER BY x.revision_id DESC LIMIT :most"
)
_TOGETHER = (
    "SELECT r.recorded_at, r.fact_id FROM mention AS m CROSS JOIN mention AS o ON o.revision_id = m.revision_id"
    f" AND o.entity_id = :other AND o.place BETWEEN m.place - {limits.LINK_PLACES} AND m.place + {limits.LINK_PLACES}"
    " CROSS JOIN revision AS r ON r.id = m.revision_id WHERE m.entity_id = :one AND {visible}"
    " ORDER BY m.revision_id DESC LIMIT :most"
)


class EntitySummary(Result, frozen=True, kw_only=True):
    """An entity of a project. `facts` counts the current facts that mention it, whatever their valid time."""

    name: str
    kind: str
    facts: int


class GraphNode(EntitySummary, frozen=True, kw_only=True):
    """An entity, with its distance in hops from the starting entity."""

    hops: int


class GraphEdge(Result, frozen=True, kw_only=True):
    """A relation between two entities: a stated predicate, or `mentioned_with` if they only appear together."""

    subject: str
    predicate: str
    object: str
    weight: Annotated[int, Meta(description="Number of current facts that support the edge, at any valid time.")]
    evidence: Annotated[list[str], Meta(description="Ids of the latest supporting facts that are visible.")]


class GraphSource(NamedTuple):
    """The graph tables of one database. `visible` is an SQL condition on the revision `r`, with its `bindings`."""

    tx: Tx
    project_id: int | None
    visible: str
    bindings: dict[str, Any]

    def find_id(self, key: object) -> Any:
        return query_value(self.tx, "SELECT id FROM entity WHERE project_id = ? AND key = ?", (self.project_id, key))

    def read_key(self, entity_id: int) -> str:
        return str(query_value(self.tx, "SELECT key FROM entity WHERE id = ?", (entity_id,)))


def build_source(tx: Tx, reader: Reader, project_id: int | None, view: TimeView) -> GraphSource:
    visible, bindings = view.to_sql()
    conditions = [visible, "r.retired_at IS NULL", *reader.list_conditions(bindings)]
    return GraphSource(tx, project_id, " AND ".join(conditions), bindings)


class EntityGraph:
    """The graph of some sources. It caches what it reads, so it must not outlive their transactions."""

    def __init__(self, sources: Sequence[GraphSource]) -> None:
        self._sources = sources
        self._summaries: dict[Node, EntitySummary] = {}
        self._edges: dict[Pair, list[GraphEdge]] = {}

    def find_node(self, key: str) -> Node | None:
        for place, source in enumerate(self._sources):
            if (entity_id := source.find_id(key)) is not None:
                return place, entity_id
        return None

    def iter_keys(self, prefix: str = "", kind: str | None = None) -> Iterator[str]:
        """Yield the keys of the entities, most mentioned first."""
        results: list[Any] = [
            source.tx.execute(_ENTITIES, (source.project_id, prefix, kind)) for source in self._sources
        ]
        if len(results) == 1:  # the rows are in order, so most need not be read
            return (key for key, _ in results[0])
        counts: Counter[str] = Counter()
        for rows in results:
            counts.update(dict(rows))
        return iter(sorted(counts, key=lambda key: (-counts[key], key)))

    def describe(self, node: Node) -> EntitySummary:
        if node not in self._summaries:
            self._summaries[node] = self._read_summary(node)
        return self._summaries[node]

    def list_mentioning_facts(self, node: Node, *, limit: int) -> list[str]:
        return self._list_evidence(_MENTIONING, [node], limit)

    def iter_neighbours(self, node: Node, *, limit: int) -> Iterator[Node]:
        """Yield the neighbours of a node, strongest first, whether or not a visible fact supports the link."""
        if len(self._sources) == 1:  # the rows are in order, so most need not be read
            return ((0, other_id) for other_id, _ in self._sources[0].tx.execute(_NEIGHBOURS, (node[1], limit)))
        strengths: Counter[Node] = Counter()
        for source, ids in self._locate(node):
            for other_id, strength in source.tx.execute(_NEIGHBOURS, (*ids, limit)):
                strengths[self._to_node(source, other_id)] += strength
        return (other for other, _ in strengths.most_common(limit))

    def list_links(self, nodes: Iterable[Node], *, limit: int) -> list[Pair]:
        """Return the strongest links among some nodes."""
        located = [(source, ids[0], node) for node in nodes for source, ids in self._locate(node)]
        strengths: Counter[Pair] = Counter()
        for source in self._sources:
            by_id = {entity_id: node for own, entity_id, node in located if own is source}
            for one, other, strength in source.tx.execute(_LINKS_AMONG, (msgspec.json.encode(list(by_id)).decode(),)):
                strengths[_sort_pair(by_id[one], by_id[other])] += strength
        return [pair for pair, _ in strengths.most_common(limit)]

    def find_edges(self, one: Node, other: Node) -> list[GraphEdge]:
        """Return the stated relations of two entities, or else their co-mention. Only visible facts count."""
        pair = _sort_pair(one, other)
        if pair not in self._edges:
            self._edges[pair] = self._read_stated_edges(pair) or self._read_co_mention(pair)
        return self._edges[pair]

    def _read_summary(self, node: Node) -> EntitySummary:
        rows = self._read_rows("SELECT name, kind, facts FROM entity WHERE id = ?", node)
        name, kind, _ = rows[0]
        if len(rows) > 1:
            forms = self._read_rows("SELECT name, kind, stated, facts FROM entity_form WHERE entity_id = ?", node)
            name, kind = tables.choose_display(forms)
        return EntitySummary(name=name, kind=kind, facts=sum(facts for _, _, facts in rows))

    def _read_stated_edges(self, pair: Pair) -> list[GraphEdge]:
        """Return the most frequently stated relations between two entities, in either direction."""
        counts: Counter[tuple[str, int]] = Counter()
        for predicate, is_forward, count in self._read_rows(_PREDICATES, *pair):
            counts[predicate, is_forward] += count
        edges = []
        for predicate, is_forward in sorted(counts, key=lambda relation: (-counts[relation], relation)):
            ends = pair if is_forward else pair[::-1]
            if evidence := self._list_evidence(_STATING, ends, limits.GRAPH_EVIDENCE_MAX, predicate):
                edges.append(self._build_edge(ends, predicate, counts[predicate, is_forward], evidence))
            if len(edges) == _PREDICATES_SHOWN:
                break
        return edges

    def _read_co_mention(self, pair: Pair) -> list[GraphEdge]:
        query = "SELECT together FROM link WHERE entity_id = ? AND other_id = ?"
        weight = sum(together for (together,) in self._read_rows(query, *pair))
        # Start from the rarer entity, so that a very common entity does not slow down the query.
        ends = sorted(pair, key=lambda node: self.describe(node).facts)
        evidence = self._list_evidence(_TOGETHER, ends, min(weight, limits.GRAPH_EVIDENCE_MAX))
        return [self._build_edge(pair, extract.TOGETHER, weight, evidence)] if evidence else []

    def _build_edge(self, ends: Pair, predicate: str, weight: int, evidence: list[str]) -> GraphEdge:
        names = [self.describe(node).name for node in ends]
        return GraphEdge(subject=names[0], predicate=predicate, object=names[1], weight=weight, evidence=evidence)

    def _list_evidence(self, query: str, nodes: Sequence[Node], limit: int, predicate: str = "") -> list[str]:
        """Return the ids of the latest visible facts that a query finds for one or two nodes."""
        rows: list[Any] = []
        for source, ids in self._locate(*nodes):
            bindings = {**source.bindings, "one": ids[0], "other": ids[-1], "predicate": predicate, "most": limit}
            rows += source.tx.execute(query.format(visible=source.visible), bindings)
        rows.sort(key=lambda row: row[0], reverse=True)
        return [fact_id for _, fact_id in rows[:limit]]

    def _read_rows(self, query: str, *nodes: Node) -> list[Any]:
        return [row for source, ids in self._locate(*nodes) for row in source.tx.execute(query, ids)]

    def _locate(self, *nodes: Node) -> Iterator[tuple[GraphSource, list[int]]]:
        """Yield each source that has all these nodes, with their ids in it."""
        for source in self._sources:
            ids = [self._find_id(source, node) for node in nodes]
            if None not in ids:
                yield source, ids

    def _find_id(self, source: GraphSource, node: Node) -> Any:
        place, entity_id = node
        home = self._sources[place]
        return entity_id if source is home else source.find_id(home.read_key(entity_id))

    def _to_node(self, source: GraphSource, entity_id: int) -> Node:
        if source is self._sources[0]:
            return 0, entity_id
        node = self.find_node(source.read_key(entity_id))
        assert node is not None, "the source itself has the entity"
        return node


def _sort_pair(one: Node, other: Node) -> Pair:
    return (one, other) if one < other else (other, one)
