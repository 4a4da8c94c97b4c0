"""Embedders that block or fail on demand, and helpers for tests of semantic search."""

import threading
from collections.abc import Callable, Sequence
from typing import Any

from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.index.vector_segments import quantise
from cortex.memory.ops.facts.write import ForgetFact
from cortex.memory.ops.search.embed import Embedded, EmbedFacts
from cortex.memory.ops.search.search import SearchFacts, SearchResult
from memory_harness import Memory

WAIT_SECONDS = 60

# The type of the `memory_factory` fixture, which accepts the options of Memory.
MemoryFactory = Callable[..., Memory]


class BlockingEmbedder(WordEmbedder):
    """An embedder whose calls wait between `block` and `release`. It starts unblocked."""

    def __init__(self, dimension: int = 64) -> None:
        super().__init__(dimension)
        self.entered = threading.Event()
        self._free = threading.Event()
        self._free.set()

    def block(self) -> None:
        """Make later calls to `embed` wait."""
        self.entered.clear()
        self._free.clear()

    def release(self) -> None:
        """Let waiting and later calls proceed."""
        self._free.set()

    def embed(self, texts: Sequence[str], /) -> Any:
        self.entered.set()
        assert self._free.wait(WAIT_SECONDS)
        return super().embed(texts)


class FaultyEmbedder(WordEmbedder):
    """An embedder that passes its correct result through the function `fault`, if that is set."""

    def __init__(self, dimension: int = 64) -> None:
        super().__init__(dimension)
        self.fault: Callable[[Any], Any] | None = None

    def embed(self, texts: Sequence[str], /) -> Any:
        vectors = super().embed(texts)
        return vectors if self.fault is None else self.fault(vectors)


def embed(memory: Memory, **request: Any) -> Embedded:
    """Embed the pending facts."""
    return memory.call(EmbedFacts(**request))


def search_semantic(memory: Memory, query: str, **request: Any) -> SearchResult:
    """Run a semantic search, without full-text matching."""
    return memory.call(SearchFacts(query=query, mode="semantic", **request))


def forget(memory: Memory, fact_id: str) -> None:
    """Forget a fact, and check that no trace of it remains in the files."""
    assert memory.call(ForgetFact(id=fact_id)).state == "scrubbed"


def contents(result: SearchResult) -> list[str]:
    """Return the texts of the hits."""
    return [hit.fact.content for hit in result.hits]


def cosine(embedder: WordEmbedder, query: str, content: str) -> float:
    """Return the cosine similarity of a query and a one-passage text whose vector is quantised to signed bytes."""
    vectors = embedder.embed([query, content])
    vectors /= (vectors.astype("f8") ** 2).sum(axis=1, keepdims=True) ** 0.5
    ((scale, codes),) = quantise(vectors[1:])
    signed = [byte - 256 if byte > 127 else byte for byte in codes]
    return float(sum(code * number for code, number in zip(signed, vectors[0].tolist(), strict=True)) * scale)
