"""The query cache always returns the same result as an uncached search, regardless of concurrent writers."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from cache_workload import PROJECTS, CacheWorkload, assert_equivalent

from cortex.base import times
from cortex.memory.facts import change_versions
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.runtime import answer_cache
from embedders import MemoryFactory, contents, forget
from memory_harness import Clock, Memory
from sampling import mark_cases


@pytest.mark.parametrize("meaning", [True, False])
@pytest.mark.parametrize("seed", mark_cases([(0,), (1,), (2,), (3,)], lambda seed: seed == 0))
def test_cached_results_equal_fresh_results_after_any_change(
    memory_factory: MemoryFactory, clock: Clock, seed: int, *, meaning: bool
) -> None:
    life = CacheWorkload(memory_factory, clock, seed, ("work", "user"), quiet=0.8, semantic=meaning)
    life.fill(1_000)
    life.steps += (life.store, life.store, life.store, life.embed) * 5
    questions: list[Any] = [
        SearchFacts(query="red boat", context=2),
        SearchFacts(query="late engine", top_k=200),
        SearchFacts(query="blue", boost=["recency", "consensus"], explain=True),
        SearchFacts(query="car", types=["decision"]),
        SearchFacts(query="harbour", as_of=times.add_seconds(clock(), seconds=500)),
        SearchFacts(query="zeppelin", all_projects=True, top_k=200),
        SearchFacts(query="the"),
        Recall(),
        Recall(query="green invoice", max_tokens=8_000),
    ]

    for _ in range(30):
        life.run_step()
        for question in life.random.sample(questions, 3):
            life.ask(question, assert_equivalent)

    assert life.cache_hits > 40
    assert life.hits_after_change > 5


@pytest.mark.parametrize("seed", mark_cases([(0,), (1,), (2,), (3,)], lambda seed: seed == 0))
def test_random_writes_to_other_projects_keep_results_cached(
    memory_factory: MemoryFactory, clock: Clock, seed: int
) -> None:
    life = CacheWorkload(memory_factory, clock, seed, PROJECTS)
    life.fill(1_000)
    questions = [
        SearchFacts(query=query, project=project, mode="text", top_k=200)
        for query in ("red boat", "late engine")
        for project in PROJECTS
    ]

    for _ in range(40):
        life.run_step()
        for question in life.random.sample(questions, 2):
            life.ask(question, assert_equivalent)

    assert life.cache_hits > 40


def count_cache_hits(memory: Memory) -> int:
    return memory.app.context.answers.given


def test_write_invalidates_only_its_own_project(memory: Memory) -> None:
    memory.store("a red boat")
    memory.store("a red car", project="home")
    questions = [SearchFacts(query="red"), SearchFacts(query="red", project="home")]
    for question in questions:
        memory.call(question)

    memory.store("a red zeppelin", project="home")
    found = [contents(memory.call(question)) for question in questions]

    assert [found[0], len(found[1])] == [["a red boat"], 2]
    assert count_cache_hits(memory) == 1


def test_cached_result_expires(memory_factory: MemoryFactory, clock: Clock) -> None:
    memory = memory_factory(cache_ttl=10)
    memory.store("a red boat")
    memory.call(SearchFacts(query="red"))

    counts = []
    for seconds in (9, 2, 9):
        clock.advance(seconds=seconds)
        memory.call(SearchFacts(query="red"))
        counts.append(count_cache_hits(memory))

    assert counts == [1, 1, 2]


def test_cache_entry_count_is_limited(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(query_cache_size=3)
    memory.store("a red boat")

    for query in ("red", "boat", "red boat", "a boat"):
        memory.call(SearchFacts(query=query))

    assert len(memory.app.context.answers) == 3


def test_cache_size_in_bytes_is_limited(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(answer_cache, "ANSWERS_BYTES_MAX", 10_000)
    memory.store("a red boat " * 100)

    for number in range(30):
        memory.call(SearchFacts(query=f"red {number}", mode="text"))
    memory.call(SearchFacts(query="red 29", mode="text"))

    assert 1 <= len(memory.app.context.answers) < 10
    assert count_cache_hits(memory) == 1


def test_forgetting_clears_the_cache_and_changes_its_key(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("a red boat")
    memory.store("a blue car", project="home")
    for project in ("work", "home"):
        memory.call(SearchFacts(query="red car", project=project))
    other = memory.reopen()
    with other:
        other.call(SearchFacts(query="red car"))
        before = memory.app.context.answers.read_versions(())

        forget(memory, fact.id)
        after = memory.app.context.answers.read_versions(())
        other.call(SearchFacts(query="nothing of it"))

        assert before is not None
        assert after is not None
        assert before[0] != after[0]
        assert len(memory.app.context.answers) == 0
        assert len(other.app.context.answers) == 1


def test_late_near_duplicates_appear_in_the_next_result(memory: Memory) -> None:
    memory.app.context.semantic_index._foreground = 1  # nothing is derived until somebody asks for it
    texts = ["the red boat sails at noon", "The red boat sails at noon!", *(f"car {n}" for n in range(20))]
    stored = memory.call(StoreFacts(facts=[NewFact(content=text) for text in texts]))

    before = memory.call(SearchFacts(query="boat")).hits[0].similar_to
    asyncio.run(memory.app.context.semantic_index.extract())
    after = memory.call(SearchFacts(query="boat")).hits[0].similar_to

    assert before == []
    assert after == [stored.facts[1].id]


@pytest.mark.parametrize("count", [0, 2, change_versions.FEW_PROJECTS_MAX + 1])
def test_versions_are_the_same_with_few_and_many_projects(memory: Memory, count: int) -> None:
    memory.hold_background()
    for number in range(count):
        memory.store("We deploy on Mondays", project=f"café-{number}")
    names = ("café-1", "missing", "café-0")
    context = memory.app.context

    expected = context.database.try_read_now(lambda tx: change_versions.read_versions(tx, names))

    assert context.answers.read_versions(names) == expected
