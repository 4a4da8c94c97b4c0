"""A large backlog is processed in few commits, and searches do not count all of it."""

from cortex.base import limits
from cortex.memory.background import backlog, semantic_index
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.search import SearchFacts


def open_with_backlog(memory_factory, count):
    memory = memory_factory(embedder=WordEmbedder(64))
    memory.hold_background()
    memory.call(StoreFacts(facts=[NewFact(content=f"box {n}") for n in range(count)]))
    return memory


def test_batches_grow_while_they_are_fast(memory_factory, monkeypatch):
    memory = open_with_backlog(memory_factory, 1_000)
    sizes = []
    store = backlog.store_vectors
    monkeypatch.setattr(semantic_index, "ROUND_SECONDS", 3_600)
    monkeypatch.setattr(backlog, "_RANDOM_START_RATE", 0)
    monkeypatch.setattr(backlog, "store_vectors", lambda *given: sizes.append(store(*given)))

    assert memory.call(EmbedFacts()).pending == 0

    assert sizes == [32, 64, 128, 256, 512, 8]
    assert memory.sql().execute("SELECT count(DISTINCT revision_id) FROM vector").fetchone() == (1_000,)


def test_pending_count_is_reported_as_a_lower_bound(memory_factory, monkeypatch):
    monkeypatch.setattr(limits, "PENDING_COUNTED_MAX", 20)

    found = open_with_backlog(memory_factory, 30).call(SearchFacts(query="box", all_projects=True))

    assert found.describe_pending().endswith("20 facts or more")
