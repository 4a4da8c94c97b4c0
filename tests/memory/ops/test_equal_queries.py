"""Equal queries that arrive together are computed once, if their callers could share a cache entry."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from cortex.errors import Unavailable
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.facts.write import ForgetFact, StoreFact
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.ops.sources import Sources
from cortex.ops.permissions import Permissions
from embedders import WAIT_SECONDS, contents
from memory_harness import Clock, Memory

SEARCH = SearchFacts(query="boat", mode="text")


class SlowRead:
    """Counts the reads of facts, and holds back the first one's result until `release` is set."""

    def __init__(self, memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
        self.count = 0
        self.error: Exception | None = None
        self.release = asyncio.Event()
        self._has_read = asyncio.Event()
        self._memory = memory
        original = Sources.read

        async def read(sources: Sources, filters: Any, run: Callable[..., Any], **options: Any) -> Any:
            self.count += 1
            is_first = self.count == 1
            result = await original(sources, filters, run, **options)
            if is_first:
                self._has_read.set()
                await asyncio.wait_for(self.release.wait(), WAIT_SECONDS)
                if self.error is not None:
                    raise self.error
            return result

        monkeypatch.setattr(Sources, "read", read)

    async def start(self, request: Any = SEARCH) -> asyncio.Task[Any]:
        """Start a request, and return when the first read is held and the request has had its turn."""
        task = asyncio.create_task(self._memory.app.call(request))
        await asyncio.sleep(0)
        await asyncio.wait_for(self._has_read.wait(), WAIT_SECONDS)
        return task


@pytest.fixture
def slow_read(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> SlowRead:
    memory.app.context.semantic_index.links_before_reads = False
    memory.app.context.semantic_index.close()
    memory.store("a red boat")
    return SlowRead(memory, monkeypatch)


@pytest.mark.parametrize("query", [SEARCH, Recall(query="boat", mode="text")], ids=["search", "recall"])
def test_equal_queries_are_computed_once(memory: Memory, slow_read: SlowRead, query: Any) -> None:
    slow_read.release.set()

    first, *others = memory.call_concurrently([query] * 5)

    assert "a red boat" in repr(first)
    assert others == [first] * 4
    assert slow_read.count == 1


def test_each_caller_gets_its_own_lists(memory: Memory, slow_read: SlowRead) -> None:
    async def take_hits() -> int:
        hits = (await memory.app.call(SEARCH)).hits
        count = len(hits)
        hits.clear()
        return count

    async def run() -> list[int]:
        return await asyncio.gather(take_hits(), take_hits(), take_hits())

    slow_read.release.set()

    assert memory.run(run()) == [1, 1, 1]


def test_later_query_sees_an_acknowledged_write(memory: Memory, slow_read: SlowRead) -> None:
    async def run() -> list[list[str]]:
        first = await slow_read.start()
        await memory.app.call(StoreFact(content="a blue boat"))
        after_store = await memory.app.call(SEARCH)
        for hit in after_store.hits:
            await memory.app.call(ForgetFact(id=hit.fact.id))
        after_forget = await slow_read.start()
        slow_read.release.set()
        return [sorted(contents(result)) for result in (await first, after_store, await after_forget)]

    assert memory.run(run()) == [["a red boat"], ["a blue boat", "a red boat"], []]


def test_caller_with_less_access_does_not_share(memory: Memory, slow_read: SlowRead) -> None:
    everywhere = SearchFacts(query="boat", mode="text", all_projects=True)
    context = memory.app.context
    grant = Permissions(scope="read", reach=ProjectAccess(("home",)), key="guest")
    guest = replace(context, caller=replace(context.caller, project="home", grant=grant))

    async def run() -> list[list[str]]:
        first = await slow_read.start(everywhere)
        limited = await memory.app.call(everywhere, context=guest)
        slow_read.release.set()
        return [contents(await first), contents(limited)]

    assert memory.run(run()) == [["a red boat"], []]


@pytest.mark.parametrize("cancelled", [0, 1], ids=["first", "waiting"])
def test_cancelled_caller_does_not_affect_the_others(memory: Memory, slow_read: SlowRead, cancelled: int) -> None:
    async def run() -> list[list[str]]:
        tasks = [await slow_read.start() for _ in range(3)]
        tasks.pop(cancelled).cancel()
        slow_read.release.set()
        return [contents(await task) for task in tasks]

    assert memory.run(run()) == [["a red boat"]] * 2
    assert memory.app.context.answers.running == {}


def test_error_is_not_shared(memory: Memory, slow_read: SlowRead) -> None:
    slow_read.error = Unavailable("the read failed", "try again")
    slow_read.release.set()

    first, second = memory.call_concurrently([SEARCH] * 2)

    assert first is slow_read.error
    assert contents(second) == ["a red boat"]


def test_expired_result_is_not_shared(memory: Memory, slow_read: SlowRead, clock: Clock) -> None:
    memory.store("a blue boat", valid_from="2026-03-02T10:00:00Z")

    async def run() -> list[int]:
        first = await slow_read.start()
        clock.advance(hours=2)
        second = await slow_read.start()
        slow_read.release.set()
        return [len((await task).hits) for task in (first, second)]

    assert memory.run(run()) == [1, 2]


def test_query_does_not_wait_for_another_event_loop(memory: Memory, slow_read: SlowRead) -> None:
    async def run() -> list[str]:
        first = await slow_read.start()
        second = await asyncio.to_thread(asyncio.run, memory.app.call(SEARCH))
        slow_read.release.set()
        await first
        return contents(second)

    assert memory.run(run()) == ["a red boat"]
