"""Algorithms on directed graphs. None recurses, since a chain of imports may be thousands of files long."""

from collections import defaultdict, deque
from collections.abc import Hashable, Mapping, Sequence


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
