"""The CORTEX 4 engine's connection limit, concurrent votes, history, statistics and verification."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest
from tests.cli.argv import drive, run

from cortex import settings
from cortex.base import limits
from cortex.engine import CortexEngine
from cortex.errors import Forbidden, NotFound


@pytest.fixture
def engine() -> Iterator[CortexEngine]:
    with CortexEngine(auto_embed=False, max_connections=2) as engine:
        yield engine


def test_a_hundred_concurrent_votes_of_unknown_agents_are_recorded_without_weight(engine: CortexEngine) -> None:
    number = engine.store_sync("shop", "Invoices go out on the 3rd")

    async def vote() -> list[float]:
        return await asyncio.gather(*(engine.vote_v2(number, f"agent_{n}", 1) for n in range(100)))

    assert asyncio.run(vote()) == [1.0] * 100
    report = engine.verify_ledger()
    assert report["valid"]
    assert report["votes_checked"] == 100


def test_a_trusted_agents_vote_counts_until_it_is_withdrawn(engine: CortexEngine) -> None:
    number = engine.store("shop", "Invoices go out on the 3rd")
    drive(["agent", "add", "ana"])

    assert engine.vote_v2(fact_id=number, agent_id="ana", value=-1, reason="It is the 5th") < 1
    assert b"It is the 5th" in drive(["show", f"#{number}"])[1]
    assert engine.vote_v2(number, "ana", 0) == 1.0


def test_a_vote_needs_the_agents_key_and_exact_name(engine: CortexEngine) -> None:
    number = engine.store("shop", "Invoices go out on the 3rd")
    drive(["agent", "add", "ana"])
    (key,) = settings.home().rglob("ana.key")
    key.unlink()

    with pytest.raises(Forbidden, match="no key of agent ana"):
        engine.vote_v2(number, "ana", 1)
    with pytest.raises(NotFound, match="spelled ana"):
        engine.vote_v2(number, "ANA", 1)


@pytest.mark.parametrize(("agent", "value"), [("ana", 2), ("", 1), (None, 1), ("two words", 1)])
def test_an_invalid_vote_is_a_value_error(engine: CortexEngine, agent: Any, value: int) -> None:
    number = engine.store("shop", "Invoices go out on the 3rd")

    with pytest.raises(ValueError, match=r"agent|vote"):
        engine.vote_v2(number, agent, value)


@pytest.mark.parametrize("count", [1, 2, 100])
def test_concurrent_searches_share_the_connections(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    searching: set[int] = set()

    def record_search(cursor: apsw.Cursor, sql: str, bindings: object) -> bool:
        if " MATCH " in sql:
            searching.add(id(cursor.connection))
        return True

    monkeypatch.setattr(apsw, "connection_hooks", [lambda connection: connection.set_exec_trace(record_search)])

    async def search() -> list[Any]:
        async with CortexEngine(tmp_path / "m.db", auto_embed=False, max_connections=count) as engine:
            await engine.store_many({"project": "shop", "content": f"Shelf holds box{n}"} for n in range(20))
            return await asyncio.gather(*(engine.search(f"box{n}") for n in range(20)))

    assert [f"Shelf holds box{n}" for n in range(20)] == [hits[0].content for hits in asyncio.run(search())]
    assert 1 <= len(searching) <= count


@pytest.mark.parametrize("count", [0, -1, "2", 1.5])
def test_an_invalid_connection_limit_is_refused(count: Any) -> None:
    with pytest.raises(ValueError, match="max_connections"):
        CortexEngine(max_connections=count)


def test_history_and_stats_include_ended_facts(engine: CortexEngine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PAGE_MAX", 1)
    old = engine.store("shop", "We use MySQL", valid_from="2024-01-01")
    new = engine.store("shop", "We use Postgres", "decision", valid_from="2025-01-01", replaces=old)
    wrong = engine.store("shop", "We ship on Sundays", valid_from="2023-01-01")
    forgotten = engine.store("shop", "The door code is on the wall")
    engine.store("garden", "The pump runs at dawn")
    assert drive(["retract", f"#{wrong}"])[0] == 0
    assert drive(["forget", f"#{forgotten}", "--yes"])[0] == 0

    stats = engine.stats()

    assert [(one.id, one.is_active()) for one in engine.history("shop")] == [(new, True), (old, False), (wrong, False)]
    assert [fact.id for fact in engine.history("shop", as_of="2024-06-01")] == [old]
    assert engine.history("unknown") == []
    assert stats["total_facts"] == 4
    assert stats["active_facts"] == 2
    assert stats["deprecated_facts"] == 2
    assert stats["projects"] == ["garden", "shop"]
    assert stats["types"] == {"decision": 1, "knowledge": 1}
    assert run(["status", "--json"]).body["entries"] == stats["transactions"]


def test_stats_count_the_private_facts_that_history_returns(engine: CortexEngine) -> None:
    engine.store("shop", "We use Postgres")
    drive(["store", "My test account is number 7", "--project", "shop", "--private"])

    assert 2 == len(engine.history("shop")) == engine.stats().active_facts


def test_an_empty_database_is_valid(engine: CortexEngine) -> None:
    assert asyncio.run(engine.stats())["total_facts"] == 0
    assert asyncio.run(engine.verify_ledger())["valid"]


@pytest.mark.parametrize("edit", ["UPDATE revision SET content = 'Edited'", "UPDATE vote_reason SET reason = 'Edited'"])
def test_verification_reports_edited_facts_and_votes(engine: CortexEngine, edit: str) -> None:
    engine.vote_v2(engine.store("shop", "Invoices go out on the 3rd"), "ana", -1, "It is the 5th")
    engine.close()
    with closing(apsw.Connection(str(settings.load().db))) as connection:
        connection.config(apsw.SQLITE_DBCONFIG_ENABLE_TRIGGER, 0)
        connection.execute(edit)

    report = engine.verify_ledger()

    assert not report["valid"]
    assert report["violations"][0]["code"]


def test_a_memory_database_is_private_and_removed_on_closing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with CortexEngine(":memory:", auto_embed=False) as first, CortexEngine(":memory:", auto_embed=False) as second:
        first.vote_v2(first.store("shop", "Invoices go out on the 3rd"), "ana", 1)
        folder = Path(first.stats().db_path).parent

        assert first.verify_ledger().votes_checked == 1
        assert second.history("shop") == []

    assert not folder.exists()
    with first:
        assert first.history("shop") == []


@pytest.mark.parametrize("fact_id", [None, 1.0, {"id": 1}, [1]])
def test_a_fact_id_of_the_wrong_type_is_refused(engine: CortexEngine, fact_id: Any) -> None:
    with pytest.raises(TypeError, match="fact_id must be"):
        engine.vote_v2(fact_id, "ana", 1)
