"""A cached full-text result survives unrelated stores without a reader thread, and never survives a related one."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from cache_workload import assert_equivalent

from cortex.base import times
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.index import spellings
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.runtime import answer_cache, recent_additions
from embedders import MemoryFactory, contents, embed
from memory_harness import Clock, Memory

HARBOUR = "ferries leave northern harbour every morning before seven carrying timber, wool, cheese, apples"


@pytest.fixture
def paused_memory(memory_factory: MemoryFactory) -> Memory:
    """A memory without background work, whose commits would invalidate results by themselves."""
    memory = memory_factory(embedder_kind="none")
    memory.app.context.semantic_index.links_before_reads = False
    memory.app.context.semantic_index.close()
    return memory


def search(memory: Memory, query: str) -> list[str]:
    result = memory.call(SearchFacts(query=query))
    assert_equivalent(memory.call(SearchFacts(query=query, use_cache=False)), result)
    return contents(result)


def test_unrelated_stores_need_no_reader(paused_memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    paused_memory.store("a red boat")
    search(paused_memory, "boat")

    for text in ("a quiet meadow", "the café — closed"):
        paused_memory.store(text)
        with monkeypatch.context() as patch:
            patch.setattr(paused_memory.app.context.database, "read", None)
            assert contents(paused_memory.call(SearchFacts(query="boat"))) == ["a red boat"]


@pytest.mark.parametrize(
    ("query", "added"),
    [
        ("sail", {"content": "We went SAILING"}),
        ("sail", {"content": "a tagged note", "tags": ["sails"]}),
        ("sail", {"content": "a note with a key", "key": "sail"}),
        ("sail", {"content": "I sail too", "project": "user"}),
        ("sail", {"content": "我们sail去"}),
        ("sail", {"content": "word " * recent_additions.FACT_BYTES_MAX + "sail"}),
        ("cafe", {"content": "at the Café"}),
        ("strasse", {"content": "in der Straße"}),
        ("Łódź", {"content": "trains to lodz"}),
        ("getUser", {"content": "call getUserName"}),
        ("this", {"content": "this and that"}),
    ],
)
def test_matching_store_is_in_the_next_result(paused_memory: Memory, query: str, added: dict[str, Any]) -> None:
    paused_memory.store("green tea", project="user")
    paused_memory.store(f"{query} first")
    search(paused_memory, query)
    search(paused_memory, "first")
    paused_memory.store(**added)
    paused_memory.store("a quiet meadow")
    search(paused_memory, "first")  # another query reads the additions first

    assert added["content"] in search(paused_memory, query)


def test_near_duplicate_without_a_query_word_is_listed(paused_memory: Memory) -> None:
    paused_memory.store(f"{HARBOUR}, zinc")
    search(paused_memory, "zinc")

    twin = paused_memory.store(HARBOUR)

    assert paused_memory.call(SearchFacts(query="zinc")).hits[0].similar_to == [twin.id]


def test_future_fact_appears_when_it_becomes_valid(paused_memory: Memory, clock: Clock) -> None:
    paused_memory.store("a red boat")
    search(paused_memory, "boat")
    paused_memory.store("a blue boat", valid_from=times.add_seconds(clock(), seconds=10))
    assert len(search(paused_memory, "boat")) == 1

    clock.advance(seconds=11)

    assert len(search(paused_memory, "boat")) == 2


@pytest.mark.parametrize("unrelated", [1, recent_additions.ROWS_MAX + 1])
def test_results_stay_fresh_beyond_the_limits(
    paused_memory: Memory, monkeypatch: pytest.MonkeyPatch, unrelated: int
) -> None:
    monkeypatch.setattr(answer_cache, "TRIGGERS_MAX", 1)
    paused_memory.store("a red boat")
    search(paused_memory, "boat")
    search(paused_memory, "red")
    for number in range(unrelated):
        paused_memory.store(f"meadow {number}")
    paused_memory.store("a blue boat")
    search(paused_memory, "red")
    paused_memory.store("a lantern")
    search(paused_memory, "red")

    assert len(search(paused_memory, "boat")) == 2


@pytest.fixture
def hybrid(memory_factory: MemoryFactory) -> Memory:
    memory = memory_factory(embedder=WordEmbedder())
    memory.app.context.semantic_index.links_before_reads = False
    memory.app.context.semantic_index.close()
    memory.store(f"{HARBOUR}, zinc")
    embed(memory)
    assert memory.call(SearchFacts(query="zinc", top_k=1)).mode == "hybrid"
    return memory


def test_hybrid_result_survives_unrelated_stores_without_a_full_text_lookup(
    hybrid: Memory, monkeypatch: pytest.MonkeyPatch
) -> None:
    hybrid.store("a quiet meadow")
    monkeypatch.setattr(spellings, "parse_search", None)

    assert hybrid.call(SearchFacts(query="zinc", top_k=1)).pending == 1


@pytest.mark.parametrize("added", [{"content": "zinc"}, {"content": HARBOUR}, {"content": "zinc", "key": "metal"}])
def test_hybrid_result_changes_after_a_related_store(hybrid: Memory, added: dict[str, Any]) -> None:
    hybrid.store("a quiet meadow")
    before = hybrid.call(SearchFacts(query="zinc", top_k=1))
    hybrid.store(**added)

    after = hybrid.call(SearchFacts(query="zinc", top_k=1))

    assert after.hits != before.hits
    assert after == hybrid.call(SearchFacts(query="zinc", top_k=1, use_cache=False))


def test_write_is_seen_although_the_event_loop_did_not_run(paused_memory: Memory) -> None:
    request = SearchFacts(query="zeppelin", mode="text")
    paused_memory.store("a red zeppelin")

    def store_elsewhere() -> None:
        with paused_memory.reopen() as other:
            other.store("the zeppelin has landed")

    async def search_around_a_blocking_call() -> int:
        for _ in range(3):
            await paused_memory.app.call(request)
        with ThreadPoolExecutor(1) as pool:
            pool.submit(store_elsewhere).result()
        return len((await paused_memory.app.call(request)).hits)

    assert paused_memory.run(search_around_a_blocking_call()) == 2
