"""After a write, one worker repeats a search and the others take its result."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from cache_workload import CacheWorkload, assert_equivalent

from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.runtime.result_exchange import SLOT_BYTES, ResultExchange
from cortex.requests import ForgetFact
from embedders import MemoryFactory
from memory_harness import START, Clock, Memory

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no workers")

SEARCH = SearchFacts(query="quokka", mode="text")
SECRET = bytes(32)


@pytest.fixture
def exchange(tmp_path: Path) -> Iterator[ResultExchange]:
    with (tmp_path / "slots").open("w+b") as file:
        yield ResultExchange(file.fileno(), 0)


@pytest.fixture
def worker(memory_factory: MemoryFactory, exchange: ResultExchange) -> Memory:
    """A worker with an outdated result, which another worker has computed again."""
    first, second = (memory_factory(embedder_kind="none") for _ in range(2))
    for each in (first, second):
        each.hold_background()
        each.app.context.answers.exchange = exchange
    first.store("The vault opens with a quokka")
    first.call(SEARCH)
    second.call(SEARCH)
    first.clock.advance(seconds=1)
    first.store("Our mascot is a smiling quokka")
    first.call(SEARCH)
    return second


def test_result_is_taken_even_after_an_unrelated_store(worker: Memory) -> None:
    worker.store("We deploy on Mondays")

    assert len(worker.call(SEARCH).hits) == 2
    assert worker.app.context.answers.given == 1


def test_outdated_result_is_not_served(worker: Memory) -> None:
    worker.store("Never feed a wild quokka")

    assert len(worker.call(SEARCH).hits) == 3


def test_fact_that_another_process_forgot_is_not_served(worker: Memory, memory_factory: MemoryFactory) -> None:
    other = memory_factory(embedder_kind="none")
    [hit] = other.call(SearchFacts(query="mascot", mode="text")).hits

    other.call(ForgetFact(id=hit.fact.id))

    assert [hit.fact.content for hit in worker.call(SEARCH).hits] == ["The vault opens with a quokka"]


def test_clearing_the_cache_clears_the_exchange(worker: Memory, exchange: ResultExchange) -> None:
    exchange.put(b"query", SECRET, b"result", START)

    worker.app.context.answers.clear()

    assert exchange.get(b"query", SECRET, "") is None


def test_result_needs_the_secret(exchange: ResultExchange, tmp_path: Path) -> None:
    exchange.put(b"query", SECRET, b"quokka", START)

    assert exchange.get(b"query", SECRET, "") == b"quokka"
    assert exchange.get(b"query", b"x" * 32, "") is None
    assert b"quokka" not in (tmp_path / "slots").read_bytes()


def test_partly_written_result_is_ignored(exchange: ResultExchange, tmp_path: Path) -> None:
    exchange.put(b"query", SECRET, b"result", START)
    slots = tmp_path / "slots"
    slots.write_bytes(slots.read_bytes()[:-16])

    assert exchange.get(b"query", SECRET, "") is None


def test_large_result_is_not_passed_on(exchange: ResultExchange) -> None:
    exchange.put(b"query", SECRET, bytes(SLOT_BYTES), START)

    assert exchange.get(b"query", SECRET, "") is None


@pytest.mark.parametrize("semantic", [False, True])
def test_exchanged_results_equal_fresh_results(
    memory_factory: MemoryFactory, clock: Clock, exchange: ResultExchange, semantic: bool
) -> None:
    workload = CacheWorkload(memory_factory, clock, 0, ("work", "user"), quiet=0.8, semantic=semantic)
    workload.fill(1_000)
    for each in workload.writers:
        each.app.context.answers.exchange = exchange

    for _ in range(20):
        clock.advance(seconds=1)
        workload.run_step()
        workload.ask(SearchFacts(query="red boat", context=2), assert_equivalent)
        workload.ask(Recall(), assert_equivalent)
