"""Operations on the query cache, circuit breakers and resources, and the profile for small devices."""

from pathlib import Path

import pytest

from cortex import settings
from cortex.admin.edge import InvalidateCache, ReadEdgeHealth, ReadEdgeMetrics
from cortex.base import limits
from cortex.errors import CortexError
from cortex.memory.embed import choose
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.search import SearchFacts
from embedders import FaultyEmbedder, MemoryFactory
from memory_harness import Memory


def load_settings(folder: Path, **flags: object) -> settings.Loaded:
    return settings.resolve(flags=flags, environ={"HOME": str(folder)}, cwd=folder)


def test_edge_profile_changes_defaults_but_not_explicit_settings(tmp_path: Path) -> None:
    usual = load_settings(tmp_path).settings
    small = load_settings(tmp_path, edge_mode="on", readers="3")

    assert usual.readers == limits.READERS_MAX
    assert usual.query_cache_size == limits.ANSWERS_MAX
    assert usual.max_memory_mb == 0
    assert small.settings.readers == 3
    assert small.settings.query_cache_size == 200
    assert (small.settings.max_memory_mb == 256)  # fmt: skip
    assert small.origins["query_cache_size"] == "edge.mode"


@pytest.mark.parametrize(("memory_mb", "fits"), [("128", False), ("256", True), ("0", True)])
def test_model_is_disabled_if_it_exceeds_the_memory_limit(tmp_path: Path, memory_mb: str, fits: bool) -> None:
    chosen = load_settings(tmp_path, edge_mode="on", max_memory_mb=memory_mb).settings

    why = choose.explain_unavailable(chosen)
    with pytest.raises(CortexError) as refused:
        choose.open_embedder(chosen)

    assert why is not None, "there is no model in a new home"
    assert fits == ("max_memory_mb" not in why) == ("max_memory_mb" not in refused.value.message)


def test_small_device_reports_full_text_only_search(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(edge_mode="on", max_memory_mb="128")
    memory.store("a red boat")

    found = memory.call(SearchFacts(query="boat"))
    health = memory.call(ReadEdgeHealth())

    assert found.mode == "text"
    assert len(found.hits) == 1
    assert health.edge_mode is True
    assert health.model is None
    assert health.memory_mb_max == 128
    assert (health.answers_max == 200)  # fmt: skip
    assert health.model_lacking == "the local model needs 200 MB, but max_memory_mb is 128"


def test_health_lists_open_circuit_breakers(memory_factory: MemoryFactory) -> None:
    embedder = FaultyEmbedder()
    memory = memory_factory(embedder=embedder)
    memory.store("a red boat")
    memory.call(EmbedFacts())
    before = memory.call(ReadEdgeHealth())
    embedder.fault = lambda right: None

    memory.call(SearchFacts(query="boat"))
    (after,) = memory.call(ReadEdgeHealth()).breakers

    assert [(one.name, one.state) for one in before.breakers] == [("embedder", "closed")]
    assert after.name == "embedder"
    assert after.state == "open"
    assert 0 < after.retry_ms <= 1_000


def test_cached_results_are_counted_and_cleared(memory_factory: MemoryFactory) -> None:
    memory: Memory = memory_factory(embedder=WordEmbedder(64))
    memory.store("a red boat")
    before = memory.call(ReadEdgeMetrics())

    for _ in range(4):
        memory.call(SearchFacts(query="boat", mode="text"))
    counted = memory.call(ReadEdgeMetrics())
    gone = memory.call(InvalidateCache())

    # What follows the commit may let one more be made.
    assert counted.cache_hits + counted.cache_misses - before.cache_hits - before.cache_misses == 4
    assert counted.cache_hits - before.cache_hits >= 2
    assert gone.answers == 1
    assert gone.shared is None
    assert memory.call(ReadEdgeHealth()).answers == 0
