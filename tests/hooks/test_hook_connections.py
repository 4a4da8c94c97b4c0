"""Hooks in a connected project, and while its server is away."""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from tests.hooks.homes import Home
from tests.hooks.teams import FAULTS, TEAM_FACT, Team

from cortex.base import limits, times
from cortex.db.connect import connect
from cortex.hooks import hanging_servers, save_queue
from cortex.memory.state_records import LEARN_RUNS, USER_REPEATS, LearnRun, UserRepeat
from cortex.settings import load

RULE = "Always run the linter before a commit."
FINDING = "Blank lines were taken for comments, and count now."
QUESTION = "which service numbers the invoices?"


@pytest.fixture(autouse=True)
def _connection(home: Home, team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HOOK_SECONDS", 20)
    home.store("The local copy is hidden.")
    home.store("The garden needs water.", project="garden")
    home.store(RULE, type="preference", private=True)
    home.bind(team.url, team.key.secret)


def test_briefing_has_the_teams_facts_and_private_ones(home: Home) -> None:
    briefing = home.answer("codex", "SessionStart")

    assert TEAM_FACT in briefing
    assert RULE in briefing
    assert "local copy" not in briefing
    assert home.read_error_log() == ""


def test_prompt_and_subagent_get_the_teams_facts(home: Home) -> None:
    assert TEAM_FACT in home.answer("codex", "UserPromptSubmit", prompt=QUESTION)
    assert TEAM_FACT in home.answer("claude-code", "SubagentStart", agent_id="a")


def test_other_project_never_contacts_the_server(home: Home, team: Team) -> None:
    home.environ["CORTEX_PROJECT"] = "garden"

    briefing = home.answer("codex", "SessionStart")
    home.answer("codex", "UserPromptSubmit", prompt=QUESTION)
    home.answer("codex", "SessionEnd", prompt="Count blank lines too", last_assistant_message=FINDING)
    home.save()

    assert "needs water" in briefing
    assert team.connections == 0


def test_files_outside_the_repository_are_not_named_to_the_server(home: Home, team: Team) -> None:
    (home.folder / "garden" / ".git").mkdir(parents=True)
    (home.folder / "garden" / "plants.md").write_text("Water daily.")
    (home.folder / ".claude").mkdir()
    (home.folder / ".claude" / "CLAUDE.md").write_text("See @~/garden/plants.md")

    assert TEAM_FACT in home.answer("claude-code", "SessionStart")
    assert b"garden" not in team.received


def test_ids_that_learn_recorded_go_only_to_their_server(home: Home, team: Team) -> None:
    personal = "01900000-0000-7000-8000-000000000001"
    with closing(connect(load(environ=home.environ).private_db, busy_timeout_ms=1_000)) as tx:
        for project, fact_id in (("garden", personal), ("here", team.fact.id)):
            LEARN_RUNS.write(tx, project, LearnRun(run=project, project=project, started_at=times.now()))
            USER_REPEATS.write(tx, (fact_id, "turn"), UserRepeat(run=project, at=times.now()))

    home.answer("codex", "SessionStart")

    assert team.fact.id.encode() in team.received
    assert personal.encode() not in team.received


def test_rules_and_episodes_are_saved_without_the_server(home: Home, team: Team) -> None:
    home.answer("codex", "UserPromptSubmit", prompt="From now on, always use pnpm.")
    home.answer("codex", "SessionEnd", prompt="Count blank lines too", last_assistant_message=FINDING)
    queue = "".join(path.read_text() for path in save_queue.list_queued_paths(home.cortex_home))
    team.connections = 0

    saved = " ".join(fact.content for fact in home.private_facts())

    assert "pnpm" in saved
    assert FINDING in saved
    assert team.connections == 0
    assert team.key.secret not in queue
    assert team.url not in queue
    assert home.read_error_log() == ""


@pytest.mark.parametrize("fault", FAULTS)
def test_outage_leaves_private_rules_and_is_reported_once(
    home: Home, team: Team, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    team.fail(fault)
    if fault == "hang":
        monkeypatch.setattr(limits, "HOOK_SECONDS", 0)

    start = json.loads(home.answer("claude-code", "SessionStart"))
    prompt = home.answer("claude-code", "UserPromptSubmit", prompt=QUESTION)
    compacted = home.answer("claude-code", "SessionStart", source="compact")
    other = json.loads(home.answer("claude-code", "UserPromptSubmit", prompt=QUESTION, session_id="2"))

    assert RULE in start["hookSpecificOutput"]["additionalContext"]
    assert "incomplete" in start["hookSpecificOutput"]["additionalContext"]
    assert (f"cortex connect {team.url}" if fault == "revoke" else "check the network") in start["systemMessage"]
    assert prompt == ""
    assert "incomplete" in compacted
    assert "systemMessage" not in compacted
    assert "incomplete" in other["systemMessage"]
    assert "incomplete" in other["hookSpecificOutput"]["additionalContext"]


def test_followed_files_are_refreshed_where_they_belong(
    home: Home, team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HOOK_SECONDS", 120)  # the hook waits for another process
    personal = home.folder / "me.md"
    notes = home.work / "notes.md"
    for path, project in ((personal, "user"), (notes, "here")):
        path.write_text("# Notes\n\nNothing has been decided so far.\n")
        home.start("import", "--follow", str(path), "--project", project).communicate(timeout=60)
    personal.write_text("# Notes\n\nAlways answer me in Finnish.\n")
    notes.write_text("# Notes\n\nWe deploy on Mondays only.\n")

    briefing = home.answer("codex", "SessionStart")

    assert "Finnish" in briefing
    assert "Mondays" in briefing
    assert b"Finnish" not in team.received

    notes.write_text("# Notes\n\nWe deploy on Tuesdays only.\n")
    team.fail("refuse")
    monkeypatch.setattr("cortex.base.system.child_process.start_process", pytest.fail)
    assert RULE in home.answer("codex", "SessionStart", session_id="2")


def end_pause(home: Home) -> None:
    (record,) = (home.cortex_home / "hooks" / "hanging").iterdir()
    earlier = record.stat().st_mtime - hanging_servers.HOOK_SERVER_PAUSE_SECONDS
    os.utime(record, (earlier, earlier))


def test_hanging_server_is_asked_once_a_minute(home: Home, team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    def run_hooks(session: str) -> None:
        for event in ("UserPromptSubmit", "SessionStart", "SubagentStart", "Stop", "PreCompact"):
            home.answer("claude-code", event, prompt=QUESTION, session_id=session)

    team.fail("hang")
    with monkeypatch.context() as patch:
        patch.setattr(limits, "HOOK_SECONDS", 0)
        run_hooks("1")
        home.hook("codex", "SessionStart", session_id="2")
        assert team.connections == 1
        end_pause(home)
        run_hooks("3")
        assert team.connections == 2

    team.is_hanging = False
    end_pause(home)
    assert TEAM_FACT in home.answer("codex", "SessionStart", session_id="4")
    assert TEAM_FACT in home.answer("codex", "SessionStart", session_id="5")


def test_one_of_several_hooks_retries_a_hanging_server(home: Home, team: Team) -> None:
    settings = load(flags={"url": team.url}, environ=home.environ, cwd=home.work)
    hanging_servers.record_hang(settings)
    end_pause(home)

    with ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(hanging_servers.claim_attempt, [settings] * 8)) == 1
