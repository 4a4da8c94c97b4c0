"""Graph queries: entities, an entity's neighbourhood, and the shortest path between two entities.

Weights count all current facts, whatever their valid time. Each returned edge is therefore checked for a supporting
fact that is visible in the caller's time view.
"""

import difflib
from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from cortex.base import limits
from cortex.db.connect import Tx, query_value
from cortex.memory.graph import name_patterns, relation_words
from cortex.memory.time_view import TimeView

GRAPH_LINKS_MAX = 500
PATH_LINKS_MAX = 100_000
NEAR_NAMES_MAX = 5

_PREDICATES_SHOWN = 3
_EDGES_PER_NODE = 2
_BRANCHES_MIN = 3
_TRIES_MAX = 16
_NAMES_COMPARED = 1_000
_encode = msgspec.json.Encoder().encode

_Pair = tuple[int, int]


class EntitySummary(Struct, frozen=True, kw_only=True):
    """An entity of a project. `facts` counts the current facts that mention it, whatever their valid time."""

    name: str
    kind: str
    facts: int


class GraphNode(EntitySummary, frozen=True, kw_only=True):
    """An entity, with its distance in hops from the starting entity."""

    hops: int


class GraphEdge(Struct, frozen=True, kw_only=True):
    """A relation between two entities: a stated predicate, or `mentioned_with` if they only appear together."""

    subject: str
    predicate: str
    object: str
    weight: Annotated[int, Meta(description="Number of current facts that support the edge, at any valid time.")]
    evidence: Annotated[list[str], Meta(description="Ids of the latest supporting facts that are visible.")]


class Subgraph(Struct, frozen=True):
    """The nodes and edges around an entity. `more` is true if some were left out."""

    nodes: list[GraphNode]
    edges: list[GraphEdge]
    more: bool


class GraphPath(Struct, frozen=True):
    """A path between two entities, empty if there is none. `complete` is false if the search hit its limit."""

    nodes: list[GraphNode]
    edges: list[GraphEdge]
    complete: bool


def find_entity(tx: Tx, project_id: int | None, name: str, view: TimeView) -> int | None:
    """Return the id of the entity with this name, ignoring case, or None if no visible fact mentions it."""
    for spelling in dict.fromkeys((name, name.removesuffix("()"), name.removeprefix("./"), f"@{name}")):
        cleaned = name_patterns.clean_name(spelling)
        entity_id = cleaned and query_value(
            tx,
            "SELECT id FROM entity WHERE project_id = ? AND key = ?",
            (project_id, name_patterns.make_comparison_key(cleaned)),
        )
        if isinstance(entity_id, int) and list_mentioning_facts(tx, entity_id, view, limit=1):
            return entity_id
    return None


def suggest_names(tx: Tx, project_id: int | None, name: str, view: TimeView) -> list[str]:
    """Return the names of often-mentioned entities that start with `name` or are spelled similarly."""
    key = name_patterns.make_comparison_key(name_patterns.clean_name(name) or "")
    rows: list[Any] = tx.execute(
        "SELECT id, key, name FROM (SELECT * FROM entity WHERE project_id = ?1 AND key >= ?2 AND key < ?3"
        " ORDER BY facts DESC, key LIMIT ?4) UNION ALL SELECT id, key, name FROM"
        " (SELECT * FROM entity WHERE project_id = ?1 ORDER BY facts DESC, key LIMIT ?4)",
        (project_id, key, f"{key}\U0010ffff", _NAMES_COMPARED),
    ).fetchall()
    by_key = {row[1]: row for row in rows}
    prefixed = [candidate for candidate in by_key if key and candidate.startswith(key)]
    alike = difflib.get_close_matches(key, by_key, n=NEAR_NAMES_MAX)
    names = (by_key[candidate] for candidate in dict.fromkeys([*alike, *prefixed]))
    shown = [row[2] for row in names if list_mentioning_facts(tx, row[0], view, limit=1)]
    return shown[:NEAR_NAMES_MAX]


def list_mentioning_facts(tx: Tx, entity: int, view: TimeView, *, limit: int) -> list[str]:
    visible, bindings = _build_visible_sql(view)
    rows = tx.execute(
        "SELECT r.fact_id FROM mention AS m CROSS JOIN revision AS r ON r.id = m.revision_id"
        f" WHERE m.entity_id = :entity AND {visible} ORDER BY m.revision_id DESC LIMIT :most",
        {**bindings, "entity": entity, "most": limit},
    )
    return [row[0] for row in rows]


def list_entities(
    tx: Tx, project_id: int | None, view: TimeView, *, kind: str | None, prefix: str | None, limit: int
) -> tuple[list[EntitySummary], bool]:
    """Return the entities that visible facts mention, most mentioned first, and whether there are more."""
    start = name_patterns.make_comparison_key(prefix or "")
    rows = tx.execute(
        "SELECT id, name, kind, facts FROM entity WHERE project_id = ?1"
        " AND (?2 = '' OR (key >= ?2 AND key < ?2 || char(0x10ffff)))"
        " AND (?3 IS NULL OR EXISTS (SELECT 1 FROM entity_form AS f WHERE f.entity_id = entity.id AND f.kind = ?3))"
        " ORDER BY facts DESC, key",
        (project_id, start, kind),
    )
    shown: list[EntitySummary] = []
    for entity, name, entity_kind, facts in rows:
        if list_mentioning_facts(tx, entity, view, limit=1):
            if len(shown) == limit:
                return shown, True
            shown.append(EntitySummary(name=name, kind=entity_kind, facts=facts))
    return shown, False


def find_subgraph(tx: Tx, start: int, view: TimeView, *, depth: int, limit: int) -> Subgraph:
    """Return up to `limit` nodes within `depth` hops of an entity, following each node's strongest links."""
    evidence = _Evidence(tx, view)
    hops = {start: 0}
    tree: list[_Pair] = []
    frontier = [start]
    more = False
    for hop in range(1, depth + 1):
        room = limit - len(hops)
        quota = room if hop == depth else -(-room // 2)
        share = max(_BRANCHES_MIN, -(-quota // max(1, len(frontier))))
        reached: list[int] = []
        for node in frontier:
            branch_limit = min(share, quota - len(reached))
            neighbours, cut = _find_strongest(tx, node, hops, evidence, branch_limit)
            more = more or cut
            hops |= dict.fromkeys(neighbours, hop)
            tree += ((node, other) for other in neighbours)
            reached += neighbours
        frontier = reached
    nodes = _read_nodes(tx, hops)
    return Subgraph(nodes, _read_edges(tx, list(hops), tree, evidence), more)


def find_path(tx: Tx, start: int, end: int, view: TimeView, *, hops: int) -> GraphPath:
    """Find a shortest path of visible edges.

    At first, visibility is checked only for the edges of each candidate path. After _TRIES_MAX paths fail, every edge
    is checked as it is reached.
    """
    evidence = _Evidence(tx, view)
    links = _LinkReader(tx)
    refused: set[_Pair] = set()

    def iter_untried(node: int) -> Iterator[int]:
        return (other for other in links.list_neighbours(node) if (node, other) not in refused)

    def iter_visible(node: int) -> Iterator[int]:
        return (other for other in links.list_neighbours(node) if evidence.find_edges(node, other))

    for _ in range(_TRIES_MAX):
        path = _find_shortest(iter_untried, start, end, hops)
        unseen = [pair for pair in pairwise(path) if not evidence.find_edges(*pair)]
        if not unseen:
            break
        refused |= {*unseen, *((two, one) for one, two in unseen)}
    else:
        path = _find_shortest(iter_visible, start, end, hops)
    nodes = _read_nodes(tx, {node: place for place, node in enumerate(path)})
    edges = [edge for pair in pairwise(path) for edge in evidence.find_edges(*pair)]
    return GraphPath(nodes, edges, bool(path) or links.left > 0)


class _LinkReader:
    """A cache of the links read during a path search, limited to PATH_LINKS_MAX."""

    def __init__(self, tx: Tx) -> None:
        self._tx = tx
        self._known: dict[int, list[int]] = {}
        self.left = PATH_LINKS_MAX

    def list_neighbours(self, node: int) -> list[int]:
        """Return the neighbours of a node, strongest first."""
        if node not in self._known:
            rows = self._tx.execute(
                "SELECT other_id FROM link WHERE entity_id = ? ORDER BY strength DESC, other_id LIMIT ?",
                (node, self.left),
            )
            self._known[node] = [row[0] for row in rows]
            self.left -= len(self._known[node])
        return self._known[node]


def _find_shortest(neighbours: Callable[[int], Iterable[int]], start: int, end: int, hops: int) -> list[int]:
    """Return the nodes from `start` to `end` by bidirectional breadth-first search, or [] if there is no path."""
    if start == end:
        return [start]
    parents: tuple[dict[int, int], dict[int, int]] = ({start: start}, {end: end})
    frontiers = [[start], [end]]
    for _ in range(hops):
        side = 0 if len(frontiers[0]) <= len(frontiers[1]) else 1
        reached: list[int] = []
        for node in frontiers[side]:
            for other in neighbours(node):
                if other in parents[side]:
                    continue
                parents[side][other] = node
                if other in parents[1 - side]:
                    return [*reversed(_trace_back(parents[0], other)), *_trace_back(parents[1], other)[1:]]
                reached.append(other)
        frontiers[side] = reached
    return []


def _trace_back(parents: dict[int, int], node: int) -> list[int]:
    path = [node]
    while parents[path[-1]] != path[-1]:
        path.append(parents[path[-1]])
    return path


def _find_strongest(
    tx: Tx, node: int, visited: dict[int, int], evidence: "_Evidence", limit: int
) -> tuple[list[int], bool]:
    """Return the strongest visible neighbours that are not `visited`. Also return whether there may be more."""
    rows: Iterator[Any] = tx.execute(
        "SELECT other_id FROM link WHERE entity_id = ? ORDER BY strength DESC, other_id LIMIT ?",
        (node, GRAPH_LINKS_MAX + 1),
    )
    neighbours: list[int] = []
    for number, (other,) in enumerate(rows):
        if other in visited:
            continue
        if len(neighbours) >= limit or number == GRAPH_LINKS_MAX:
            return neighbours, True
        if evidence.find_edges(node, other):
            neighbours.append(other)
    return neighbours, False


def _read_nodes(tx: Tx, hops: dict[int, int]) -> list[GraphNode]:
    rows = tx.execute(
        "SELECT e.id, e.name, e.kind, e.facts FROM json_each(?) AS wanted JOIN entity AS e ON e.id = wanted.value",
        (_encode(list(hops)).decode(),),
    )
    by_id = {row[0]: row[1:] for row in rows}
    return [
        GraphNode(name=by_id[node][0], kind=by_id[node][1], facts=by_id[node][2], hops=hop)
        for node, hop in hops.items()
    ]


def _read_edges(tx: Tx, nodes: list[int], tree: list[_Pair], evidence: "_Evidence") -> list[GraphEdge]:
    """Return the edges that led to the nodes, and the strongest other edges between them."""
    rows: Iterator[Any] = tx.execute(
        "SELECT entity_id, other_id FROM link WHERE entity_id IN (SELECT value FROM json_each(?1))"
        " AND other_id IN (SELECT value FROM json_each(?1)) AND entity_id < other_id"
        " ORDER BY strength DESC, entity_id, other_id LIMIT ?2",
        (_encode(nodes).decode(), _EDGES_PER_NODE * len(nodes)),
    )
    edges = [edge for pair in tree for edge in evidence.find_edges(*pair)]
    tree_pairs = {frozenset(pair) for pair in tree}
    for pair in rows:
        if len(edges) >= _EDGES_PER_NODE * len(nodes):
            break
        if frozenset(pair) not in tree_pairs:
            edges += evidence.find_edges(*pair)
    return edges


class _Evidence:
    """A cache of the visible edges between pairs of entities."""

    def __init__(self, tx: Tx, view: TimeView) -> None:
        self._tx = tx
        visible, self._bindings = _build_visible_sql(view)
        self._sql_saying = _SAYING.format(visible=visible)
        self._sql_together = _TOGETHER.format(visible=visible)
        self._known: dict[_Pair, list[GraphEdge]] = {}

    def find_edges(self, one: int, other: int) -> list[GraphEdge]:
        """Return the stated relations of two entities, or else their co-mention. Only visible facts count."""
        pair = (one, other) if one < other else (other, one)
        if pair not in self._known:
            self._known[pair] = self._read_edges_of_pair(*pair)
        return self._known[pair]

    def _read_edges_of_pair(self, one: int, other: int) -> list[GraphEdge]:
        row: Any = self._tx.execute(
            "SELECT l.together, l.related, a.name, b.name, a.facts, b.facts FROM link AS l"
            " JOIN entity AS a ON a.id = l.entity_id JOIN entity AS b ON b.id = l.other_id"
            " WHERE l.entity_id = ? AND l.other_id = ?",
            (one, other),
        ).fetchone()
        if row is None:
            return []
        together, related, name, other_name, facts, other_facts = row
        stated = self._read_stated_edges(one, other, name, other_name) if related else []
        if stated or not together:
            return stated
        ends = (one, other) if facts <= other_facts else (other, one)
        shown = self._list_co_mentioning_facts(*ends, limit=min(together, limits.GRAPH_EVIDENCE_MAX))
        if not shown:
            return []
        return [
            GraphEdge(
                subject=name, predicate=relation_words.TOGETHER, object=other_name, weight=together, evidence=shown
            )
        ]

    def _read_stated_edges(self, one: int, other: int, name: str, other_name: str) -> list[GraphEdge]:
        """Return the most frequently stated relations between two entities, in either direction."""
        counts: list[Any] = self._tx.execute(
            "SELECT subject_id = ?1, predicate, count(*) AS facts FROM relation"
            " WHERE (subject_id = ?1 AND object_id = ?2) OR (subject_id = ?2 AND object_id = ?1)"
            " GROUP BY 1, 2 ORDER BY facts DESC, predicate, 1",
            (one, other),
        ).fetchall()
        edges: list[GraphEdge] = []
        for forward, predicate, count in counts:
            ends = (one, other) if forward else (other, one)
            names = (name, other_name) if forward else (other_name, name)
            if shown := self._list_stating_facts(ends[0], predicate, ends[1]):
                edges.append(
                    GraphEdge(subject=names[0], predicate=predicate, object=names[1], weight=count, evidence=shown)
                )
            if len(edges) == _PREDICATES_SHOWN:
                break
        return edges

    def _list_stating_facts(self, subject: int, predicate: str, object_: int) -> list[str]:
        wanted = {**self._bindings, "subject": subject, "object": object_, "predicate": predicate}
        return [row[0] for row in self._tx.execute(self._sql_saying, wanted)]

    def _list_co_mentioning_facts(self, rarer: int, other: int, *, limit: int) -> list[str]:
        wanted = {**self._bindings, "rarer": rarer, "other": other, "most": limit}
        return [row[0] for row in self._tx.execute(self._sql_together, wanted)]


_SAYING = (
    "SELECT r.fact_id FROM relation AS x CROSS JOIN revision AS r ON r.id = x.revision_id"
    " WHERE x.subject_id = :subject AND x.object_id = :object AND x.predicate = :predicate AND {visible}"
    f" ORDER BY x.revision_id DESC LIMIT {limits.GRAPH_EVIDENCE_MAX}"
)
# Start from the rarer entity, so that a very common entity does not slow down the query.
_TOGETHER = (
    "SELECT r.fact_id FROM mention AS m CROSS JOIN mention AS o ON o.revision_id = m.revision_id"
    f" AND o.entity_id = :other AND o.place BETWEEN m.place - {limits.LINK_PLACES} AND m.place + {limits.LINK_PLACES}"
    " CROSS JOIN revision AS r ON r.id = m.revision_id WHERE m.entity_id = :rarer AND {visible}"
    " ORDER BY m.revision_id DESC LIMIT :most"
)


def _build_visible_sql(view: TimeView) -> tuple[str, dict[str, Any]]:
    visible, bindings = view.to_sql()
    return f"{visible} AND r.retired_at IS NULL", bindings
