"""Compatibility with CORTEX 4: its default database, fact numbers, Python API and exported vote ledger."""

import asyncio
import hashlib
import json
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest
from tests.cli.argv import drive, run
from tests.cli.conftest import Process

import forked
from cortex import verify
from cortex.engine import CortexEngine

EARLIER = """
PRAGMA page_size = 1024; PRAGMA journal_mode = WAL;
CREATE TABLE facts (
    id INTEGER PRIMARY KEY, project, content, valid_until, fact_type DEFAULT 'decision', tags DEFAULT '["old"]',
    valid_from DEFAULT '2025-10-01 08:00:00'
);
INSERT INTO facts (id, project, content, valid_until) VALUES
    (1, 'shop', 'Invoices go out on the 3rd', NULL), (2, 'shop', 'Invoices go out on the 3rd', NULL),
    (7, 'user', 'I am allergic to nuts', NULL), (1234, 'shop', 'We use MySQL', '2025-10-01 08:00:00');
CREATE TABLE consensus_votes (id INTEGER PRIMARY KEY, fact_id, agent, vote, timestamp);
INSERT INTO consensus_votes VALUES (1, 2, 'ana', 1, '2025-11-01 09:00:00');
CREATE TABLE api_keys (name); INSERT INTO api_keys VALUES ('ci');
PRAGMA writable_schema = ON;
INSERT INTO sqlite_schema VALUES
    ('table', 'fact_embeddings', 'fact_embeddings', 0, 'CREATE VIRTUAL TABLE fact_embeddings USING vec0(e FLOAT[384])');
"""
DIES_WHILE_REPLACING = """
import os
from cortex import settings
from cortex.backup import migrate_file
from cortex.db import backup

def overwrite(target, source):
    target.execute("PRAGMA cache_size = 1")
    copying = target.backup("main", source, "main")
    copying.step(60)
    os._exit(9)

backup.overwrite = overwrite
migrate_file(settings.load())
"""


@pytest.fixture
def old_file(home: Path) -> Path:
    path = home / ".cortex" / "cortex.db"
    path.parent.mkdir()
    with closing(apsw.Connection(str(path))) as connection:
        connection.execute(EARLIER).fetchall()
    return path


def count_old_facts(path: Path | str) -> Any:
    with closing(apsw.Connection(str(path))) as connection:
        return connection.execute("SELECT count(*) FROM facts").get


def test_commands_and_hooks_suggest_migration_without_writing(old_file: Path, process: Process) -> None:
    before = old_file.read_bytes()

    for line in ("status", "init", "store text", "search text", "doctor", "health", "backup b", "vote-ledger verify"):
        code, out, err = drive(line.split())
        assert code != 0, line
        assert b"cortex migrate" in out + err, line

    assert b"cortex migrate" in process("hook", "claude-code", "SessionStart", input=b'{"session_id": "s"}').stdout
    assert old_file.read_bytes() == before


def test_migration_preserves_facts_numbers_votes_and_a_backup(old_file: Path) -> None:
    Path(f"{old_file}.v4.bak").write_text("mine")

    migrated = run(["--json", "migrate"])

    assert migrated.exit_code == 0
    assert migrated.body["only_in_backup"] == ["api_keys"]
    assert count_old_facts(migrated.body["backup"]) == 4
    assert Path(f"{old_file}.v4.bak").read_text() == "mine"
    for number, word in (("1", b"Invoices"), ("2", b"Invoices"), ("#7", b"nuts"), ("1234", b"MySQL")):
        assert word in drive(["show", number])[1]
    assert b"ana" in drive(["votes", "1"])[1]
    for line in (
        "vote 1 +1 --agent ana",
        "revise 7 --clear meta",
        "forget 7",
        "doctor",
        "ledger verify",
        "vote-ledger verify",
    ):
        assert drive(line.split())[0] == 0, line
    assert run(["--json", "show", "7"]).error_kind == "not_found"
    assert b"Invoices" in drive(["show", "1"])[1]
    assert run(["--json", "migrate"]).body["imported"] is None
    with CortexEngine() as engine:
        assert [(fact.id, fact.fact_type, fact.tags) for fact in engine.recall("shop")] == [(1, "decision", ["old"])]


def test_database_open_in_cortex4_is_not_migrated(old_file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_BUSY_TIMEOUT_MS", "1")
    with closing(apsw.Connection(str(old_file))) as running:
        running.execute("INSERT INTO facts (project, content) VALUES ('shop', 'New')")

        code, _, err = drive(["migrate"])

    assert code == 3
    assert b"stop the old CORTEX" in err
    assert count_old_facts(old_file) == 5


def test_interrupted_migration_can_be_rerun(old_file: Path) -> None:
    assert forked.run([sys.executable, "-c", DIES_WHILE_REPLACING], check=False).returncode == 9

    assert b"cortex migrate" in drive(["status"])[2]
    assert drive(["migrate"])[0] == 0
    assert b"MySQL" in drive(["show", "1234"])[1]
    assert list(old_file.parent.glob(".*")) == []


def test_the_engine_blocks_outside_an_event_loop() -> None:
    with CortexEngine("old.db", auto_embed=False) as engine:
        engine.init_db()
        number = engine.store(
            "shop", "Invoices go out on the 3rd", "decision", ["dates"], "C5", valid_from="2025-01-01"
        )
        others = asyncio.run(engine.store_many([{"project": "ops", "content": f"Box {n}"} for n in range(3)]))

        assert [hit.fact_id for hit in engine.search("invoices")] == [number]
        assert engine.search_sync("invoices", "shop", as_of="2024-01-01T00:00:00") == []
        assert [fact["id"] for fact in engine.recall("ops", limit=1, offset=1)] == [others[1]]
        assert json.loads(json.dumps(engine.get_fact(number)))["confidence"] == "C5"
        assert engine.get_fact(999) is None
        with pytest.raises(ValueError, match="empty"):
            engine.store_sync("shop", " ")


def test_the_engine_is_awaited_inside_an_event_loop() -> None:
    drive(["agent", "add", "ana"])

    async def program() -> None:
        async with CortexEngine() as engine:
            numbers = await asyncio.gather(*(engine.store(project="shop", content=f"Box {n}") for n in range(3)))
            assert await engine.vote(engine.store_sync("shop", "Another"), "stranger", 1) == 1.0
            assert await engine.vote(numbers[0], "ana", 1) > 1
            assert (await engine.recall("shop"))[0] == await engine.get_fact(numbers[0])

    asyncio.run(program())


def sha(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def earlier_log(start: int = 1) -> dict[str, Any]:
    votes = []
    previous = "GENESIS" if start == 1 else sha("before")
    for number, weight in enumerate((0.5, 1.0, 1), start):
        fields = {"prev_hash": previous, "fact_id": 4, "agent_id": "josé", "vote": -1, "vote_weight": weight}
        fields["timestamp"] = "2025-11-01T09:00:00"
        previous = sha(":".join(map(str, fields.values())))
        votes.append({**fields, "id": number, "hash": previous, "vote_weight": float(weight), "signature": None})
    a, b, c = (vote["hash"] for vote in votes)
    summary = {"start_id": start, "end_id": start + 2, "vote_count": 3, "merkle_root": sha(sha(a + b) + sha(c + c))}
    return {"export": summary, "votes": votes}


def check(log: object, *options: str) -> int:
    Path("votes.json").write_text(json.dumps(log, indent=2))
    return drive(["vote-ledger", "verify-external", "votes.json", *options])[0]


def test_legacy_votes_log_is_verified_by_legacy_rules() -> None:
    log = earlier_log()
    a, b, c = log["votes"]

    assert [check(log), check(earlier_log(start=40))] == [0, 0]
    for votes in ([a, b | {"vote": 1}, c], [a, c], [a, b], [b, c], [a, c, b], []):
        assert check(log | {"votes": votes}) == 1
    assert check(log | {"export": {"merkle_root": sha("other")}}) == 1
    assert [check(log | {"votes": [5]}), check(log, "--trust", "keys.txt")] == [3, 3]
    assert "CORTEX 4" in verify.verify_path(Path("votes.json")).error


def test_missing_fact_is_none_with_one_event_loop_per_call() -> None:
    with CortexEngine() as engine:
        asyncio.run(engine.init_db())

        assert [asyncio.run(engine.get_fact(number)) for number in (998, 999)] == [None, None]
