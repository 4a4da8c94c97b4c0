"""Many processes and tasks write to one database without losing writes or breaking the chain."""

import asyncio
import multiprocessing
from collections.abc import Callable
from pathlib import Path

import pytest
from storing_child import STORES, store_batches, store_one_by_one
from writing_child import application

from child_process import Child
from cortex.admin.database_file import ReadStatus
from cortex.ledger import chain
from cortex.ledger.findings import Verification
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import NewFact, ReviseFact, StoreFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.trust.ops.ledger.ledger import VerifyLedger

PROCESSES = 8


def _children(path: Path, count: int, store: Callable[..., None]) -> list[Child]:
    """So many processes that begin to store at the same moment."""
    together = multiprocessing.get_context("forkserver").Barrier(count)
    return [Child(store, path, str(number), together) for number in range(count)]


def _verify_ledger(path: Path) -> Verification:
    app = application(path)
    try:
        return asyncio.run(app.call(VerifyLedger()))
    finally:
        app.close()


def test_eight_processes_store_a_hundred_facts_each_on_one_new_file(tmp_path: Path) -> None:
    path = tmp_path / "memory.db"

    told = [child.wait() for child in _children(path, PROCESSES, store_one_by_one)]

    ids = [line for _, said in told for line in said.splitlines()]
    assert [code for code, _ in told] == [0] * PROCESSES, told
    assert PROCESSES * STORES == len(set(ids)) == len(ids)
    report = _verify_ledger(path)
    assert report.findings == []
    assert report.ok is True
    (log,) = report.logs
    assert log.size == PROCESSES * STORES + 1
    assert report.revisions == PROCESSES * STORES
    app = application(path)
    assert asyncio.run(app.call(ReadStatus())).facts == PROCESSES * STORES
    app.close()


def test_two_hundred_tasks_store_at_once(tmp_path: Path) -> None:
    path = tmp_path / "memory.db"
    app = application(path)

    async def run() -> set[str]:
        stored = await asyncio.gather(*(app.call(StoreFact(content=f"fact {n}")) for n in range(200)))
        return {fact.id for fact in stored}

    ids = asyncio.run(run())
    commits = asyncio.run(
        app.context.database.read(lambda tx: tx.execute("SELECT change_seq FROM file_state").fetchall())
    )
    app.close()
    assert len(ids) == 200
    assert commits[0][0] < 200, "they share commits"
    report = _verify_ledger(path)
    assert report.findings == []
    assert report.entries == 201


def test_two_hundred_tasks_that_store_revise_search_and_show_agree(tmp_path: Path) -> None:
    path = tmp_path / "memory.db"
    app = application(path)

    async def store_and_read(number: int) -> tuple[str, list[str]]:
        stored = await app.call(StoreFact(content=f"first word{number}"))
        await app.call(ReviseFact(id=stored.id, content=f"second word{number}"))
        shown = await app.call(ShowFact(id=stored.id))
        found = await app.call(SearchFacts(query=f"word{number}"))
        return shown.content, [hit.fact.content for hit in found.hits[:1]]

    async def run() -> list[tuple[str, list[str]]]:
        return await asyncio.gather(*(store_and_read(number) for number in range(200)))

    found = asyncio.run(run())
    app.close()
    assert [(f"second word{n}", [f"second word{n}"]) for n in range(200)] == found
    assert _verify_ledger(path).ok


def test_concurrent_revisions_form_a_linear_history(tmp_path: Path) -> None:
    path = tmp_path / "memory.db"
    app = application(path)

    async def run() -> tuple[int, int]:
        stored = await app.call(StoreFact(content="the beginning"))
        results = await asyncio.gather(
            *(app.call(ReviseFact(id=stored.id, content=f"version {n}")) for n in range(5)), return_exceptions=True
        )
        made = sum(not isinstance(result, BaseException) for result in results)
        return made, (await app.call(ShowFact(id=stored.id))).revision

    made, revision = asyncio.run(run())
    app.close()
    assert made == 5
    assert revision == 6
    assert _verify_ledger(path).ok


@pytest.mark.parametrize("count", [3])
def test_process_reads_earlier_writes_of_other_processes(tmp_path: Path, count: int) -> None:
    path = tmp_path / "memory.db"
    app = application(path)
    children = _children(path, count, store_one_by_one)
    acknowledged = 0

    async def status() -> int:
        return (await app.call(ReadStatus())).facts

    seen = []
    for _ in range(STORES):
        for child in children:
            acknowledged += bool(child.output.readline().strip())
        seen.append(asyncio.run(status()) >= acknowledged)
    ended = [child.wait() for child in children]
    app.close()

    assert [(0, "")] * count == ended
    assert seen == [True] * STORES
    assert _verify_ledger(path).ok


def test_batches_of_different_processes_do_not_interleave(tmp_path: Path) -> None:
    path = tmp_path / "memory.db"
    told = [child.wait() for child in _children(path, 3, store_batches)]

    app = application(path)
    rows = asyncio.run(
        app.context.database.read(
            lambda tx: tx.execute(
                "SELECT batch, batch_n, count(*) FROM transactions WHERE kind = 'fact' GROUP BY 1"
            ).fetchall()
        )
    )
    size = asyncio.run(app.context.database.read(chain.list_logs))[0].size
    asyncio.run(app.call(StoreFacts(facts=[NewFact(content="one more")])))
    app.close()
    assert told == [(0, "")] * 3
    assert {row[1:] for row in rows} == {(5, 5)}
    assert len(rows) == 60
    assert size == 301
    assert _verify_ledger(path).ok
