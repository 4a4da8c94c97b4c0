"""With a failing or slow embedder, full-text search and storing still work, and pending facts are not lost."""

import gc
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from cortex.base import limits
from cortex.base.system import circuit_breaker
from cortex.errors import Unavailable
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.settings import value_types
from embedders import WAIT_SECONDS, BlockingEmbedder, FaultyEmbedder, MemoryFactory, contents, embed, search_semantic
from memory_harness import Memory


def down(right: Any) -> Any:
    raise Unavailable("the embedder is down")


def odd(right: Any) -> Any:
    raise RuntimeError("tensor of the wrong colour")


def raise_key_error(right: Any) -> Any:
    raise KeyError(3)


def raise_io_error(right: Any) -> Any:
    raise OSError(5, "Input/output error")


def with_nan(right: Any) -> Any:
    right[-1, 3] = np.nan
    return right


def with_infinity(right: Any) -> Any:
    right[0, 0] = np.inf
    return right


FAULTS: dict[str, Callable[[Any], Any]] = {
    "down": down,
    "an odd error": odd,
    "a lookup error": raise_key_error,
    "a disk error": raise_io_error,
    "another dimension": lambda right: right[:, :32],
    "a dimension of one": lambda right: right[:, :1],
    "no dimension": lambda right: right[:, 0],
    "NaN": with_nan,
    "infinity": with_infinity,
    "zeros": np.zeros_like,
    "too many": lambda right: np.vstack([right, right[:1]]),
    "too few": lambda right: right[1:],
    "nothing": lambda right: None,
    "words": lambda right: ["one"] * len(right),
    "ragged": lambda right: [[1.0] * (8 + n) for n in range(len(right))] if len(right) > 1 else [[1.0], 2.0],
    "of whole numbers beyond what fits": lambda right: [[10**400] * 64] * len(right),
}


@pytest.fixture(autouse=True)
def no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    """An embedder that failed is asked again at once, also while the thread in the background tries it."""
    monkeypatch.setattr(limits, "EMBEDDER_PAUSE_SECONDS_MAX", 0)
    monkeypatch.setattr(circuit_breaker, "BREAKER_TRIAL_SECONDS", 0)


def rows(memory: Memory, sql: str) -> list[Any]:
    connection = memory.sql()
    try:
        return list(connection.execute(sql))
    finally:
        connection.close()


def until(true: Callable[[], bool]) -> None:
    """Look again and again, until it is true."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not true():
        assert time.monotonic() < deadline
        time.sleep(0.005)


def is_embedded(memory: Memory) -> bool:
    return not rows(memory, "SELECT 1 FROM pending WHERE task IN (1, 2)")


@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
def test_embedding_failure_falls_back_to_full_text_with_a_note(
    memory_factory: MemoryFactory, fault: Callable[[Any], Any]
) -> None:
    embedder = FaultyEmbedder()
    memory = memory_factory(embedder=embedder)
    memory.store("a red boat")
    memory.store("a blue car")
    embed(memory)
    embedder.fault = fault

    result = memory.call(SearchFacts(query="red boat"))
    by_words = memory.call(SearchFacts(query="red boat", mode="text"))
    with pytest.raises(Unavailable):
        search_semantic(memory, "red boat")
    embedder.fault = None
    mended = memory.call(SearchFacts(query="red boat"))

    assert result.mode == "text"
    assert contents(result) == ["a red boat"]
    assert len(result.notes) == 1
    assert "used full-text search only" in result.notes[0]
    assert contents(by_words) == ["a red boat"]
    assert by_words.notes == []
    assert mended.mode == "hybrid"
    assert contents(mended) == ["a red boat", "a blue car"]
    assert mended.notes == []


@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
def test_failed_facts_stay_pending_and_are_embedded_later(
    memory_factory: MemoryFactory, fault: Callable[[Any], Any]
) -> None:
    embedder = FaultyEmbedder()
    memory = memory_factory(embedder=embedder)
    memory.call(StoreFacts(facts=[NewFact(content=f"a boat {n}", thread="talk", seq=n) for n in range(3)]))
    embed(memory)
    vectors = rows(memory, "SELECT id, codes FROM vector ORDER BY id")
    embedder.fault = fault

    stored = memory.call(StoreFacts(facts=[NewFact(content=f"a car {n}", thread="other", seq=n) for n in range(40)]))
    with pytest.raises(Unavailable):
        embed(memory)
    kept = rows(memory, "SELECT id, codes FROM vector ORDER BY id")
    waiting = rows(memory, "SELECT task, revision_id FROM pending WHERE task < 3")
    embedder.fault = None
    after = embed(memory)

    assert stored.stored == 40
    assert len(waiting) == 40
    assert vectors == kept, "what was embedded before is untouched"
    assert after.vectors == 3 + 40
    assert after.pending == 0
    assert contents(search_semantic(memory, "a car 7"))[0] == "a car 7"


def test_vectors_of_different_dimensions_are_never_mixed(memory_factory: MemoryFactory) -> None:
    class GrowingEmbedder(WordEmbedder):
        """Each answer is longer than the one before."""

        def embed(self, texts: Sequence[str], /) -> Any:
            self._dimension += 8
            return super().embed(texts)

    memory = memory_factory(embedder=GrowingEmbedder(16))
    memory.call(StoreFacts(facts=[NewFact(content=f"a boat {n}") for n in range(10)]))
    with pytest.raises(Unavailable):
        embed(memory)

    assert len(rows(memory, "SELECT DISTINCT length(codes) FROM vector")) <= 1
    assert len(rows(memory, "SELECT 1 FROM pending WHERE task = 1 UNION ALL SELECT 1 FROM vector")) == 10
    assert contents(memory.call(SearchFacts(query="3")))[:1] == ["a boat 3"]


def test_store_does_not_wait_for_a_hung_embedder(memory_factory: MemoryFactory) -> None:
    embedder = BlockingEmbedder()
    memory = memory_factory(embedder=embedder)
    memory.store("a red boat")
    embed(memory)
    embedder.block()

    memory.store("a blue car")
    assert embedder.entered.wait(WAIT_SECONDS)
    memory.store("a green river")
    by_words = contents(memory.call(SearchFacts(query="green car", mode="text")))
    embedder.release()

    assert set(by_words) == {"a blue car", "a green river"}
    until(lambda: is_embedded(memory))
    assert set(contents(search_semantic(memory, "a green car"))) == {"a red boat", "a blue car", "a green river"}


def test_search_times_out_on_a_hung_embedder(memory_factory: MemoryFactory) -> None:
    embedder = BlockingEmbedder()
    memory = memory_factory(embedder=embedder, embedder_timeout_ms=value_types.ENDPOINT_TIMEOUT_MS_MIN)
    memory.store("a red boat")
    embed(memory)
    embedder.block()
    given_up = threading.Timer(5, embedder.release)
    given_up.start()

    result = memory.call(SearchFacts(query="a red boat of old"))
    with pytest.raises(Unavailable):
        search_semantic(memory, "another red boat")
    in_time = not embedder._free.is_set()
    given_up.cancel()
    embedder.release()

    assert in_time
    assert result.mode == "text"
    assert contents(result) == ["a red boat"]
    assert len(result.notes) == 1


def test_facts_are_embedded_in_the_background(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder=WordEmbedder(64))

    memory.call(StoreFacts(facts=[NewFact(content=f"a boat {n}", thread="talk", seq=n) for n in range(150)]))

    until(lambda: is_embedded(memory))
    result = search_semantic(memory, "a boat 77")
    assert result.pending == 0
    assert contents(result)[0] == "a boat 77"
    assert rows(memory, "SELECT kind, count(*) FROM vector GROUP BY kind") == [(1, 150)]


def test_search_reports_the_number_of_pending_facts(memory_factory: MemoryFactory) -> None:
    embedder = BlockingEmbedder()
    memory = memory_factory(embedder=embedder)
    memory.store("a red boat")
    embed(memory)
    memory.call(SearchFacts(query="boats"))
    embedder.block()
    memory.store("a blue car")
    memory.store("a blue boat")
    assert embedder.entered.wait(WAIT_SECONDS)

    result = memory.call(SearchFacts(query="boats"))  # the query is remembered
    embedder.release()

    assert result.pending == 2
    assert sorted(contents(result), reverse=True) == ["a red boat", "a blue boat"]
    until(lambda: is_embedded(memory))
    assert memory.call(SearchFacts(query="boats")).pending == 0


def test_pending_fact_is_found_by_full_text_among_embedded_facts(memory_factory: MemoryFactory) -> None:
    embedder = BlockingEmbedder()
    memory = memory_factory(embedder=embedder)
    memory.call(StoreFacts(facts=[NewFact(content=f"a boat numbered {n} was seen") for n in range(60)]))
    embed(memory)
    memory.call(SearchFacts(query="zeppelin"))
    embedder.block()
    memory.store("a zeppelin was seen")
    assert embedder.entered.wait(WAIT_SECONDS)

    result = memory.call(SearchFacts(query="zeppelin"))  # the query is remembered
    embedder.release()

    assert result.pending == 1
    assert result.mode == "hybrid"
    assert "a zeppelin was seen" in contents(result)


def test_next_searching_process_embeds_leftover_facts(memory_factory: MemoryFactory) -> None:
    with memory_factory("memory.db") as first:  # no embedder
        first.call(StoreFacts(facts=[NewFact(content=f"a boat {n}") for n in range(5)]))
    memory = memory_factory("memory.db", embedder=WordEmbedder(64))

    memory.call(SearchFacts(query="boat"))

    until(lambda: is_embedded(memory))


def test_missing_embedder_falls_back_to_full_text_with_one_note(memory_factory: MemoryFactory) -> None:
    memory = memory_factory()
    memory.store("a red boat")

    notes = [memory.call(SearchFacts(query=query)).notes for query in ("boat", "boat", "red")]

    assert list(map(len, notes)) == [1, 0, 0]
    with pytest.raises(Unavailable):
        search_semantic(memory, "boat")
    with pytest.raises(Unavailable):
        embed(memory)


def test_vectors_of_another_embedder_are_unused_until_reindex(memory_factory: MemoryFactory) -> None:
    with memory_factory("memory.db", embedder=WordEmbedder(64, "one")) as first:
        first.call(StoreFacts(facts=[NewFact(content=f"a boat {n}", thread="talk", seq=n) for n in range(20)]))
        embed(first)
    memory = memory_factory("memory.db", embedder=WordEmbedder(64, "two"))
    memory.store("a blue car")
    before = rows(memory, "SELECT * FROM vector ORDER BY id")

    other = memory.call(SearchFacts(query="boat 3"))
    with pytest.raises(Unavailable, match="computed by a different embedder, one/64"):
        search_semantic(memory, "boat 3")
    until(lambda: memory.app.context.semantic_index.trouble is not None)
    after = rows(memory, "SELECT * FROM vector ORDER BY id")
    made = embed(memory)

    assert other.mode == "text"
    assert ["full-text search only" in note and "one/64" in note for note in other.notes] == [True]
    assert before == after
    assert made.embedder == "two/64"
    assert made.vectors == 21
    assert made.pending == 0
    assert rows(memory, "SELECT name FROM embedder") == [("two/64",)]
    mended = memory.call(SearchFacts(query="a boat 3"))
    assert mended.notes == []
    assert contents(mended)[0] == "a boat 3"


def test_reindex_adopts_a_new_vector_dimension(memory_factory: MemoryFactory) -> None:
    class Same(WordEmbedder):
        """Keeps its name whatever it gives."""

        def __init__(self, dimension: int) -> None:
            super().__init__(dimension)
            self.name = "same"

    with memory_factory("memory.db", embedder=Same(64)) as first:
        first.call(StoreFacts(facts=[NewFact(content=f"a boat {n}") for n in range(20)]))
        embed(first)
    memory = memory_factory("memory.db", embedder=Same(128))

    made = embed(memory)

    assert made.vectors == 20
    assert made.pending == 0
    assert rows(memory, "SELECT DISTINCT length(codes) FROM vector") == [(128,)]
    assert contents(search_semantic(memory, "boat 3"))[0] == "a boat 3"


def list_embedding_threads() -> list[str]:
    """The threads that still embed."""
    return [thread.name for thread in threading.enumerate() if "cortex-deriving" in thread.name]


def test_close_during_embedding_is_quick_and_leaves_the_rest_pending(memory_factory: MemoryFactory) -> None:
    class Slow(WordEmbedder):
        """Gives each text its time."""

        def embed(self, texts: Sequence[str], /) -> Any:
            entered.set()
            threading.Event().wait(0.005 * len(texts))
            return super().embed(texts)

    entered = threading.Event()
    with memory_factory("memory.db", embedder=Slow(64)) as first:
        first.call(StoreFacts(facts=[NewFact(content=f"a boat {n}") for n in range(1_000)]))
        assert entered.wait(WAIT_SECONDS)

    assert list_embedding_threads() == []
    memory = memory_factory("memory.db", embedder=WordEmbedder(64))
    pending, made = rows(memory, "SELECT (SELECT count(*) FROM pending WHERE task = 1), (SELECT count(*) FROM vector)")[
        0
    ]
    assert pending + made == 1_000
    assert pending > 0


def test_hung_embedder_delays_close_only_briefly(memory_factory: MemoryFactory) -> None:
    embedder = BlockingEmbedder()
    with memory_factory("memory.db", embedder=embedder) as memory:
        memory.store("a red boat")
        embed(memory)
        embedder.block()
        memory.store("a blue car")
        assert embedder.entered.wait(WAIT_SECONDS)
    waiting = list_embedding_threads()
    embedder.release()
    until(lambda: not list_embedding_threads())
    gc.collect()

    assert waiting
    again = memory_factory("memory.db", embedder=WordEmbedder(64))
    assert rows(again, "SELECT count(*) FROM vector") == [(1,)] or is_embedded(again)


NEVER = """
import sys, threading
from pathlib import Path
sys.path.insert(0, sys.argv[1])
from embedders import BlockingEmbedder
from memory_harness import Clock, Memory

embedder = BlockingEmbedder()
folder = Path(sys.argv[2])
with Memory(folder / "memory.db", folder, Clock(), embedder=embedder) as memory:
    embedder.block()
    memory.store("a red boat")
    embedder.entered.wait(30)
print("closed", flush=True)
"""


def test_process_exits_despite_a_hung_embedder(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-c", NEVER, Path(__file__).parents[2], tmp_path],
        capture_output=True,
        text=True,
        timeout=20,
        check=False,
        env={"PATH": os.environ.get("PATH", ""), "PYTHONDONTWRITEBYTECODE": "1"},
    )

    assert done.stdout == "closed\n"
    assert done.stderr == ""
    assert done.returncode == 0


def test_rejected_text_does_not_block_other_texts(memory_factory: MemoryFactory) -> None:
    class RejectingEmbedder(WordEmbedder):
        """Has no vector for one word."""

        def embed(self, texts: Sequence[str], /) -> Any:
            found = super().embed(texts)
            for place, text in enumerate(texts):
                if "poison" in text:
                    found[place] = 0
            return found

    memory = memory_factory(embedder=RejectingEmbedder(64))
    memory.call(StoreFacts(facts=[NewFact(content=f"a boat {n}") for n in range(100)]))
    memory.store("a poison pill")

    made = embed(memory)
    found = memory.call(SearchFacts(query="boat 77"))

    assert made.vectors == 100
    assert made.pending == 1
    assert found.mode == "hybrid"
    assert contents(found)[0] == "a boat 77"
    assert contents(memory.call(SearchFacts(query="pill")))[:1] == ["a poison pill"]
    assert "cannot embed" in str(memory.app.context.semantic_index.trouble)


def test_concurrent_searches_all_succeed(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(embedder=WordEmbedder(64))
    memory.store("a red boat")
    embed(memory)

    found = memory.call_concurrently([SearchFacts(query=f"boat {n}", mode="semantic") for n in range(60)])

    assert [contents(one) for one in found] == [["a red boat"]] * 60


def test_failed_embedder_is_retried_in_the_background(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "EMBEDDER_PAUSE_SECONDS_MAX", 0.05)
    embedder = FaultyEmbedder()
    memory = memory_factory(embedder=embedder)
    embedder.fault = down
    memory.store("a red boat")
    until(lambda: memory.app.context.semantic_index.trouble is not None)
    memory.store("a blue car")

    embedder.fault = None

    until(lambda: is_embedded(memory))
