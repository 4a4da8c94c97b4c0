"""Graph queries: entities, an entity's neighbourhood, and the shortest path between two entities."""

import difflib
from collections.abc import Callable, Iterable, Iterator
from itertools import islice, pairwise

from msgspec import Struct, structs

from cortex.memory.graph import name_patterns
from cortex.memory.graph.entity_graph import EntityGraph, EntitySummary, GraphEdge, GraphNode, Node, Pair

GRAPH_LINKS_MAX = 500
PATH_LINKS_MAX = 100_000
NEAR_NAMES_MAX = 5

_EDGES_PER_NODE = 2
_BRANCHES_MIN = 3
_TRIES_MAX = 16
_NAMES_COMPARED = 1_000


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


def find_entity(graph: EntityGraph, name: str) -> Node | None:
    """Return the entity with this name, ignoring case, or None if no visible fact mentions it."""
    spellings = map(name_patterns.clean_name, (name, name.removesuffix("()"), name.removeprefix("./"), f"@{name}"))
    return next(_iter_visible(graph, map(name_patterns.make_comparison_key, filter(None, spellings))), None)


def suggest_names(graph: EntityGraph, name: str) -> list[str]:
    """Return the names of often-mentioned entities that start with `name` or are spelled similarly."""
    key = name_patterns.make_comparison_key(name_patterns.clean_name(name) or "")
    prefixed = list(islice(graph.iter_keys(key), _NAMES_COMPARED)) if key else []
    alike = difflib.get_close_matches(key, {*prefixed, *islice(graph.iter_keys(), _NAMES_COMPARED)}, n=NEAR_NAMES_MAX)
    nodes = _iter_visible(graph, dict.fromkeys([*alike, *prefixed]))
    return [graph.describe(node).name for node in islice(nodes, NEAR_NAMES_MAX)]


def list_entities(graph: EntityGraph, *, kind: str | None, prefix: str, limit: int) -> tuple[list[EntitySummary], bool]:
    """Return the entities that visible facts mention, most mentioned first, and whether there are more."""
    keys = graph.iter_keys(name_patterns.make_comparison_key(prefix), kind)
    nodes = list(islice(_iter_visible(graph, keys), limit + 1))
    return list(map(graph.describe, nodes[:limit])), len(nodes) > limit


def _iter_visible(graph: EntityGraph, keys: Iterable[str]) -> Iterator[Node]:
    return (node for node in map(graph.find_node, keys) if node and graph.list_mentioning_facts(node, limit=1))


def find_subgraph(graph: EntityGraph, start: Node, *, depth: int, limit: int) -> Subgraph:
    """Return up to `limit` nodes within `depth` hops of an entity, following each node's strongest links."""
    hops = {start: 0}
    tree: list[Pair] = []
    frontier = [start]
    more = False
    for hop in range(1, depth + 1):
        room = limit - len(hops)
        quota = room if hop == depth else -(-room // 2)
        share = max(_BRANCHES_MIN, -(-quota // max(1, len(frontier))))
        reached: list[Node] = []
        for node in frontier:
            branch_limit = min(share, quota - len(reached))
            neighbours, cut = _find_strongest(graph, node, hops, branch_limit)
            more = more or cut
            hops |= dict.fromkeys(neighbours, hop)
            tree += ((node, other) for other in neighbours)
            reached += neighbours
        frontier = reached
    nodes = _read_nodes(graph, hops)
    return Subgraph(nodes, _read_edges(graph, list(hops), tree), more)


def find_path(graph: EntityGraph, start: Node, end: Node, *, hops: int) -> GraphPath:
    """Find a shortest path of visible edges.

    At first, visibility is checked only for the edges of each candidate path. After _TRIES_MAX paths fail, every edge
    is checked as it is reached.
    """
    links = _LinkReader(graph)
    refused: set[Pair] = set()

    def iter_untried(node: Node) -> Iterator[Node]:
        return (other for other in links.list_neighbours(node) if (node, other) not in refused)

    def iter_visible(node: Node) -> Iterator[Node]:
        return (other for other in links.list_neighbours(node) if graph.find_edges(node, other))

    for _ in range(_TRIES_MAX):
        path = _find_shortest(iter_untried, start, end, hops)
        unseen = [pair for pair in pairwise(path) if not graph.find_edges(*pair)]
        if not unseen:
            break
        refused |= {*unseen, *((two, one) for one, two in unseen)}
    else:
        path = _find_shortest(iter_visible, start, end, hops)
    nodes = _read_nodes(graph, {node: place for place, node in enumerate(path)})
    edges = [edge for pair in pairwise(path) for edge in graph.find_edges(*pair)]
    return GraphPath(nodes, edges, bool(path) or links.left > 0)


class _LinkReader:
    """A cache of the links read during a path search, limited to PATH_LINKS_MAX."""

    def __init__(self, graph: EntityGraph) -> None:
        self._graph = graph
        self._known: dict[Node, list[Node]] = {}
        self.left = PATH_LINKS_MAX

    def list_neighbours(self, node: Node) -> list[Node]:
        """Return the neighbours of a node, strongest first."""
        if node not in self._known:
            self._known[node] = list(self._graph.iter_neighbours(node, limit=self.left))
            self.left -= len(self._known[node])
        return self._known[node]


def _find_shortest(neighbours: Callable[[Node], Iterable[Node]], start: Node, end: Node, hops: int) -> list[Node]:
    """Return the nodes from `start` to `end` by bidirectional breadth-first search, or [] if there is no path."""
    if start == end:
        return [start]
    parents: tuple[dict[Node, Node], dict[Node, Node]] = ({start: start}, {end: end})
    frontiers = [[start], [end]]
    for _ in range(hops):
        side = 0 if len(frontiers[0]) <= len(frontiers[1]) else 1
        reached: list[Node] = []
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


def _trace_back(parents: dict[Node, Node], node: Node) -> list[Node]:
    path = [node]
    while parents[path[-1]] != path[-1]:
        path.append(parents[path[-1]])
    return path


def _find_strongest(graph: EntityGraph, node: Node, visited: dict[Node, int], limit: int) -> tuple[list[Node], bool]:
    """Return the strongest visible neighbours that are not `visited`. Also return whether there may be more."""
    neighbours: list[Node] = []
    for number, other in enumerate(graph.iter_neighbours(node, limit=GRAPH_LINKS_MAX + 1)):
        if other in visited:
            continue
        if len(neighbours) >= limit or number == GRAPH_LINKS_MAX:
            return neighbours, True
        if graph.find_edges(node, other):
            neighbours.append(other)
    return neighbours, False


def _read_nodes(graph: EntityGraph, hops: dict[Node, int]) -> list[GraphNode]:
    return [GraphNode(**structs.asdict(graph.describe(node)), hops=hop) for node, hop in hops.items()]


def _read_edges(graph: EntityGraph, nodes: list[Node], tree: list[Pair]) -> list[GraphEdge]:
    """Return the edges that led to the nodes, and the strongest other edges between them."""
    edges = [edge for pair in tree for edge in graph.find_edges(*pair)]
    tree_pairs = {frozenset(pair) for pair in tree}
    for pair in graph.list_links(nodes, limit=_EDGES_PER_NODE * len(nodes)):
        if len(edges) >= _EDGES_PER_NODE * len(nodes):
            break
        if frozenset(pair) not in tree_pairs:
            edges += graph.find_edges(*pair)
    return edges
