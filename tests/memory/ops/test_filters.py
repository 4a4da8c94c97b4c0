"""The filters on `meta` and on the prefix of a project's name."""

import json
import operator
import random
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta, timezone
from pathlib import Path
from typing import Any
from uuid import UUID

import apsw
import httpx2
import pytest

import cortex
from cortex import requests as r
from cortex.base import limits
from cortex.base.user_projects import make_user_project
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.permissions import Permissions
from embedders import MemoryFactory, embed
from memory_harness import Memory
from nodes import Node
from sampling import examples

KEYS = ["a", "b", "a.b", "", 'q"', "back\\", "x[0]", "é 😀", "it's\n", "0"]
SCALARS = [
    None,
    True,
    False,
    0,
    1,
    1.0,
    -2,
    0.1,
    1e300,
    2**53 + 1,
    2**53,
    "",
    "1",
    "true",
    "null",
    "[]",
    "a",
    "a\0b",
    "😀",
]
RANGES = {"$gt": operator.gt, "$gte": operator.ge, "$lt": operator.lt, "$lte": operator.le}


def make_value(rng: random.Random, depth: int = 2) -> Any:
    if depth == 0 or rng.random() < 0.6:
        return rng.choice(SCALARS)
    members = {key: make_value(rng, depth - 1) for key in rng.sample(KEYS, rng.randrange(4))}
    return rng.choice([members, members, list(members.values())])


def tag_types(value: Any) -> tuple[str, Any]:
    """Pair each value with its JSON type, so that `True` differs from 1."""
    if isinstance(value, dict):
        return "object", {key: tag_types(part) for key, part in value.items()}
    if isinstance(value, list):
        return "array", list(map(tag_types, value))
    return type(value).__name__.replace("float", "int"), value


def evaluate(meta: Any, key: str, name: str, operand: Any) -> bool:
    value = meta
    for part in [key] if key in (meta or ()) else key.split("."):
        value = value.get(part) if isinstance(value, dict) else None
    if name in RANGES:
        return tag_types(value)[0] == tag_types(operand)[0] and RANGES[name](value, operand)
    choices = operand if name in ("$in", "$nin") else [operand]
    return (tag_types(value) in map(tag_types, choices)) == (name in ("$eq", "$in"))


def store_numbered(memory: Memory, metas: list[Any]) -> None:
    memory.call(r.StoreFacts(facts=[r.NewFact(content=str(n), meta=meta) for n, meta in enumerate(metas)]))


def list_numbers(memory: Memory, meta: Any) -> list[int]:
    return sorted(int(fact.content) for fact in memory.call(r.ListFacts(meta=meta, limit=100)).facts)


def test_filters_agree_with_a_plain_evaluator(memory: Memory) -> None:
    rng = random.Random(1)
    metas: list[Any] = [{key: make_value(rng) for key in rng.sample(KEYS, 6)} for _ in range(60)]
    metas += [None, {}]
    store_numbered(memory, metas)

    for _ in range(examples(300, 800)):
        conditions = []
        for key in rng.sample([*KEYS, "b.a", 'a.q"', "a.0", "a."], rng.randint(1, 2)):
            name = rng.choice(["$eq", "$ne", "$in", "$nin", rng.choice(list(RANGES))])
            values = [rng.choice(metas[:60]).get(key, make_value(rng)) for _ in range(4)]
            operand = json.loads(json.dumps(values[0], sort_keys=True))
            if name in RANGES:
                operand = rng.choice(SCALARS[3:])
            elif name in ("$in", "$nin"):
                operand = values[: rng.randrange(5)]
            conditions.append((key, name, operand))
        expected = [n for n, meta in enumerate(metas) if all(evaluate(meta, *each) for each in conditions)]

        assert list_numbers(memory, {key: {name: value} for key, name, value in conditions}) == expected, conditions


def test_a_nested_object_tests_only_its_fields(memory: Memory) -> None:
    store_numbered(memory, [{"a": {"b": 1, "c": 2}}, {"a": {"b": 3}}, {"a": {}}])

    assert list_numbers(memory, {"a": {"b": 1}}) == [0]
    assert list_numbers(memory, {"a": {"b": {"$gt": 1, "$in": (1, 3)}}}) == [1]
    assert list_numbers(memory, {"a": {}}) == [2]


def test_dates_and_uuids_are_values(memory: Memory) -> None:
    noon = datetime(2026, 1, 5, 12, tzinfo=UTC)
    earlier = datetime(2026, 1, 5, 13, tzinfo=timezone(timedelta(hours=2)))
    values = [noon, noon + timedelta(microseconds=1), earlier, date(2026, 1, 6), 7]
    store_numbered(memory, [{"at": value, "id": UUID(int=n)} for n, value in enumerate(values)])

    assert list_numbers(memory, {"at": noon}) == [0]
    assert list_numbers(memory, {"at": {"$gt": noon}}) == [1, 3]
    assert list_numbers(memory, {"at": {"$lte": noon.isoformat()}}) == [0, 2]
    assert list_numbers(memory, {"at": {"$gte": date(2026, 1, 6)}}) == [3]
    assert list_numbers(memory, {"id": UUID(int=4)}) == [4]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"meta": {"a": {"$regex": "x"}}}, "unsupported operator '.regex'"),
        ({"meta": {"$or": []}}, "unsupported operator '.or'"),
        ({"meta": {"$gt": 1}}, "unsupported operator"),
        ({"meta": {"a": {"$in": "abc"}}}, "invalid operand"),
        ({"meta": {"a": {"$gt": None}}}, "invalid operand"),
        ({"meta": {"a": float("nan")}}, "not JSON"),
        ({"meta": {"a": [1 << 64]}}, "64 bits"),
        ({"meta": {"a\0": 1}}, "U.0000"),
        ({"meta": {"a": "\ud800"}}, "surrogate"),
        ({"meta": {"a": "x" * limits.META_BYTES_MAX}}, "too long"),
        ({"meta": {str(n): n for n in range(limits.FILTER_CONDITIONS_MAX + 1)}}, "65 conditions"),
        ({"project_prefix": ""}, "project_prefix"),
        ({"project_prefix": "\ud800"}, "surrogate"),
        ({"project_prefix": "a", "project": "a"}, "`project_prefix` cannot be combined"),
    ],
)
def test_invalid_filters_are_refused(memory: Memory, arguments: dict[str, Any], message: str) -> None:
    requests: list[Any] = [kind(**arguments) for kind in (r.Recall, r.ListFacts, r.ExportFacts)]
    for request in (*requests, r.SearchFacts(query="x", **arguments)):
        with pytest.raises((cortex.Invalid, cortex.TooLarge), match=message):
            memory.call(request)


@pytest.mark.parametrize("mode", ["text", "semantic", "hybrid"])
def test_filters_apply_before_ranking(memory_factory: MemoryFactory, mode: Any) -> None:
    memory = memory_factory(embedder=WordEmbedder())
    memory.call(r.StoreFacts(facts=[r.NewFact(content=f"green tea {n}", project="a/1") for n in range(300)]))
    meta = {f"a.{n}": [n] for n in range(limits.FILTER_CONDITIONS_MAX)}
    weak = memory.store("Some tea was spilled over the long table in the hall", project="a/2", meta=meta)
    embed(memory)

    for filters in ({"project_prefix": "a/2"}, {"project_prefix": "a/", "meta": meta}):
        hits = memory.call(r.SearchFacts(query="green tea", mode=mode, top_k=1, **filters)).hits
        assert [hit.fact.id for hit in hits] == [weak.id]


def test_a_prefix_is_literal_and_stays_within_a_key(memory: Memory) -> None:
    names = ["a", "a/b", "a/b/c", "a/é", "a*b", "a?", "a[b]", "a%", "a_", "a😀", "Ax", "b/c", "user"]
    memory.call(r.StoreFacts(facts=[r.NewFact(content="tea", project=name) for name in names]))

    for patterns in (None, ("a/b",), ("a/*",), ("*c", "a[b]"), ("a/b*", "b*")):
        grant = Permissions(reach=ProjectAccess(patterns))
        for prefix in ("a", "a/", "a/b/", "a*", "a?", "a[", "a%", "a_", "A", "z"):
            expected = sorted(name for name in names if name.startswith(prefix) and grant.reach.includes(name))
            facts = memory.call(r.ListFacts(project_prefix=prefix), grant=grant).facts
            hits = memory.call(r.SearchFacts(query="tea", project_prefix=prefix, top_k=20), grant=grant).hits
            projects = memory.call(r.ListProjects(project_prefix=prefix), grant=grant).projects
            assert sorted(fact.project for fact in facts) == expected
            assert sorted(hit.fact.project for hit in hits) == expected
            assert [project.name for project in projects] == expected


def test_cached_results_follow_new_projects_and_changed_meta(memory: Memory) -> None:
    def search(value: object = 1) -> set[str]:
        hits = memory.call(r.SearchFacts(query="tea", project_prefix="a/", meta={"n": value})).hits
        return {hit.fact.id for hit in hits}

    memory.hold_background()
    first = memory.store("Green tea", project="a/1", meta={"n": 1}).id
    memory.clock.advance(seconds=1)
    assert search() == {first}
    assert search() == {first}
    assert memory.app.context.answers.given == 1
    assert set() == search(value=True)
    with memory.reopen() as other:
        second = other.store("Black tea", project="a/2", meta={"n": 1}).id
    assert search() == {first, second}
    memory.call(r.ReviseFact(id=first, meta={"n": 2}))
    assert search() == {second}
    memory.call(r.RenameProject(old="a/2", new="b/2"))
    assert set() == search()


def test_a_cursor_needs_the_same_filter(memory: Memory) -> None:
    store_numbered(memory, [{"odd": n % 2} for n in range(6)])
    cursor = memory.call(r.ListFacts(meta={"odd": 1}, limit=2)).next

    assert [fact.content for fact in memory.call(r.ListFacts(meta={"odd": 1}, cursor=cursor)).facts] == ["1"]
    with pytest.raises(cortex.Invalid, match="another list"):
        memory.call(r.ListFacts(meta={"odd": 0}, cursor=cursor))


def test_a_user_project_is_searched_without_the_project_user(memory: Memory) -> None:
    memory.store("I like tea", project="user")
    own = memory.store("Ana likes tea", project=make_user_project("ana"))

    assert [hit.fact.id for hit in memory.call(r.SearchFacts(query="tea", project=own.project)).hits] == [own.id]


@pytest.mark.parametrize("is_remote", [False, True])
def test_filters_apply_to_every_source(tmp_path: Path, shared_node: Node, is_remote: bool) -> None:
    place: Any = {"path": shared_node.url, "key": shared_node.key} if is_remote else {"path": tmp_path / "a.db"}
    filters: Any = {"project_prefix": "filtered/", "meta": {"n": {"$in": [1, *range(10_000, 20_000)]}}}
    with cortex.open(**place, home=tmp_path, embedder_kind="none") as memory:
        wanted = set()
        for private, text in ((False, "Green tea is sold by weight"), (True, "Ana brews tea at dawn")):
            wanted.add(memory.store(text, project="filtered/a", meta={"n": 1}, private=private).id)
            memory.store(f"Outside: {text}", project="unfiltered", meta={"n": 1}, private=private)
            for kind in ("preference", "decision", "episode"):
                memory.store(f"{kind}: {text}", type=kind, project="filtered/a", meta={"n": 2}, private=private)

        assert {fact.id for fact in memory.list_facts(**filters)} == wanted
        for query in ("tea", "what did we do about tea in the last session"):
            assert {hit.fact.id for hit in memory.search(query, **filters)} == wanted
        for words in ("tea", None):
            assert {fact.id for fact in memory.recall(words, **filters).facts} == wanted
        assert [project.name for project in memory.projects(project_prefix="filtered/")] == ["filtered/a"]
        assert memory.export_facts(str(tmp_path / "shared.jsonl"), **filters).facts == 1
        assert memory.export_facts(str(tmp_path / "all.jsonl"), all_projects=True, **filters).facts == 2
        assert memory.export_facts(str(tmp_path / "pages"), format="markdown", **filters).facts == 1


def test_a_query_string_takes_json(shared_node: Node) -> None:
    with httpx2.Client(base_url=shared_node.url, headers={"authorization": f"Bearer {shared_node.key}"}) as client:
        for n in (1, 2):
            client.post("/v1/facts", json={"content": f"tea {n}", "project": "queried/a", "meta": {"n": n}})
        query = {"query": "tea", "project_prefix": "queried/"}
        hits = client.get("/v1/search", params=query | {"meta": '{"n": 2}'}).json()["hits"]
        refused = client.get("/v1/search", params=query | {"meta": "n"})

    assert [hit["fact"]["content"] for hit in hits] == ["tea 2"]
    assert refused.status_code == 400
    assert "meta is not JSON" in refused.text


@pytest.fixture
def steps() -> Iterator[list[None]]:
    """Gets an item for every ten SQL instructions of the connections that a test opens."""
    counted: list[None] = []
    apsw.connection_hooks.append(lambda tx: tx.set_progress_handler(lambda: bool(counted.append(None)), 10, id=1))
    yield counted
    apsw.connection_hooks.pop()


@pytest.mark.parametrize("is_merged", [False, True])
def test_reads_do_not_grow_with_other_projects(
    steps: list[None], memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch, is_merged: bool
) -> None:
    monkeypatch.setattr("cortex.memory.facts.change_order.is_merged", lambda _: is_merged)
    memory = memory_factory()
    memory.hold_background()
    fact = memory.store("Green tea", project="a/1", key="drink", meta={"n": 1})
    others = [r.NewFact(content="Coffee", project=f"b/{n}", key="drink") for n in range(500)]
    limited = Permissions(reach=ProjectAccess(("a/1",)))
    calls: list[Any] = [
        (r.ListFacts(project_prefix="a/", meta={"n": 1}, types=["knowledge"]), Permissions()),
        (r.ListFacts(project_prefix="a/", key="drink"), Permissions()),
        (r.ListFacts(project_prefix="a/"), Permissions()),
        (r.ListProjects(project_prefix="a/"), Permissions()),
        (r.ListFacts(project="a/1", key="drink"), limited),
        (r.ListFacts(all_projects=True, meta={"n": 1}), limited),
        (r.ReadHistory(id=fact.id), limited),
    ]

    def count_steps(request: Any, grant: Permissions) -> int:
        counts = []
        for _ in range(3):  # a new connection first reads the schema
            steps.clear()
            memory.call(request, grant=grant)
            counts.append(len(steps))
        return min(counts)

    before = [count_steps(*call) for call in calls]
    memory.call(r.StoreFacts(facts=others))

    for call, count in zip(calls, before, strict=True):
        assert 0 < count_steps(*call) <= count + 20, call
