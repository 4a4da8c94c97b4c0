"""Search results are never stale after another process's write, the passing of time, a forget or a restore."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from retrieving_child import other_process

from cortex import backup as maintenance
from cortex.admin.database_file import Backup
from cortex.base import times
from cortex.base.progress import ignore_progress
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.index import vector_store
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from embedders import MemoryFactory, contents, embed, search_semantic
from memory_harness import Memory

MODES = ("text", "semantic", "hybrid")


@pytest.fixture
def memory(memory_factory: MemoryFactory) -> Memory:
    """An open memory with an embedder."""
    return memory_factory(embedder=WordEmbedder(64))


def search_all_modes(memory: Memory, query: str, **request: Any) -> dict[str, list[str]]:
    return {mode: contents(memory.call(SearchFacts(query=query, mode=mode, **request))) for mode in MODES}


def rows(memory: Memory, sql: str) -> list[Any]:
    connection = memory.sql()
    try:
        return list(connection.execute(sql))
    finally:
        connection.close()


def expect_in_all_modes(*texts: str) -> dict[str, list[str]]:
    return {mode: list(texts) for mode in MODES}


def test_an_open_reader_sees_what_another_process_wrote_and_embedded(memory: Memory) -> None:
    memory.store("a red boat")
    embed(memory)
    with other_process(memory.path, memory.home) as other:
        for number in range(20):
            before = search_semantic(memory, f"zeppelin{number}", top_k=200)
            other("store", f"zeppelin{number}")
            by_words = contents(memory.call(SearchFacts(query=f"zeppelin{number}", mode="text")))
            assert other("embed") == 0

            by_meaning = contents(search_semantic(memory, f"zeppelin{number}", top_k=200))

            assert f"zeppelin{number}" not in contents(before)
            assert by_words == [f"zeppelin{number}"]
            assert by_meaning[0] == f"zeppelin{number}"
            assert len(by_meaning) == 2 + number


def test_two_processes_see_each_others_revisions_retractions_and_forgetting(memory: Memory) -> None:
    ids = [memory.store(f"the zeppelin number{n} flies").id for n in range(3)]
    embed(memory)
    with other_process(memory.path, memory.home) as other:
        query = "zeppelin"
        assert 3 == len(other("semantic", query)) == len(contents(search_semantic(memory, query)))

        other("revise", ids[0], "the boat number0 sails")
        assert other("embed") == 0
        assert set(search_all_modes(memory, query)["text"]) == {
            "the zeppelin number1 flies",
            "the zeppelin number2 flies",
        }
        assert contents(search_semantic(memory, "boat sails"))[0] == "the boat number0 sails"
        assert "the zeppelin number0 flies" not in contents(search_semantic(memory, query))

        other("retract", ids[1])
        assert search_all_modes(memory, query)["text"] == ["the zeppelin number2 flies"]
        assert set(search_all_modes(memory, query)["semantic"]) == {
            "the zeppelin number2 flies",
            "the boat number0 sails",
        }

        assert other("forget", ids[2]) == "scrubbed"
        assert {**expect_in_all_modes("the boat number0 sails"), "text": []} == search_all_modes(memory, query)

        memory.call(ForgetFact(id=ids[0]))
        assert other("text", "boat") == []
        assert other("semantic", "boat") == []


def test_search_evicts_a_vector_removed_by_another_process(memory: Memory) -> None:
    ids = [fact.id for fact in memory.call(StoreFacts(facts=[NewFact(content=f"word{n}") for n in range(40)])).facts]
    embed(memory)
    search_semantic(memory, "word7")
    index = memory.app.context.semantic_index._index
    assert index is not None
    ((codes,),) = rows(
        memory, f"SELECT codes FROM vector WHERE revision_id = (SELECT id FROM revision WHERE fact_id = '{ids[7]}')"
    )
    bits = np.packbits(np.frombuffer(codes, dtype=np.int8) > 0).view(np.uint64)
    assert (bits == index._signs[1]._columns.T).all(axis=1).sum() == 1
    with other_process(memory.path, memory.home) as other:
        assert other("forget", ids[7]) == "scrubbed"

        assert "word7" not in contents(search_semantic(memory, "word7", top_k=100))

    assert (bits == index._signs[1]._columns.T).all(axis=1).sum() == 0


def test_repeated_query_is_cached_until_a_write(memory: Memory) -> None:
    memory.store("a red boat")
    embed(memory)
    asked = SearchFacts(query="red boat")
    with other_process(memory.path, memory.home) as other:
        memory.call(asked)
        memory.call(asked)  # embedding ended meanwhile, at the latest
        assert memory.call(asked).hits[0] is memory.call(asked).hits[0]
        memory.call(asked).hits.clear()  # what a caller does with its list is its own affair
        assert len(memory.call(asked).hits) == 1

        other("store", "a red boat with sails")
        assert len(memory.call(asked).hits) == 2
        other("store", "an old red boat with sails")
        assert len(memory.call(asked).hits) == 3
        assert other("embed") == 0
        assert {
            one.list for hit in memory.call(SearchFacts(query="red boat", explain=True)).hits for one in hit.explain
        } == {"text", "vector"}


def test_cached_result_expires_at_validity_boundaries(memory: Memory) -> None:
    memory.store("the boat of today", valid_until="2026-03-02T10:00:00Z")
    memory.store("the boat of tomorrow", valid_from="2026-03-02T12:00:00Z")
    memory.store("the boat of the evening", valid_from="2026-03-02T18:00:00Z", valid_until="2026-03-02T19:00:00Z")
    embed(memory)
    seen = []
    for hour in (9, 9, 10, 10, 12, 12, 18, 18, 19, 19):
        memory.clock.set(f"2026-03-02T{hour:02}:00:00Z")
        seen.append({mode: sorted(texts) for mode, texts in search_all_modes(memory, "boat").items()})

    morning = expect_in_all_modes("the boat of today")
    noon = expect_in_all_modes()
    later = expect_in_all_modes("the boat of tomorrow")
    evening = expect_in_all_modes("the boat of the evening", "the boat of tomorrow")
    assert [morning, morning, noon, noon, later, later, evening, evening, later, later] == seen


def test_cached_result_expires_if_the_clock_goes_back(memory: Memory) -> None:
    memory.store("the boat of today", valid_from="2026-03-01T00:00:00Z", valid_until="2026-03-02T10:00:00Z")
    embed(memory)
    memory.clock.set("2026-03-02T11:00:00Z")
    assert expect_in_all_modes() == search_all_modes(memory, "boat")

    memory.clock.set("2026-03-02T09:30:00Z")

    assert expect_in_all_modes("the boat of today") == search_all_modes(memory, "boat")


def test_recency_is_recomputed_as_time_passes(memory: Memory) -> None:
    memory.store("a red boat")
    embed(memory)
    asked = SearchFacts(query="red boat", boost=["recency"])
    memory.call(asked)
    before = memory.call(asked).hits[0].score

    memory.clock.advance(days=60)

    assert memory.call(asked).hits[0].score < before


def test_cached_result_is_invalidated_when_its_facts_change(memory: Memory) -> None:
    fact_id = memory.store("a red boat").id
    other_id = memory.store("a red car").id
    embed(memory)
    for _ in range(2):
        assert search_all_modes(memory, "red boat")["hybrid"] == ["a red boat", "a red car"]

    memory.call(ForgetFact(id=fact_id))
    assert {**expect_in_all_modes("a red car")} == search_all_modes(memory, "red boat")
    memory.call(ReviseFact(id=other_id, content="a red coach"))
    assert search_all_modes(memory, "red boat")["text"] == ["a red coach"]
    memory.call(RetractFact(id=other_id))
    assert expect_in_all_modes() == search_all_modes(memory, "red boat")


def test_cache_is_keyed_by_project_caller_and_query(memory: Memory) -> None:
    memory.store("a red boat")
    memory.store("a red car", project="home")
    embed(memory)
    for _ in range(2):
        assert contents(memory.call(SearchFacts(query="red"))) == ["a red boat"]
        assert contents(memory.call(SearchFacts(query="red"), project="home")) == ["a red car"]
        assert len(memory.call(SearchFacts(query="red", top_k=1, all_projects=True)).hits) == 1
        assert len(memory.call(SearchFacts(query="red", top_k=2, all_projects=True)).hits) == 2


def _restore(memory: Memory, source: Path) -> None:
    maintenance.restore(memory.app.context.settings, source, ignore_progress)


@pytest.mark.parametrize("packed", [4, vector_store.SEGMENT_VECTORS])
def test_running_process_searches_the_restored_database(
    memory: Memory, tmp_path: Path, packed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(vector_store, "SEGMENT_VECTORS", packed)
    memory.clock.set(times.now())
    memory.call(StoreFacts(facts=[NewFact(content=f"old{n} boat", thread="talk", seq=n) for n in range(12)]))
    embed(memory)
    backup = tmp_path / "backup.db"
    memory.call(Backup(target=str(backup)))
    asked = "old3 boat"
    before = search_all_modes(memory, asked)
    with other_process(memory.path, memory.home) as other:
        other("semantic", asked)
        other("store", "a boat that came later")
        memory.call(StoreFacts(facts=[NewFact(content=f"new{n} boat") for n in range(12)]))
        assert other("embed") == 0
        assert "a boat that came later" in contents(search_semantic(memory, "later boat"))
        assert "a boat that came later" in other("semantic", "later boat")

        _restore(memory, backup)

        memory.clock.set(times.now())
        assert search_all_modes(memory, asked) == before
        assert [text for text in contents(search_semantic(memory, "new3 boat", top_k=100)) if "old" not in text] == []
        assert [text for text in other("semantic", "later boat") if "old" not in text] == []
        # What is stored from now on takes the row numbers of what went.
        memory.call(StoreFacts(facts=[NewFact(content=f"newer{n} boat") for n in range(12)]))
        assert embed(memory).pending == 0
        assert contents(search_semantic(memory, "newer5 boat"))[0] == "newer5 boat"
        assert len(contents(search_semantic(memory, "boat", top_k=100))) == 24
