"""Clock jumps: ledger time never decreases, and new facts are found immediately."""

import asyncio
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from db_memories import Gate, contents, kinds, memory, verify_database

from cortex.app import App
from cortex.base import times
from cortex.memory.model import Fact
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact, StoreFact
from cortex.memory.ops.search.search import SearchFacts
from cortex.ops.context import Context

NOON = "2026-03-01T12:00:00.000000Z"
BACK = {"two-seconds-back": -timedelta(seconds=2), "five-minutes-back": -timedelta(minutes=5)}
FAR = {"a-day-back": -timedelta(days=1), "a-year-back": -timedelta(days=366), "a-year-ahead": timedelta(days=366)}
JUMPS = BACK | FAR


def _freeze_clock(app: App, moment: str, jump: timedelta = timedelta()) -> Context:
    """The application's context with a clock that stands still."""
    shown = times.to_stored(times.parse(moment) + jump)
    return replace(app.context, clock=lambda: shown)


def _times(path: Path) -> list[str]:
    with memory(path) as app:
        return asyncio.run(
            app.context.database.read(
                lambda tx: [row[0] for row in tx.execute("SELECT ts FROM transactions ORDER BY idx")]
            )
        )


def _search_contents(app: App, query: str, context: Context) -> list[str]:
    hits = asyncio.run(app.call(SearchFacts(query=query), context=context)).hits
    return [hit.fact.content for hit in hits]


@pytest.mark.parametrize("jump", JUMPS.values(), ids=JUMPS.keys())
def test_fact_stored_after_a_clock_jump_is_found_immediately(path: Path, jump: timedelta) -> None:
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="the invoice of noon"), context=_freeze_clock(app, NOON)))
        later = _freeze_clock(app, NOON, jump)

        asyncio.run(app.call(StoreFact(content="the receipt after the jump"), context=later))

        assert _search_contents(app, "receipt", later) == ["the receipt after the jump"]
    assert sorted(_times(path)) == _times(path)
    assert verify_database(path).ok


@pytest.mark.parametrize("jump", JUMPS.values(), ids=JUMPS.keys())
def test_every_change_after_a_jump_keeps_the_ledgers_time_in_order(path: Path, jump: timedelta) -> None:
    async def change(app: App) -> Fact:
        noon = _freeze_clock(app, NOON)
        later = _freeze_clock(app, NOON, jump)
        kept = await app.call(StoreFact(content="kept"), context=noon)
        retracted = await app.call(StoreFact(content="retracted"), context=noon)
        forgotten = await app.call(StoreFact(content="forgotten"), context=noon)
        await app.call(ReviseFact(id=kept.id, content="revised"), context=later)
        await app.call(RetractFact(id=retracted.id), context=later)
        await app.call(ForgetFact(id=forgotten.id), context=later)
        await app.call(StoreFact(content="back again"), context=noon)
        return await app.call(ShowFact(id=kept.id), context=noon)

    with memory(path) as app:
        shown = asyncio.run(change(app))

    report = verify_database(path)
    assert shown.revision == 2
    assert shown.content == "revised"
    assert contents(path) == ["revised", "back again"]
    assert sorted(_times(path)) == _times(path)
    assert report.findings == []
    assert report.ok is True


@pytest.mark.parametrize("jump", BACK.values(), ids=BACK.keys())
def test_facts_are_still_found_after_a_small_step_back(path: Path, jump: timedelta) -> None:
    with memory(path) as app:
        asyncio.run(app.call(StoreFact(content="the invoice of noon"), context=_freeze_clock(app, NOON)))

        found = _search_contents(app, "invoice", _freeze_clock(app, NOON, jump))

    assert found == ["the invoice of noon"]


@pytest.mark.parametrize("jump", JUMPS.values(), ids=JUMPS.keys())
def test_newer_value_replaces_older_regardless_of_the_clock(path: Path, jump: timedelta) -> None:
    with memory(path) as app:
        later = _freeze_clock(app, NOON, jump)
        asyncio.run(
            app.call(StoreFact(content="invoices on the 3rd", key="invoices"), context=_freeze_clock(app, NOON))
        )

        asyncio.run(app.call(StoreFact(content="invoices on the 4th", key="invoices"), context=later))

        assert _search_contents(app, "invoices", later) == ["invoices on the 4th"]


def test_changes_in_one_microsecond_get_distinct_revisions(path: Path) -> None:
    with memory(path) as app:
        still = _freeze_clock(app, NOON)

        async def store() -> None:
            await asyncio.gather(*(app.call(StoreFact(content=f"fact {n}"), context=still) for n in range(100)))

        asyncio.run(store())
        revs = asyncio.run(
            app.context.database.read(
                lambda tx: [row[0] for row in tx.execute("SELECT rev FROM revision ORDER BY idx")]
            )
        )

    assert len(set(revs)) == 100
    assert sorted(revs) == revs
    assert verify_database(path).ok


def test_refused_changes_leave_no_ledger_gap_within_a_commit(path: Path) -> None:
    with memory(path) as app:
        still = _freeze_clock(app, NOON)
        gate = Gate()
        first = asyncio.run(app.call(StoreFact(content="first"), context=still))

        async def write_in_one_batch() -> list[object]:
            holding = asyncio.create_task(app.context.database.write(gate))
            await gate.wait_until_entered()
            waiting = [
                asyncio.create_task(app.call(request, context=still))
                for request in (
                    StoreFact(content="second"),
                    StoreFact(content="first"),
                    ReviseFact(id=first.id, content="the first", if_revision=1),
                    ReviseFact(id=first.id, content="lost", if_revision=1),
                    StoreFact(content="third", project="another"),
                )
            ]
            while app.context.database.writes_waiting < len(waiting):  # noqa: ASYNC110 - nobody tells of this
                await asyncio.sleep(0)
            gate.release()
            await holding
            return await asyncio.gather(*waiting, return_exceptions=True)

        results = kinds(asyncio.run(write_in_one_batch()))

        assert [kind for kind in results if kind.islower()] == ["revision_conflict"]
        revs = asyncio.run(
            app.context.database.read(lambda tx: [row[0] for row in tx.execute("SELECT rev FROM revision")])
        )
        assert 4 == len(set(revs)) == len(revs)
    assert verify_database(path).ok
