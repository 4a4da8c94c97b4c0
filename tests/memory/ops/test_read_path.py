"""Search, recall and hooks rank a fact the same, whether it is shared, private or on a server."""

import asyncio
import random
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

import cortex
from cortex.client.client import Client
from cortex.db.connect import connect_reader
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.index import small_search
from cortex.memory.index.vector_query import VectorFilter
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.ops.facts.write import NewFact
from embedders import embed, search_semantic
from nodes import Node

WORDS = [f"{start}{end}" for start in ("bal", "cor", "dus", "fen", "gik", "hol") for end in "akoputxz"]
QUESTION = "Which database do we use for billing?"
ANSWER = "Billing runs on PostgreSQL 16"


@contextmanager
def open_memory(home: Path, node: Node | None = None, **options: Any) -> Iterator[Any]:
    place = node.url if node else home / "cortex.db"
    key = node.key if node else None
    with cortex.open(place, key=key, home=home, project=uuid4().hex, embedder_kind="none", **options) as memory:
        yield memory


def store_notes(memory: Any, seed: int, *, private_share: float) -> list[str]:
    """Store notes with common and rare words, and return queries for some of them."""
    rng = random.Random(seed)
    weights = [1 / rank for rank in range(3, 3 + len(WORDS))]
    queries = []
    for number in range(30):
        words = rng.choices(WORDS, weights, k=rng.randint(5, 12))
        is_private = rng.random() < private_share
        memory.store(" ".join(words), private=is_private, valid_from=f"2025-03-{number + 1:02}", compare=False)
        queries.append(" ".join(rng.sample(words, 4)))
    return [*queries[::3], f"{queries[4]} on 2025-03-05"]


def read_first_facts(memory: Any, query: str) -> list[list[str]]:
    results = ([hit.fact for hit in memory.search(query)], memory.recall(query).facts, memory.hook_facts(query).facts)
    return [[fact.content for fact in facts[:1]] for facts in results]


def list_scores(memory: Any, query: str) -> dict[str, float]:
    return {hit.fact.content: hit.score for hit in memory.search(query)}


@pytest.mark.parametrize(("seed", "has_embedder"), [(1, False), (2, True)])
def test_a_private_third_changes_no_score(tmp_path: Path, seed: int, *, has_embedder: bool) -> None:
    embedder = WordEmbedder(64) if has_embedder else None
    with (
        open_memory(tmp_path / "a", embedder=embedder) as shared,
        open_memory(tmp_path / "b", embedder=embedder) as split,
    ):
        queries = store_notes(shared, seed, private_share=0)
        store_notes(split, seed, private_share=1 / 3)
        if has_embedder:
            shared.embed()
            split.embed()

        for query in queries:
            assert list_scores(shared, query) == pytest.approx(list_scores(split, query), abs=1e-4)
            assert read_first_facts(shared, query) == read_first_facts(split, query)


def test_a_client_ranks_like_one_database(tmp_path: Path, own_node: Node) -> None:
    with open_memory(tmp_path / "a") as shared, open_memory(tmp_path / "b", own_node) as client:
        queries = store_notes(shared, 3, private_share=0)
        store_notes(client, 3, private_share=1 / 3)

        for query in queries:
            assert list_scores(shared, query) == pytest.approx(list_scores(client, query), abs=1e-4)
            assert read_first_facts(shared, query) == read_first_facts(client, query)


def test_a_client_merges_without_sending_private_text(
    tmp_path: Path, own_node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = Client.send_request
    sent = []

    async def record(client: Any, request: Any, **options: Any) -> Any:
        sent.append(repr(request))
        return await send(client, request, **options)

    monkeypatch.setattr(Client, "send_request", record)
    mine = "My billing sandbox login is quokka"
    with open_memory(tmp_path, own_node) as client:
        client.store(ANSWER)
        client.store(mine, private=True, type="Memo", compare=False)

        assert read_first_facts(client, "billing runs on PostgreSQL") == [[ANSWER]] * 3
        assert read_first_facts(client, "billing sandbox login") == [[mine]] * 3
        assert [hit.fact.content for hit in client.search("billing", types=["memo"])] == [mine]
        assert {fact.content for fact in client.recall().facts} == {ANSWER, mine}
    assert not [request for request in sent if "quokka" in request or "Memo" in request]


def test_a_client_finds_private_facts_under_another_spelling(tmp_path: Path, own_node: Node) -> None:
    with open_memory(tmp_path, own_node) as client:
        client.store(ANSWER, private=True, project="till")

        assert [hit.fact.content for hit in client.search("billing", project="Till")] == [ANSWER]
        assert ANSWER in client.recall(project="Till").text


def test_a_period_is_listed_by_date_without_raw_scores(tmp_path: Path, own_node: Node) -> None:
    with open_memory(tmp_path, own_node) as client:
        for day, word in enumerate(WORDS[:4], 1):
            client.store(word, private=day % 2 == 0, valid_from=f"2025-03-1{day}")

        hits = client.search("what happened in March 2025", mode="deep")

        assert WORDS[3::-1] == [hit.fact.content for hit in hits]


def test_a_briefing_orders_private_facts_by_date(tmp_path: Path) -> None:
    texts = ["Invoices go out monthly", "Logs rotate at midnight", "The mascot is an otter", "Tabs are forbidden"]
    with open_memory(tmp_path) as memory:
        for day, text in enumerate(texts, 1):
            memory.store(text, private=day == 2, valid_from=f"2025-03-0{day}")

        assert texts[::-1] == [fact.content for fact in memory.recall().facts]


@pytest.mark.parametrize("private", [False, True])
def test_a_cached_result_follows_both_databases(tmp_path: Path, *, private: bool) -> None:
    with open_memory(tmp_path) as memory:
        memory.store("Billing has a sandbox", private=True)
        memory.store("Billing closes on Fridays")
        memory.search("billing")
        fact = memory.store(ANSWER, private=private)
        assert ANSWER in list_scores(memory, "billing")

        memory.forget(fact.id)
        assert ANSWER not in list_scores(memory, "billing")


@pytest.mark.parametrize("private", [False, True])
@pytest.mark.parametrize("quote", [f"Ana wrote: {QUESTION}", "Ana asked which database we use for billing."])
def test_episodes_that_quote_the_question_follow_the_answer(tmp_path: Path, quote: str, *, private: bool) -> None:
    with open_memory(tmp_path) as memory:
        memory.store(ANSWER, private=private)
        memory.store_batch([NewFact(content=f"{quote} Ticket {number}.", type="episode") for number in range(120)])

        hits = memory.search(QUESTION, top_k=2)

        assert [hit.fact.type for hit in hits] == ["knowledge", "episode"]


@pytest.mark.parametrize("private", [False, True])
@pytest.mark.parametrize("is_remote", [False, True])
def test_sessions_rank_alike_in_each_database(
    tmp_path: Path, own_node: Node, *, private: bool, is_remote: bool
) -> None:
    question = "Why does drainQueue run in a goroutine?"
    with open_memory(tmp_path, own_node if is_remote else None) as memory:
        memory.store_batch([NewFact(content=f"Run job {number} before billing closes") for number in range(10)])
        for number, text in enumerate(("drainQueue runs in a goroutine", "A goroutine leaked", "Billing is fast")):
            day = f"2025-03-1{number}"
            memory.store(f"Outcome: “{text}”", type="episode", key=f"session {number}", private=private, valid_from=day)

        assert [hit.fact.key for hit in memory.search(question, top_k=3)] == ["session 0", "session 1", None]
        assert memory.recall(question).facts[0].key == "session 0"
        assert memory.search("the goroutine on 2025-03-11")[0].fact.key == "session 1"
        assert memory.search("Where did we leave off?")[0].fact.key == "session 2"


def test_an_episode_stays_first_if_no_fact_fits(tmp_path: Path) -> None:
    with open_memory(tmp_path) as memory:
        memory.store("Run each test with pytest")
        episode = memory.store("Fixed the flaky login test by freezing the clock", type="episode")

        assert episode.id == memory.search("flaky login test")[0].fact.id


def test_search_without_numpy_finds_the_same_cosines(memory_factory: Any) -> None:
    embedder = WordEmbedder(64)
    memory = memory_factory(embedder=embedder)
    for text in (ANSWER, "Billing closes on Fridays", "Logs rotate at midnight"):
        memory.store(text)
    embed(memory)
    vector = asyncio.run(memory.app.context.semantic_index.embedder.embed_query("billing on PostgreSQL")).tolist()
    anywhere = VectorFilter(sql="1", bindings={}, projects=None, believed=False)

    with closing(connect_reader(memory.app.context.settings.db, busy_timeout_ms=1_000)) as tx:
        hits = small_search.find_nearest(embedder.name, vector, tx, PASSAGE, 2, anywhere)
        foreign = small_search.find_nearest("another", vector, tx, PASSAGE, 2, anywhere)

    expected = [hit.score for hit in search_semantic(memory, "billing on PostgreSQL").hits[:2]]
    assert expected == pytest.approx([hit.cosine for hit in hits], abs=0.01)
    assert foreign == []
