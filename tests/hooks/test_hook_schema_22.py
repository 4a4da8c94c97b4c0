"""Databases from before kept conversations: hooks read them as they are, and a migration leaves them intact."""

import subprocess
import sys
from contextlib import closing
from typing import Any

import apsw
import pytest
from tests.hooks.homes import Home

from cortex import requests as r
from cortex.base import times
from cortex.db import migrate
from earlier_releases import use_release

pytestmark = pytest.mark.system

KEEP = "--keep-conversations"
DATABASES = ("cortex.db", "cortex.db.private")
SHARED = "The staging gateway restarts on Thursdays"
PRIVATE = "My token for the staging gateway is in the red drawer"
EPISODE = "Round the tax\nSession in Codex\nOutcome: “Now round_total sums the tax first, and rounds half up.”"
DECISION = "No invoices go out on Mondays, because the bank is shut"
_PROGRAM = f"""
import cortex
with cortex.open() as memory:
    fact = memory.store("The staging gateway restarts on Tuesdays")
    memory.revise(fact.id, content={SHARED!r})
    memory.vote(fact.id, 1)
    memory.store({PRIVATE!r}, private=True)
    memory.store({EPISODE!r}, type="episode", key="session 0123abcd", private=True)
"""


@pytest.fixture(autouse=True)
def _write_older_databases(home: Home) -> None:
    environ = home.environ | use_release("6bc25041")
    subprocess.run([sys.executable, "-c", _PROGRAM], cwd=home.work, env=environ, check=True)
    assert read_schemas(home) == [22, 22]


def read_schemas(home: Home) -> list[int]:
    schemas = []
    for name in DATABASES:
        with closing(apsw.Connection(str(home.cortex_home / name))) as connection:
            schemas.append(migrate.read_version(connection))
    return schemas


def ask(home: Home, prompt: str, session: str) -> str:
    return home.answer("claude-code", "UserPromptSubmit", KEEP, prompt=prompt, session_id=session)


def build_chat() -> list[dict[str, Any]]:
    common = {"sessionId": "chat", "timestamp": times.now()}
    return [
        {"type": role, "uuid": role, "message": {"role": role, "content": [{"type": "text", "text": text}]}, **common}
        for role, text in (("user", DECISION), ("assistant", "Understood."))
    ]


def test_both_databases_are_migrated_intact(home: Home) -> None:
    with home.open() as memory:
        assert {fact.content for fact in memory.list_facts()} == {SHARED, PRIVATE, EPISODE}
        assert {hit.fact.content for hit in memory.search("staging gateway")} == {SHARED, PRIVATE}
        assert memory.call(r.VerifyVotes()).findings == []

    assert read_schemas(home) == [len(migrate.load_migrations())] * 2
    for name in DATABASES:
        with home.open(home.cortex_home / name) as memory:
            assert memory.call(r.VerifyLedger()).findings == []
        with closing(apsw.Connection(str(home.cortex_home / name))) as connection:
            for index in ("revision_fts", "turn_fts"):
                connection.execute(f"INSERT INTO {index} ({index}, rank) VALUES ('integrity-check', 1)")
        assert (home.cortex_home / f"{name}.schema-22.bak").exists()


def test_hooks_brief_recall_and_point_without_migrating(home: Home) -> None:
    briefing = home.answer("claude-code", "SessionStart", KEEP)
    recalled = ask(home, "When does the staging gateway restart?", "2")
    pointed = ask(home, "Make round_total handle refunds", "3")

    assert SHARED in briefing
    assert PRIVATE in briefing
    assert SHARED in recalled
    assert read_schemas(home) == [22, 22]
    assert home.read_error_log() == ""
    assert "rounds half up" in home.open_pointers(pointed)


def test_first_save_migrates_and_keeps_the_conversation(home: Home) -> None:
    home.answer("claude-code", "Stop", KEEP, session_id="chat", transcript_path=home.transcript(*build_chat()))
    home.save()

    reply = ask(home, "Should invoices go out on Mondays, when the bank is shut?", "2")

    assert DECISION in home.open_pointers(reply)
    assert home.read_error_log() == ""
