"""Hooks deliver the facts of an included project, from a local database and from a server."""

import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from tests.hooks.homes import Home
from tests.hooks.teams import Team

import cortex
from cortex.base import limits

RULE = "Backups are compressed after a week."
QUESTION = "what happens to backups after a week?"
LABEL = "(included from handbook)"


@pytest.fixture(autouse=True)
def _patience(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HOOK_SECONDS", 20)


@pytest.fixture(params=["file", "server"])
def memory(request: pytest.FixtureRequest, home: Home) -> Iterator[Any]:
    """The memory that the hooks read. Only the project `here` is connected to the server."""
    if request.param == "file":
        with home.open() as opened:
            yield opened
        return
    team: Team = request.getfixturevalue("team")
    home.bind(team.url, team.key.secret)
    key = team.site.make_key(name="ben", scopes=["admin"])
    with cortex.open(team.url, key=key, project="here", home=home.folder / "ben") as opened:
        yield opened


def publish(memory: Any, text: str = RULE, **fields: Any) -> Any:
    fact = memory.store(text, project="handbook", **{"type": "decision"} | fields)
    memory.include_project("here", "handbook")
    return fact


def prompt(home: Home, text: str = QUESTION, session: str = "1") -> str:
    return home.answer("codex", "UserPromptSubmit", prompt=text, session_id=session)


def test_fact_arrives_once_with_its_label(home: Home, memory: Any) -> None:
    publish(memory)

    assert LABEL in home.answer("codex", "SessionStart")
    assert prompt(home) == ""
    assert LABEL in prompt(home, session="2")
    assert prompt(home, "rename this variable", session="3") == ""


def test_change_is_told_with_its_label(home: Home, memory: Any) -> None:
    fact = publish(memory)
    home.answer("codex", "SessionStart")

    memory.revise(fact.id, content="Backups are deleted after a week.")
    notice = prompt(home, "ok")
    memory.retract(fact.id)

    assert "was reworded" in notice
    assert LABEL in notice
    assert "was retracted" in prompt(home, "ok")


def test_rule_file_arrives_although_the_client_reads_one_of_that_name(home: Home, memory: Any) -> None:
    subprocess.run(["git", "init", "-q", home.work], check=True)
    (home.work / "AGENTS.md").write_text("Use tabs.\n")
    publish(memory, type="knowledge", key="AGENTS.md#backups", source="AGENTS.md#backups")

    assert RULE in home.answer("codex", "SessionStart")


def test_other_caveats_arrive_too(home: Home, memory: Any) -> None:
    publish(memory, meta={"cortex.shared_as": "0123abcd"})
    caveats = f"{LABEL} (unshared edit of the shared fact 0123abcd)"

    assert caveats in home.answer("codex", "SessionStart")
    assert caveats in prompt(home, session="2")
    assert caveats in memory.recall().text
    assert caveats in memory.recall(QUESTION).text


def test_notes_are_announced_and_come_with_a_prompt(home: Home, memory: Any) -> None:
    for name, text in (("backups", RULE), ("travel", "Trains are booked through the office.")):
        publish(memory, text, type="knowledge", key=f"docs/ops.md#{name}", source=f"docs/ops.md#{name}")

    briefing = home.answer("codex", "SessionStart")

    assert "Included: handbook. For more facts" in briefing
    assert "docs/ops.md" not in briefing
    assert LABEL in prompt(home, "are backups compressed after a week?")


def test_heading_does_not_name_an_included_project_as_the_default(home: Home, memory: Any) -> None:
    for text in (RULE, "Trains are booked through the office.", "Laptops are encrypted."):
        publish(memory, text)

    heading = memory.recall().text.splitlines()[0]

    assert "handbook" not in heading
