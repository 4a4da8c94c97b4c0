"""The work that writes cause, counted in commits, statements and embedded texts."""

import itertools
import threading
from collections.abc import Sequence
from contextlib import closing
from types import SimpleNamespace
from typing import Any

import apsw
import numpy as np
import pytest

from cortex.base.user_projects import make_user_project
from cortex.memory.background import semantic_index
from cortex.memory.background.link_schedule import LinkThread
from cortex.memory.changes import facts
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.facts.application_data import ITEM_TYPE
from cortex.memory.index import vector_segments, vector_store
from cortex.requests import ForgetFact, NewFact, SearchFacts, StoreFacts
from embedders import WAIT_SECONDS, BlockingEmbedder, MemoryFactory, contents
from memory_harness import Memory

ANNA = make_user_project("anna")
BEN = make_user_project("ben")


class RecordingEmbedder(WordEmbedder):
    """Records the texts that it embeds."""

    def __init__(self) -> None:
        super().__init__(64)
        self.texts: list[str] = []
        self.called = threading.Event()

    def embed(self, texts: Sequence[str], /) -> Any:
        self.texts += texts
        self.called.set()
        return super().embed(texts)


@pytest.fixture
def statements(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The SQL of every connection that is opened from now on."""
    executed: list[str] = []

    def record(_cursor: object, sql: str, _bindings: object) -> bool:
        executed.append(sql)
        return True

    monkeypatch.setattr(apsw, "connection_hooks", [lambda connection: connection.set_exec_trace(record)])
    return executed


def stop_threads(memory: Memory) -> Memory:
    memory.app.context.semantic_index._worker.stop()
    memory.app.context.semantic_index.linking.stop()
    return memory


def add_turns(memory: Memory, project: str, count: int, word: str = "tea") -> None:
    memory.call(
        StoreFacts(facts=[NewFact(content=f"{word} {n}", thread="chat") for n in range(count)]), project=project
    )


def test_a_store_runs_few_statements(statements: list[str], memory_factory: MemoryFactory) -> None:
    memory = stop_threads(memory_factory())
    memory.store("Invoices are sent on the third")
    statements.clear()

    memory.store("The gateway retries failed payments twice", compare=False)

    assert 10 < len(statements) <= 35


def test_single_stores_leave_few_index_segments(memory_factory: MemoryFactory) -> None:
    memory = stop_threads(memory_factory())
    counts = []
    with closing(memory.sql()) as tx:
        for number in range(40):
            memory.store(f"Invoice {number} was sent", compare=False)
            counts.append(tx.execute("SELECT count(DISTINCT segid) FROM revision_fts_idx").get)

    assert max(counts) <= 11


def test_moving_recent_keys_runs_no_statement_for_each_fact(
    statements: list[str], memory_factory: MemoryFactory
) -> None:
    memory = stop_threads(memory_factory())
    stored = memory.call(StoreFacts(facts=[NewFact(content=f"Invoice {n}") for n in range(30)])).facts
    with closing(memory.sql()) as tx:
        statements.clear()

        facts.flush_recent(tx)

        assert 0 < len(statements) < 10
        tails = dict(tx.execute("SELECT id, tail FROM fact"))
    assert tails == {fact.id: fact.id.replace("-", "")[::-1] for fact in stored}


@pytest.mark.parametrize(("per_second", "rest"), [(10, 0.5), (100, 0.2), (1_000, 0.1)])
def test_a_busy_server_extracts_about_twenty_stores_together(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch, per_second: int, rest: float
) -> None:
    index = stop_threads(memory_factory()).app.context.semantic_index
    monkeypatch.setattr(LinkThread, "is_busy", True)
    monkeypatch.setattr(semantic_index, "time", SimpleNamespace(monotonic=itertools.count().__next__))
    index._choose_extraction_rest()

    for _ in range(per_second):
        index.on_commit()

    assert index._choose_extraction_rest() == pytest.approx(rest)


def test_entities_and_vectors_share_a_commit(statements: list[str], memory_factory: MemoryFactory) -> None:
    memory = stop_threads(memory_factory(embedder=RecordingEmbedder()))
    add_turns(memory, ANNA, 2)
    statements.clear()

    assert memory.run(memory.app.context.semantic_index.embed_pending()) == 0
    assert statements.count("COMMIT") == 1


@pytest.mark.parametrize("fields", [{"project": ANNA}, {"project": "langgraph/anna", "type": ITEM_TYPE}])
def test_a_users_store_does_not_search_the_shared_index(
    statements: list[str], memory_factory: MemoryFactory, fields: dict[str, str]
) -> None:
    memory = stop_threads(memory_factory())
    memory.store("Likes green tea", tags=["food"], **fields)
    statements.clear()

    memory.store("Likes black tea now", tags=["food"], **fields)
    memory.run(memory.app.context.semantic_index.link_backlog())

    assert [sql.split()[0] for sql in statements if "revision_fts" in sql] == ["INSERT"]


def test_adding_turns_rewrites_only_the_previous_window(statements: list[str], memory_factory: MemoryFactory) -> None:
    memory = stop_threads(memory_factory())
    add_turns(memory, ANNA, 2)
    statements.clear()

    add_turns(memory, ANNA, 6)

    assert sum(sql.startswith("DELETE FROM turn_window") for sql in statements) == 1
    with closing(memory.sql()) as tx:
        assert tx.execute("SELECT count(*) FROM turn_window").get == 8


def test_each_turn_is_embedded_once_and_alone(memory_factory: MemoryFactory) -> None:
    embedder = RecordingEmbedder()
    memory = stop_threads(memory_factory(embedder=embedder))

    for word in ("tea", "coffee"):
        add_turns(memory, ANNA, 2, word)
        memory.run(memory.app.context.semantic_index.embed_pending())

    assert sorted(embedder.texts) == ["coffee 0", "coffee 1", "tea 0", "tea 1"]


def test_forgetting_a_turn_rewrites_one_small_segment(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(vector_store, "SEGMENT_VECTORS", 40)
    monkeypatch.setattr(vector_segments, "DIALOGUE_SEGMENT_VECTORS", 16)
    memory = stop_threads(memory_factory(embedder=RecordingEmbedder()))
    add_turns(memory, ANNA, 40)
    memory.run(memory.app.context.semantic_index.embed_pending())
    with closing(memory.sql()) as tx:
        before = tx.execute("SELECT first_id, last_id, packed FROM vector_segment").fetchall()

        memory.call(ForgetFact(id=tx.execute("SELECT fact_id FROM revision WHERE id = 7").get), project=ANNA)

        after = tx.execute("SELECT first_id, last_id, packed FROM vector_segment").fetchall()
        stored = tx.execute("SELECT id FROM vector ORDER BY id").get
    records = np.frombuffer(b"".join(row[2] for row in after), vector_segments.make_record_dtype(64))
    assert [row[:2] for row in after] == [(1, 16), (17, 32), (33, 40)]
    assert len(set(after) - set(before)) == 1
    assert stored == records["id"].tolist()


def test_a_search_does_only_its_users_pending_work(memory_factory: MemoryFactory) -> None:
    writer = stop_threads(memory_factory(embedder=RecordingEmbedder()))
    add_turns(writer, ANNA, 300)
    add_turns(writer, BEN, 100, "coffee")
    writer.store("Likes coffee", project=BEN)
    embedder = RecordingEmbedder()
    reader = stop_threads(memory_factory(embedder=embedder))
    request = SearchFacts(query="tea 7", use_cache=False)

    at_once = reader.call(request, project=ANNA)

    assert at_once.pending == 0
    assert not any("coffee" in text for text in embedder.texts)
    with closing(reader.sql()) as tx:
        assert tx.execute("SELECT count(*) FROM link_queue").get == 1
    reader.run(reader.app.context.semantic_index.embed_pending())
    assert "tea 7" in contents(at_once)
    assert contents(at_once) == contents(reader.call(request, project=ANNA))


def test_processes_take_turns_until_one_is_stuck(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    stuck = BlockingEmbedder()
    stuck.block()
    memory_factory(embedder=stuck).store("Likes green tea", project=ANNA)
    assert stuck.entered.wait(WAIT_SECONDS)
    embedder = RecordingEmbedder()
    other = memory_factory(embedder=embedder)
    try:
        other.run(other.app.context.semantic_index._round_in_background())
        assert embedder.texts == []

        monkeypatch.setattr(semantic_index, "EMBED_LOCK_WAIT_SECONDS", 0)
        assert embedder.called.wait(WAIT_SECONDS)
    finally:
        stuck.release()
