"""The writer: many writes share a commit, but each succeeds or fails on its own."""

import asyncio
import threading
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import apsw
import pytest
from db_memories import WAIT_SECONDS, Gate, gather_outcomes, insert, kinds, names, open_database

from cortex.base import limits
from cortex.db import writer as db_writer
from cortex.db.connect import Tx, query_integer
from cortex.db.database import Database
from cortex.db.writer import Writer
from cortex.errors import Conflict, Unavailable


@pytest.fixture(autouse=True)
def _long_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a batch take what is queued however slow the machine is."""
    monkeypatch.setattr(db_writer, "BATCH_WORK_MS", 60_000)


def commits(tx: Tx) -> int:
    """How many commits the file has seen."""
    return query_integer(tx, "SELECT change_seq FROM file_state")


def make_failing_write(tx: Tx) -> str:
    """A write that changes something and then thinks better of it."""
    insert("refused")(tx)
    raise Conflict("this is refused")


async def _of_one_batch(database: Database, *writes: Coroutine[Any, Any, Any]) -> tuple[list[str], list[str]]:
    """What came of a gate and of writes that waited behind it together, and the projects there are then."""
    gate = Gate()
    running = asyncio.gather(database.write(gate), *writes, return_exceptions=True)
    await gate.wait_until_entered()
    gate.release()
    return kinds(await running), await database.read(names)


def test_writes_that_wait_share_one_commit(database: Database) -> None:
    gate = Gate()

    async def run() -> tuple[list[str], int]:
        holding = asyncio.create_task(database.write(gate))
        await gate.wait_until_entered()
        waiting = [asyncio.create_task(database.write(insert(f"p{n}"))) for n in range(50)]
        await asyncio.sleep(0)
        gate.release()
        await holding
        return [await task for task in waiting], await database.read(commits)

    assert asyncio.run(run()) == ([f"p{n}" for n in range(50)], 1)


def test_writes_run_in_submission_order(database: Database) -> None:
    given = [f"p{n}" for n in range(200)]

    async def run() -> list[str]:
        await asyncio.gather(*(database.write(insert(name)) for name in given))
        return await database.read(names)

    assert given == asyncio.run(run())


def test_refused_write_rolls_back_only_its_own_changes(database: Database) -> None:
    writes = [
        database.write(job)
        for job in (insert("one"), make_failing_write, insert("two"), make_failing_write, insert("three"))
    ]
    results, found = asyncio.run(_of_one_batch(database, *writes))

    assert results == ["str", "str", "conflict", "str", "conflict", "str"]
    assert found == ["one", "two", "three"]


def test_later_write_does_not_see_rolled_back_changes(database: Database) -> None:
    async def run() -> list[object]:
        return await gather_outcomes(
            database.write(insert("one")), database.write(make_failing_write), database.write(names)
        )

    assert asyncio.run(run())[2] == ["one"]


def test_refused_writes_alone_make_no_commit(database: Database) -> None:
    async def run() -> tuple[list[str], int]:
        return kinds(
            await gather_outcomes(*(database.write(make_failing_write) for _ in range(5)))
        ), await database.read(commits)

    assert asyncio.run(run()) == (["conflict"] * 5, 0)


@pytest.mark.parametrize("error", [ValueError("odd"), ZeroDivisionError(), KeyError(3), StopIteration(), MemoryError()])
def test_write_exception_reaches_the_caller_and_the_writer_continues(database: Database, error: Exception) -> None:
    def insert_and_fail(tx: Tx) -> None:
        insert("broken")(tx)
        raise error

    async def run() -> list[str]:
        results = await gather_outcomes(database.write(insert_and_fail), database.write(insert("sound")))
        return [*kinds(results), *await database.read(names)]

    told = "internal" if isinstance(error, StopIteration) else type(error).__name__
    assert asyncio.run(asyncio.wait_for(run(), WAIT_SECONDS)) == [told, "str", "sound"]


def test_sqlite_errors_are_translated(database: Database) -> None:
    async def run() -> list[str]:
        await database.write(insert("one"))
        return kinds(
            await gather_outcomes(
                database.write(insert("one")),
                database.write(lambda tx: tx.execute("SELECT nonsense").fetchall()),
                database.write(insert("two")),
            )
        )

    assert asyncio.run(run()) == ["conflict", "internal", "str"]


def test_write_cancelled_before_it_starts_is_skipped(database: Database) -> None:
    gate = Gate()

    async def run() -> list[str]:
        holding = asyncio.create_task(database.write(gate))
        await gate.wait_until_entered()
        cancelled = asyncio.create_task(database.write(insert("cancelled")))
        kept = asyncio.create_task(database.write(insert("kept")))
        await asyncio.sleep(0)
        cancelled.cancel()
        await gather_outcomes(cancelled)
        gate.release()
        await asyncio.gather(holding, kept)
        return await database.read(names)

    assert asyncio.run(run()) == ["kept"]


def test_a_write_that_was_cancelled_after_it_began_is_finished(database: Database) -> None:
    gate = Gate()

    def insert_and_wait(tx: Tx) -> None:
        insert("begun")(tx)
        gate(tx)

    async def run() -> list[str]:
        cancelled = asyncio.create_task(database.write(insert_and_wait))
        await gate.wait_until_entered()
        cancelled.cancel()
        results = await gather_outcomes(cancelled)
        gate.release()
        await database.write(insert("after"))
        return [*kinds(results), *await database.read(names)]

    assert asyncio.run(run()) == ["CancelledError", "begun", "after"]


def test_writes_beyond_the_queue_limit_are_refused(database: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "QUEUE_OPS_MAX", 3)
    gate = Gate()

    async def run() -> tuple[list[str], int | None]:
        holding = asyncio.create_task(database.write(gate))
        await gate.wait_until_entered()
        waiting = [asyncio.create_task(database.write(insert(f"p{n}"))) for n in range(3)]
        await asyncio.sleep(0)
        with pytest.raises(Unavailable, match="3 writes are waiting") as full:
            await database.write(insert("too many"))
        gate.release()
        await asyncio.gather(holding, *waiting)
        await database.write(insert("later"))
        return await database.read(names), full.value.retry_after_ms

    assert asyncio.run(run()) == (["p0", "p1", "p2", "later"], 100)


def test_close_finishes_queued_writes(path: Path) -> None:
    database = Database.open(path)
    gate = Gate()

    async def run() -> list[str]:
        holding = asyncio.create_task(database.write(gate))
        await gate.wait_until_entered()
        waiting = [asyncio.create_task(database.write(insert(f"p{n}"))) for n in range(150)]
        await asyncio.sleep(0)
        closing = asyncio.create_task(asyncio.to_thread(database.close))
        gate.release()
        await closing
        await holding
        return [await task for task in waiting]

    stored = asyncio.run(run())
    with open_database(path) as again:
        assert stored == asyncio.run(again.read(names)) == [f"p{n}" for n in range(150)]


def test_closed_database_refuses_calls_and_can_be_closed_again(path: Path) -> None:
    database = Database.open(path)
    database.close()
    database.close()

    async def run() -> list[str]:
        results = await gather_outcomes(database.write(insert("late")), database.read(names))
        return [*kinds(results), *map(str, results)]

    said = f"{path} is closed; open it again"
    assert asyncio.run(run()) == ["unavailable", "unavailable", said, said]


def test_several_event_loops_write_at_once(database: Database) -> None:
    ready = threading.Barrier(4)
    failures: list[BaseException] = []

    async def write(loop: int) -> None:
        results = await asyncio.gather(*(database.write(insert(f"{loop}-{n}")) for n in range(50)))
        assert [f"{loop}-{n}" for n in range(50)] == results

    def run(loop: int) -> None:
        ready.wait(WAIT_SECONDS)
        try:
            asyncio.run(write(loop))
        except BaseException as error:  # noqa: BLE001 - told to the test below
            failures.append(error)

    threads = [threading.Thread(target=run, args=(loop,)) for loop in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    found = asyncio.run(database.read(names))
    assert failures == []
    assert {f"{loop}-{n}" for loop in range(4) for n in range(50)} == set(found)


def test_closed_event_loop_does_not_block_others(database: Database) -> None:
    gate = Gate()

    async def leave() -> None:
        task = asyncio.create_task(database.write(gate))
        await gate.wait_until_entered()
        task.cancel()
        await gather_outcomes(task)

    asyncio.run(leave())
    gate.release()

    assert asyncio.run(asyncio.wait_for(database.write(insert("next")), WAIT_SECONDS)) == "next"


@pytest.mark.parametrize(("batch_ops", "expected"), [(1, 21), (4, 6), (100, 1)])
def test_batch_size_is_limited(path: Path, batch_ops: int, expected: int) -> None:
    gate = Gate()

    async def run(database: Database) -> int:
        holding = asyncio.create_task(database.write(gate))
        await gate.wait_until_entered()
        waiting = [asyncio.create_task(database.write(insert(f"p{n}"))) for n in range(20)]
        await asyncio.sleep(0)
        gate.release()
        await asyncio.gather(holding, *waiting)
        return await database.read(commits)

    with open_database(path, batch_ops=batch_ops) as database:
        assert asyncio.run(run(database)) == expected


def test_batch_duration_is_limited(database: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(db_writer, "BATCH_WORK_MS", -1)

    async def run() -> int:
        await asyncio.gather(*(database.write(insert(f"p{n}")) for n in range(20)))
        return await database.read(commits)

    assert asyncio.run(run()) == 20


def test_acknowledged_writes_are_committed(database: Database) -> None:
    other = apsw.Connection(str(database.path))

    async def run() -> list[list[str]]:
        seen = []
        for name in ("one", "two", "three"):
            await database.write(insert(name))
            seen.append(names(other))
        return seen

    assert asyncio.run(run()) == [["one"], ["one", "two"], ["one", "two", "three"]]
    other.close()


def test_locked_database_is_unavailable_until_unlocked(path: Path) -> None:
    with open_database(path, busy_timeout_ms=20) as database:
        other = apsw.Connection(str(path))
        other.execute("BEGIN IMMEDIATE")

        async def run() -> list[str]:
            return kinds(await gather_outcomes(*(database.write(insert(f"p{n}")) for n in range(10))))

        locked = asyncio.run(run())
        other.execute("ROLLBACK")
        free = asyncio.run(run())
        other.close()

    assert locked == ["unavailable"] * 10
    assert free == ["str"] * 10


def test_queued_writes_share_one_lock_timeout(path: Path) -> None:
    with open_database(path, busy_timeout_ms=20) as database:
        other = apsw.Connection(str(path))
        other.execute("BEGIN IMMEDIATE")

        async def run() -> list[object]:
            return await gather_outcomes(*(database.write(insert(f"p{n}")) for n in range(50)))

        asked = asyncio.run(run())
        other.execute("ROLLBACK")
        other.close()

    assert len({id(error) for error in asked}) < 3, "one failed beginning is told to all who waited for it"


def test_open_failure_reaches_every_caller_and_the_writer_continues(path: Path) -> None:
    failures = 3

    def connect() -> apsw.Connection:
        raise OSError(5, "Input/output error")

    writer = Writer(str(path), connect, 1)
    writer.start()

    async def run() -> list[object]:
        return [(await gather_outcomes(writer.submit(insert("one"))))[0] for _ in range(failures)]  # type: ignore[arg-type]

    results = asyncio.run(asyncio.wait_for(run(), WAIT_SECONDS))
    writer.close()

    assert kinds(results) == ["unavailable"] * failures
    assert f"cannot open {path} (Input/output error)" in str(results[0])


def test_consecutive_writes_share_a_scope(database: Database) -> None:
    gate = Gate()
    seen = []

    @contextmanager
    def scope(tx: Tx) -> Iterator[list[str]]:
        names: list[str] = []
        yield names
        seen.append([*names])
        insert("+".join(names))(tx)

    async def run() -> list[str]:
        running = asyncio.gather(
            database.write(gate),
            *(database.write_in_scope(scope, lambda names, name=name: names.append(name)) for name in "ab"),
            database.write(insert("between")),
            database.write_in_scope(scope, lambda names: names.append("c")),
        )
        await gate.wait_until_entered()
        gate.release()
        await running
        return await database.read(names)

    assert asyncio.run(run()) == ["a+b", "between", "c"]
    assert seen == [["a", "b"], ["c"]]


def test_refused_write_does_not_affect_others_in_its_scope(database: Database) -> None:
    @contextmanager
    def scope(tx: Tx) -> Iterator[Tx]:
        yield tx
        insert(f"after {len(names(tx))}")(tx)

    writes = [database.write_in_scope(scope, job) for job in (insert("one"), make_failing_write, insert("two"))]
    results, found = asyncio.run(_of_one_batch(database, *writes))

    assert results == ["str", "str", "conflict", "str"]
    assert found == ["one", "after 1", "two", "after 3"]


def test_failure_on_scope_exit_affects_only_its_writes(database: Database) -> None:
    @contextmanager
    def scope(tx: Tx) -> Iterator[Tx]:
        yield tx
        raise Conflict("the end is refused")

    writes = [
        database.write(insert("one")),
        database.write_in_scope(scope, insert("lost")),
        database.write(insert("two")),
    ]
    results, found = asyncio.run(_of_one_batch(database, *writes))

    assert results == ["str", "str", "conflict", "str"]
    assert found == ["one", "two"]
