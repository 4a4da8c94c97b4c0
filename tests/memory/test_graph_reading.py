"""Graph neighbourhoods and shortest paths, limited to the facts visible in a time view."""

import asyncio
import itertools
import tempfile
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView
from cortex.memory.graph import traversal
from cortex.memory.graph.entity_graph import EntityGraph, Node, build_source
from cortex.memory.graph.traversal import GraphPath, Subgraph
from cortex.memory.ops.facts.graph import ListEntities, RelateEntities
from memory_harness import START, Clock, Memory
from sampling import examples

NOW = TimeView(as_of=START)


def read[T](memory: Memory, run: Callable[[Tx], T]) -> T:
    assert memory.call(ListEntities()).pending == 0
    return asyncio.run(memory.app.context.database.read(run))


def open_graph(tx: Tx, view: TimeView) -> EntityGraph:
    return EntityGraph([build_source(tx, SYSTEM_READER, 1, view)])


def number(tx: Tx, name: str) -> Node:
    found = traversal.find_entity(open_graph(tx, TimeView(as_of=None)), name)
    assert found is not None
    return found


def read_subgraph(memory: Memory, name: str, view: TimeView = NOW, **bounds: int) -> Subgraph:
    given = {"depth": 1, "limit": 25, **bounds}
    return read(memory, lambda tx: traversal.find_subgraph(open_graph(tx, view), number(tx, name), **given))


def path(memory: Memory, start: str, end: str, view: TimeView = NOW, hops: int = 4) -> GraphPath:
    return read(
        memory, lambda tx: traversal.find_path(open_graph(tx, view), number(tx, start), number(tx, end), hops=hops)
    )


def join(memory: Memory, pairs: Iterable[tuple[str, str]], **fields: Any) -> list[str]:
    """Relate pairs of names; returns the ids of the facts."""
    return [memory.call(RelateEntities(subject=one, predicate="uses", object=two, **fields)).id for one, two in pairs]


def hops(found: Subgraph) -> dict[str, int]:
    return {node.name: node.hops for node in found.nodes}


def test_depth_limits_the_neighbourhood(memory: Memory) -> None:
    join(memory, itertools.pairwise("abcde"))

    assert hops(read_subgraph(memory, "a")) == {"a": 0, "b": 1}
    assert hops(read_subgraph(memory, "a", depth=3)) == {"a": 0, "b": 1, "c": 2, "d": 3}


def test_explicit_relation_replaces_the_co_mention_edge(memory: Memory) -> None:
    fact = memory.store("then Redis replaced Memcached at last, and Kafka came")

    found = read_subgraph(memory, "redis").edges

    expected = [
        ("Redis", "replaces", "Memcached", 1, [fact.id]),
        ("Redis", "mentioned_with", "Kafka", 1, [fact.id]),
        ("Memcached", "mentioned_with", "Kafka", 1, [fact.id]),
    ]
    assert sorted(expected) == sorted((e.subject, e.predicate, e.object, e.weight, e.evidence) for e in found)


def test_strongest_neighbours_are_shown_and_truncation_is_flagged(memory: Memory) -> None:
    for name in "bcd":
        for count in range("bcd".index(name) + 1):
            memory.store(f"as agreed {name} {count}", tags=["a", name])

    found = read_subgraph(memory, "a", limit=3)

    assert hops(found) == {"a": 0, "d": 1, "c": 1}
    assert found.more is True
    assert [edge.weight for edge in found.edges] == [3, 2]
    assert not read_subgraph(memory, "a", limit=4).more


def test_evidence_lists_the_latest_facts(memory: Memory) -> None:
    ids = [memory.store(f"as agreed {count}", tags=["a", "b"]).id for count in range(5)]

    (edge,) = read_subgraph(memory, "a").edges

    assert edge.evidence == ids[: -limits.GRAPH_EVIDENCE_MAX - 1 : -1]
    assert edge.weight == 5


def test_entities_far_apart_in_a_long_fact_are_not_mentioned_together(memory: Memory) -> None:
    names = [f"name_{place}" for place in range(limits.LINK_PLACES + 2)]
    memory.store(" ".join(names))

    assert {*names} - {names[-1]} == {*hops(read_subgraph(memory, names[0]))}
    assert {*names} == {*hops(read_subgraph(memory, names[1]))}


def test_fact_outside_its_valid_time_gives_no_edge(memory: Memory) -> None:
    join(memory, [("a", "b")], valid_until="2026-06-01T00:00:00Z", valid_from="2026-01-01T00:00:00Z")
    join(memory, [("a", "c")], valid_from="2026-06-01T00:00:00Z")

    assert hops(read_subgraph(memory, "a")) == {"a": 0, "b": 1}
    assert hops(read_subgraph(memory, "a", TimeView(as_of="2026-07-01T00:00:00.000000Z"))) == {"a": 0, "c": 1}
    assert hops(read_subgraph(memory, "a", TimeView(as_of="2025-07-01T00:00:00.000000Z"))) == {"a": 0}


def test_superseded_fact_gives_no_edge(memory: Memory) -> None:
    memory.store("as agreed 1", tags=["a", "b"], key="k")
    memory.clock.advance(days=1)
    memory.store("as agreed 2", tags=["a", "c"], key="k")

    assert hops(read_subgraph(memory, "a", TimeView(as_of=memory.clock.at))) == {"a": 0, "c": 1}


def test_past_view_shows_only_revisions_that_are_still_current(memory: Memory) -> None:
    join(memory, [("a", "b")])
    then = memory.clock.at
    memory.clock.advance(days=1)
    join(memory, [("a", "c")])

    found = read_subgraph(memory, "a", TimeView(as_of=memory.clock.at, known_at=then))

    assert hops(found) == {"a": 0, "b": 1}


def test_a_path_is_a_shortest_one_with_evidence_for_each_step(memory: Memory) -> None:
    ids = join(memory, [("a", "b"), ("b", "c"), ("c", "d"), ("d", "e"), ("a", "x"), ("x", "d")])

    found = path(memory, "a", "e")

    assert [node.name for node in found.nodes] == ["a", "x", "d", "e"]
    assert [edge.evidence for edge in found.edges] == [[ids[4]], [ids[5]], [ids[3]]]
    assert found.complete


def test_path_length_is_limited(memory: Memory) -> None:
    join(memory, itertools.pairwise("abcdef"))

    assert path(memory, "a", "f", hops=4).nodes == []
    assert len(path(memory, "a", "f", hops=5).nodes) == 6
    assert [node.name for node in path(memory, "a", "a").nodes] == ["a"]


def test_path_avoids_invisible_edges(memory: Memory) -> None:
    hidden = "2099-01-01T00:00:00Z"
    for name in map(str, range(40)):
        join(memory, [("start", name)])
        join(memory, [(name, "end")], valid_from=hidden)
    join(memory, [("start", "end")], valid_from=hidden)
    join(memory, [("39", "y"), ("y", "end")])

    found = path(memory, "start", "end")

    assert [node.name for node in found.nodes] == ["start", "39", "y", "end"]


def test_path_search_over_its_budget_is_marked_incomplete(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    join(memory, [*itertools.pairwise("abcd"), *(("a", f"x{n}") for n in range(9))])
    monkeypatch.setattr(traversal, "PATH_LINKS_MAX", 5)

    found = path(memory, "a", "d")

    assert found.nodes == []
    assert found.complete is False


names = st.sampled_from("abcdefgh")
pairs = st.tuples(names, names).filter(lambda pair: pair[0] != pair[1])


@settings(max_examples=examples(10, 40))
@given(st.lists(st.tuples(pairs, st.booleans()), min_size=1, max_size=14, unique_by=lambda edge: edge[0]), names, names)
def test_paths_and_neighbourhoods_use_exactly_the_visible_edges(
    edges: list[tuple[tuple[str, str], bool]], start: str, end: str
) -> None:
    with tempfile.TemporaryDirectory() as folder, Memory(Path(folder) / "memory.db", Path(folder), Clock()) as memory:
        join(memory, [("a", "z"), ("h", "z"), *((name, f"{name}{name}") for name in "abcdefgh")])
        for pair, visible in edges:
            join(memory, [pair], valid_from="2026-01-01T00:00:00Z" if visible else "2099-01-01T00:00:00Z")
        near: dict[str, set[str]] = {}
        for one, two in [("a", "z"), ("h", "z"), *(pair for pair, visible in edges if visible)]:
            near.setdefault(one, set()).add(two)
            near.setdefault(two, set()).add(one)
        expected = distances(near, start)

        found = path(memory, start, end, hops=6)
        around_it = read_subgraph(memory, start, depth=3, limit=200)

        assert expected.get(end) == (len(found.nodes) - 1 if found.nodes else None)
        own = {name: far for name, far in hops(around_it).items() if len(name) == 1}
        assert {name: far for name, far in expected.items() if far <= 3} == own


def distances(near: dict[str, set[str]], start: str) -> dict[str, int]:
    """How far each name is from `start`."""
    found = {start: 0}
    frontier = [start]
    while frontier:
        frontier = [other for name in frontier for other in near.get(name, ()) if other not in found
                    and not found.update({other: found[name] + 1})]  # fmt: skip
    return {name: far for name, far in found.items() if far <= 6}
