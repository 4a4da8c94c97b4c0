"""A brief read runs on the event loop, and a long one moves to a thread. The reads advance a simulated clock."""

import asyncio
import threading
from types import SimpleNamespace

import pytest

from cortex.base import queue_pace
from cortex.db import brief_reads
from cortex.db.connect import Tx, query_integer
from memory_harness import Memory

COUNT = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 20000) SELECT count(*) FROM n"


class TimedReads:
    def __init__(self, memory: Memory) -> None:
        self.memory = memory
        self.seconds = 0.0

    def read(self, seconds: float) -> list[str]:
        """Run a read that takes this long, and return where each attempt ran."""
        places = []
        loop_thread = threading.current_thread()

        def count(tx: Tx) -> int:
            places.append("loop" if threading.current_thread() is loop_thread else "thread")
            self.seconds += seconds
            return query_integer(tx, COUNT)

        assert self.memory.run(self.memory.app.context.database.read_briefly(count)) == 20_000
        return places


@pytest.fixture
def reads(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> TimedReads:
    timed = TimedReads(memory)
    clock = SimpleNamespace(monotonic=lambda: timed.seconds, thread_time=lambda: timed.seconds)
    monkeypatch.setattr(brief_reads, "time", clock)
    memory.app.context.semantic_index.close()  # its reads would take the idle connection
    timed.read(0)  # opens a connection
    return timed


def test_brief_read_runs_on_the_event_loop(reads: TimedReads) -> None:
    assert reads.read(0.001) == ["loop"]


def test_waiting_reads_let_other_work_run_and_count_as_overload(
    reads: TimedReads, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queue_pace, "time", brief_reads.time)
    database = reads.memory.app.context.database
    events = []

    def read(_tx: Tx) -> None:
        reads.seconds += 0.004
        events.append("read")
        asyncio.get_running_loop().call_soon(lambda: events.append(database.are_reads_overloaded()))

    async def run() -> None:
        await asyncio.gather(*(database.read_briefly(read) for _ in range(150)))

    reads.memory.run(run())

    assert events[::2] == ["read"] * 150
    assert [events[1], events[101], events[-1]] == [False, True, False]


def test_long_read_is_stopped_and_runs_again_on_a_thread(reads: TimedReads) -> None:
    assert reads.read(0.03) == ["loop", "thread"]
    assert reads.read(0.001) == ["loop"]


def test_slow_reads_use_threads_until_they_are_brief_again(reads: TimedReads) -> None:
    places = [reads.read(0.015) for _ in range(20)]
    assert places[-5:] == [["thread"]] * 5

    for _ in range(10):
        reads.seconds += 1
        reads.read(0.001)

    assert reads.read(0.001) == ["loop"]
