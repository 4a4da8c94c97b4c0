"""Searches of the LangGraph store: their scope, filters, pages, scores and index."""

import asyncio
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from threading import get_ident
from typing import Any
from uuid import UUID

import apsw
import pytest
from framework_samples import USERS
from langgraph.store.base import PutOp

import cortex
from cortex.base import limits
from cortex.client.api import SyncCortex
from cortex.integrations.langgraph import AsyncCortexStore, CortexStore
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.items import NAMED_PROJECTS_MAX
from cortex.requests import SearchFacts, SearchItems
from nodes import Node
from suites import needs_package

pytestmark = needs_package("langgraph")

ANA = ("users", "ana")


@pytest.fixture(params=["text", "hybrid"])
def searchable(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[SyncCortex]:
    embedder = WordEmbedder() if request.param == "hybrid" else None
    with cortex.open(tmp_path / "memory.db", embedder_kind="none", embedder=embedder) as memory:
        yield memory


def list_keys(store: CortexStore, namespace: tuple[str, ...] = ANA, **options: Any) -> list[str]:
    return [item.key for item in store.search(namespace, **options)]


def finish_embedding(memory: SyncCortex) -> None:
    if memory.call(SearchFacts(query="pizza")).mode == "hybrid":
        memory.embed()


def embed_by_topic(texts: list[str]) -> list[list[float]]:
    return [[1.0, 0.0] if "pizza" in text or "hungry" in text else [0.0, 1.0] for text in texts]


def test_a_filter_applies_before_ranking(searchable: SyncCortex) -> None:
    store = CortexStore(searchable)
    store.batch(PutOp(ANA, str(n), {"text": "pizza" if n % 2 else "tea", "kind": n % 2}) for n in range(2_000))
    store.put(ANA, "best", {"text": "she once ate a cold pizza on a train", "kind": 0}, index=["text"])
    finish_embedding(searchable)

    [hit] = store.search(ANA, query="pizza", filter={"kind": 0}, limit=1)

    assert hit.key == "best"
    assert hit.score
    assert store.search(ANA, query="pizza", filter={"kind": 2}) == []


def test_pages_of_a_query_fit_together(searchable: SyncCortex) -> None:
    store = CortexStore(searchable)
    store.batch(PutOp(ANA, str(n), {"text": "pizza " * (n % 3) + f"word{n} " * (n % 7)}) for n in range(230))
    finish_embedding(searchable)

    hits = store.search(ANA, query="pizza word8", limit=300)
    pages = [store.search(ANA, query="pizza word8", offset=offset, limit=23) for offset in range(0, 230, 23)]

    assert len({hit.key for hit in hits}) == 230
    assert [(hit.key, hit.score) for hit in hits] == [(hit.key, hit.score) for page in pages for hit in page]
    scores = [hit.score for hit in hits if hit.score is not None]
    assert sorted(scores, reverse=True) == scores
    assert 0 <= scores[-1] < scores[0] <= 1


def test_a_parent_with_many_children_is_searched(local: SyncCortex) -> None:
    store = CortexStore(local)
    store.batch(PutOp(("users", str(n)), str(n), {"text": f"pizza w{n}"}) for n in range(NAMED_PROJECTS_MAX + 1))
    store.put(("users2",), "outside", {"text": "w7"})

    assert list_keys(store, ("users",), query="w7", limit=1) == ["7"]


def test_items_are_found_in_a_project_with_another_case(local: SyncCortex) -> None:
    local.store("An older note", project="LangGraph/Users/Ana")
    store = CortexStore(local)
    store.put(ANA, "k", {"text": "pizza"})

    assert [hit.score for hit in store.search(ANA, query="pizza")] == [1]
    assert store.list_namespaces() == [ANA]


def test_a_limited_key_reads_only_its_namespaces(shared_node: Node, prefix: str) -> None:
    with cortex.open(shared_node.url, key=shared_node.key) as admin:
        CortexStore(admin, prefix=prefix).batch(PutOp(("users", name), name, {"t": "pizza"}) for name in ("ana", "bo"))
        key = admin.create_key(name=prefix, scopes=["read"], projects=[f"{prefix}/users/ana"]).secret

    with cortex.open(shared_node.url, key=key) as memory:
        store = CortexStore(memory, prefix=prefix)
        assert list_keys(store, ()) == ["ana"]
        assert list_keys(store, (), query="pizza") == ["ana"]
        assert store.list_namespaces() == [ANA]


def test_a_users_view_reads_no_items(local: SyncCortex) -> None:
    CortexStore(local).put(ANA, "k", {"text": "pizza"})

    assert len(local.call(SearchItems()).facts) == 1
    assert local.for_user("ana").call(SearchItems()).facts == []


@pytest.mark.parametrize(("order", "expected"), [("oldest", "acb"), ("newest", "bca")])
def test_order_without_a_query(local: SyncCortex, order: Any, expected: str) -> None:
    store = CortexStore(local, order=order)
    for user, key in [("zoe", "a"), ("bo", "b"), ("zoe", "c"), ("bo", "b")]:
        store.put(("users", user), key, {})

    assert list(expected) == list_keys(store, ("users",))


def test_pages_of_namespaces_skip_those_without_items(local: SyncCortex) -> None:
    store = CortexStore(local)
    namespaces = sorted([("ana", "x"), ("ana-x",), *((user,) for user in USERS)])
    store.batch(PutOp(namespace, "k", {}, ttl=None if n % 3 else 0) for n, namespace in enumerate(namespaces))

    pages = [store.list_namespaces(offset=offset, limit=2) for offset in range(0, len(namespaces), 2)]

    del namespaces[::3]
    assert namespaces == [namespace for page in pages for namespace in page]


def test_a_large_page_is_read_in_parts(local: SyncCortex, monkeypatch: pytest.MonkeyPatch) -> None:
    store = CortexStore(local)
    store.batch(PutOp(ANA, key, {}) for key in "abcdefgh")
    monkeypatch.setattr(limits, "PAGE_BYTES_MAX", 1_000)

    assert list("bcdef") == list_keys(store, offset=1, limit=5)


def test_filters_beyond_those_of_the_sqlite_store(local: SyncCortex) -> None:
    store = CortexStore(local)
    may = datetime(2026, 5, 1, tzinfo=UTC)
    store.put(ANA, "a", {"at": may, "id": UUID(int=1), "o": {"n": 1, "m": 2}, "a.b": 1, "größe cm": 3, "n": 2**60 + 1})
    store.put(ANA, "b", {"at": may.replace(month=3), "o": 1, "n": "text"})
    filters = [{"at": {"$gte": may}}, {"id": UUID(int=1)}, {"o": {"n": 1}}, {"a.b": 1}, {"größe cm": 3}]

    for conditions in [*filters, {"n": {"$gt": 2**60}}, {"n": {"$gt": -1}}]:
        assert list_keys(store, filter=conditions) == ["a"], conditions


def test_only_indexed_fields_are_searched(local: SyncCortex) -> None:
    store = CortexStore(local, index={"fields": ["text"]})
    store.put(ANA, "a", {"text": "pizza", "note": "soup"})
    store.put(ANA, "b", {"text": "soup", "note": "pizza"})
    store.put(ANA, "c", {"note": "pizza"})
    store.put(ANA, "d", {"text": "soup", "note": "pizza"}, index=["note"])

    assert {hit.key for hit in store.search(ANA, query="pizza") if hit.score is not None} == {"a", "d"}
    assert list_keys(store, filter={"note": "pizza"}) == ["b", "c", "d"]


def test_a_store_opens_a_memory_with_the_embedder_of_its_index(tmp_path: Path) -> None:
    index = {"embed": embed_by_topic, "dims": 2}
    with CortexStore.from_conn_string(tmp_path / "memory.db", index=index) as store:
        store.setup()
        store.batch(PutOp(ANA, text, {"text": text}) for text in ("bicycle", "pizza"))
        assert list_keys(store, query="hungry") == ["pizza", "bicycle"]

    async def search_again() -> str:
        async with AsyncCortexStore.from_conn_string(tmp_path / "memory.db", index=index) as store:
            await store.setup()
            return (await store.asearch(ANA, query="hungry"))[0].key

    assert asyncio.run(search_again()) == "pizza"


def test_an_unused_embedder_is_reported(local: SyncCortex) -> None:
    with pytest.warns(UserWarning, match="`embed` and `dims` are not used"):
        CortexStore(local, index={"embed": embed_by_topic, "dims": 2})


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"index": {"embed": embed_by_topic, "dims": 3}}, "returns 2 dimensions"),
        ({"index": {"dims": 3}}, "no `embed`"),
        ({"index": {"field": ["text"]}}, "unknown index option"),
        ({"index": {"distance_type": "l2"}}, "unsupported distance_type"),
        ({"order": "latest"}, "invalid order"),
        ({"ttl": {"sweep_interval_minutes": -1}}, "invalid sweep_interval_minutes"),
    ],
)
def test_invalid_options_are_refused(options: dict[str, Any], message: str) -> None:
    with pytest.raises(cortex.Invalid, match=message), CortexStore.from_conn_string(":memory:", **options):
        pass


@pytest.fixture
def steps() -> Iterator[list[int]]:
    """Gets the id of the running thread for every ten SQL instructions."""
    threads: list[int] = []
    apsw.connection_hooks.append(
        lambda tx: tx.set_progress_handler(lambda: bool(threads.append(get_ident())), 10, id=1)
    )
    yield threads
    apsw.connection_hooks.pop()


def test_reads_do_not_grow_with_other_users(steps: list[int], local: SyncCortex) -> None:
    store = CortexStore(local)
    store.batch(PutOp(ANA, str(n), {"text": "pizza", "kind": n % 3}) for n in range(20))

    def count_steps() -> int:
        steps.clear()
        store.get(ANA, "3")
        store.search(ANA, filter={"kind": 1})
        store.search(ANA, query="pizza", filter={"kind": 1})
        store.list_namespaces(prefix=ANA)
        return steps.count(get_ident())

    before = min(count_steps() for _ in range(3))  # a new connection first reads the schema
    store.batch(PutOp(("users", f"ana{n}"), "3", {"text": "pizza", "kind": 1}) for n in range(600))

    assert 0 < min(count_steps() for _ in range(3)) < 1.2 * before
