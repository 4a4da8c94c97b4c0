"""A brief read runs on the event loop, and a long one moves to a thread. The reads advance a simulated clock."""

import asyncio
import threading
from contextlib import closing
from types import SimpleNamespace

import apsw
import pytest

from cortex.base import queue_pace
from cortex.db import brief_reads
from cortex.db.connect import Tx, query_integer
from cortex.errors import Invalid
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


def count_facts_and_page_reads(reads: TimedReads) -> tuple[int, int]:
    def read(tx: Tx) -> tuple[int, int]:
        before = tx.status(apsw.SQLITE_DBSTATUS_CACHE_MISS)[0]
        facts = query_integer(tx, "SELECT count(*) FROM revision")
        return facts, tx.status(apsw.SQLITE_DBSTATUS_CACHE_MISS)[0] - before

    return reads.memory.run(reads.memory.app.context.database.read_briefly(read))


def test_own_commit_does_not_empty_the_page_cache(reads: TimedReads) -> None:
    reads.memory.store("Invoices go out on the 3rd")
    count_facts_and_page_reads(reads)
    reads.memory.store("Refunds take five days")
    with reads.memory.app.context.database._writer._busy:
        pass  # The writer replies just before it becomes idle.

    assert count_facts_and_page_reads(reads) == (2, 0)


def test_read_during_a_write_neither_waits_nor_sees_it(reads: TimedReads) -> None:
    database = reads.memory.app.context.database
    has_written = threading.Event()
    has_read = threading.Event()
    query = "SELECT count(*) FROM project WHERE name = 'new'"

    def write(tx: Tx) -> None:
        tx.execute("INSERT INTO project (name) VALUES ('new')")
        has_written.set()
        assert has_read.wait(60)

    async def run() -> list[int]:
        writing = asyncio.ensure_future(database.write(write))
        assert await asyncio.to_thread(has_written.wait, 60)
        during = await database.read_briefly(lambda tx: query_integer(tx, query))
        has_read.set()
        await writing
        return [during, await database.read_briefly(lambda tx: query_integer(tx, query))]

    assert reads.memory.run(run()) == [0, 1]


def test_write_succeeds_after_a_stopped_read(reads: TimedReads) -> None:
    reads.memory.store("Invoices go out on the 3rd")
    with reads.memory.app.context.database._writer._busy:
        pass
    assert reads.read(1) == ["loop", "thread"]

    reads.memory.store("Refunds take five days")

    assert count_facts_and_page_reads(reads)[0] == 2


def test_write_succeeds_after_a_read_that_left_a_statement_unfinished(reads: TimedReads) -> None:
    database = reads.memory.app.context.database
    reads.memory.store("Invoices go out on the 3rd")
    with database._writer._busy:
        pass

    def fail_midway(tx: Tx) -> None:
        rows = tx.execute("SELECT name FROM sqlite_schema")
        next(rows)
        raise Invalid("cannot use the first row")

    # The traceback keeps the statement open, and with it the snapshot.
    with pytest.raises(Invalid, match="first row") as failure:
        reads.memory.run(database.read_briefly(fail_midway))
    with closing(reads.memory.sql()) as other:
        other.execute("INSERT INTO project (name) VALUES ('other')")

    reads.memory.store("Refunds take five days")

    assert failure.traceback
    assert count_facts_and_page_reads(reads)[0] == 2
