"""Background indexing yields to foreground requests."""

import itertools
import threading
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from cortex.base import limits
from cortex.base.system import machine
from cortex.client.opening import open_routed_app
from cortex.memory.background import semantic_index
from cortex.memory.background import worker as background_worker
from cortex.memory.background.worker import Worker
from cortex.memory.embed import model_files
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from embedders import MemoryFactory

WAIT_SECONDS = 60


def rounds(asked: Callable[[], int]) -> list[bool]:
    """Whether the worker was crowded in each of its first three rounds."""
    seen: list[bool] = []
    done = threading.Event()

    async def run_step() -> bool:
        seen.append(worker.crowded)
        if len(seen) == 3:
            done.set()
        return len(seen) < 3

    worker = Worker(run_step, pytest.fail, lambda: False, asked)
    worker.wake()
    assert done.wait(WAIT_SECONDS)
    worker.stop()
    return seen


def test_batches_shrink_under_load_on_few_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "count_cores", lambda: 1)
    many = itertools.count(step=background_worker.WORKER_CROWD + 1)

    assert rounds(lambda: next(many)) == [False, True, True]


def test_no_throttling_when_idle_or_with_spare_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    many = itertools.count(step=background_worker.WORKER_CROWD + 1)
    monkeypatch.setattr(machine, "count_cores", lambda: 16)

    assert rounds(lambda: next(many)) == [False, False, False]

    monkeypatch.setattr(machine, "count_cores", lambda: 1)

    assert rounds(lambda: 0) == [False, False, False]


class CountingEmbedder(WordEmbedder):
    """Remembers how many texts it was given together."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.name = name
        self.given: list[int] = []

    def embed(self, texts: Sequence[str], /) -> Any:
        self.given.append(len(texts))
        return super().embed(texts)


@pytest.mark.parametrize(
    ("name", "cores", "most"),
    [
        (model_files.VERSION, 1, semantic_index.WORKER_SMALL_ROUND),
        (model_files.VERSION, 16, limits.EMBED_BATCH),
        ("somebody's server", 1, limits.EMBED_BATCH),
    ],
)
def test_local_model_uses_small_batches_when_sharing_a_core(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch, name: str, cores: int, most: int
) -> None:
    monkeypatch.setattr(machine, "count_cores", lambda: cores)
    counted = CountingEmbedder(name)
    memory = memory_factory(embedder=counted)
    memory.call(StoreFacts(facts=[NewFact(content=f"fact {n}") for n in range(2 * limits.EMBED_BATCH)]))

    memory._runner.run(memory.app.context.semantic_index._run_round())

    assert set(counted.given) == {most}


def test_cached_searches_count_as_a_servers_load(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("memory_harness.open_routed_app", lambda config, **_: open_routed_app(config, face="node"))
    memory = memory_factory()
    memory.hold_background()
    memory.store("Deploys go out on Tuesdays")
    memory.call(SearchFacts(query="deploys"))
    count_requests = memory.app.context.semantic_index._count_requests
    before = count_requests()

    for _ in range(2 * semantic_index.CACHE_HITS_PER_REQUEST):
        memory.call(SearchFacts(query="deploys"))

    assert count_requests() == before + 2
