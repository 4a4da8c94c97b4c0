"""Briefings for subagents, forks, and sessions whose client sends no start event after a compaction."""

import json

import pytest
from tests.hooks.homes import Home

from cortex.base import token_count
from cortex.hooks import recall, sessions

PIN = "Invoices need two approvals"
RULE = "Keep commits small"
FACT = "The staging gateway needs a VPN"


@pytest.fixture(autouse=True)
def _with_memory(home: Home) -> None:
    with home.open() as memory:
        memory.pin(memory.store(PIN).id)
        memory.store(RULE, type="preference")
        memory.store(FACT)


def prompt(home: Home, client: str, text: str = "go on", **fields: str) -> str:
    return home.answer(client, "UserPromptSubmit", prompt=text, **fields)


@pytest.mark.parametrize("client", ["claude-code", "codex", "copilot", "vscode", "opencode"])
def test_each_subagent_gets_rules_and_pins_once(home: Home, client: str) -> None:
    home.answer(client, "SessionStart")

    first, duplicate, second = (home.answer(client, "SubagentStart", agent_id=name) for name in "aab")

    assert PIN in first
    assert RULE in first
    assert FACT not in first
    assert duplicate == ""
    assert PIN in second
    assert prompt(home, client, "restart the staging gateway") == ""


@pytest.mark.parametrize("agent_id", ["a", ""])
def test_what_a_subagent_saw_is_new_to_its_parent(home: Home, agent_id: str) -> None:
    assert PIN in home.answer("codex", "SubagentStart", agent_id=agent_id)
    assert FACT in prompt(home, "codex", "restart the staging gateway", agent_id="a")

    assert PIN in prompt(home, "codex", "How many approvals do invoices need?")
    assert FACT in prompt(home, "codex", "restart the staging gateway")


def test_subagents_neither_reset_nor_displace_their_parent(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions, "HOOK_SESSIONS_MAX", 1)
    home.answer("vscode", "SessionStart")

    for name in "abc":
        home.answer("vscode", "SubagentStart", agent_id=name)
        home.answer("vscode", "PreCompact", agent_id=name)

    assert prompt(home, "vscode", "restart the staging gateway") == ""
    assert PIN in prompt(home, "vscode", agent_id="c")


def test_subagent_briefing_is_short_and_has_pins_from_instruction_files(home: Home) -> None:
    (home.work / "AGENTS.md").write_text(f"- {PIN}\n")
    with home.open() as memory:
        for number in range(60):
            memory.store(f"Name the queue of branch {number} after bank {number * 7}", type="preference")

    briefing = home.answer("codex", "SubagentStart", agent_id="a")

    assert PIN in briefing
    assert "not shown" in briefing
    assert token_count.count(briefing) <= recall.SUBAGENT_TOKENS_MAX


def test_codex_subagent_is_not_told_what_it_inherited(home: Home) -> None:
    inherited = home.transcript({"text": home.answer("codex", "SessionStart")})

    assert home.answer("codex", "SubagentStart", agent_id="a", transcript_path=inherited) == ""


def test_subagent_task_is_matched_but_states_no_rule(home: Home) -> None:
    briefing = json.loads(home.answer("copilot", "SubagentStart", agent_id="a"))["additionalContext"]
    home.store("Invoices with two approvals are archived")

    reply = prompt(home, "copilot", f"{briefing}\n\nrestart the staging gateway", agent_id="a")
    prompt(home, "copilot", "From now on use tabs in every file.", agent_id="a")

    assert FACT in reply
    assert "archived" not in reply
    assert home.private_facts() == []


@pytest.mark.parametrize("client", ["cursor", "vscode", "copilot"])
@pytest.mark.parametrize("event", ["UserPromptSubmit", "PostToolUse"])
def test_next_event_after_each_compaction_is_briefed(home: Home, client: str, event: str) -> None:
    home.answer(client, "SessionStart")

    for _ in range(2):
        home.answer(client, "PreCompact", "--no-keep")
        assert FACT in home.answer(client, event, prompt="go on")
        assert prompt(home, client, "restart the staging gateway") == ""


@pytest.mark.parametrize("client", ["claude-code", "copilot"])
def test_start_event_after_a_compaction_is_the_only_briefing(home: Home, client: str) -> None:
    home.answer(client, "PreCompact")

    assert FACT in home.answer(client, "SessionStart", source="compact")
    assert prompt(home, client) == ""


def test_copilot_is_briefed_again_on_resume(home: Home) -> None:
    home.answer("copilot", "SessionStart", source="new")

    assert FACT in home.answer("copilot", "SessionStart", source="resume")


def test_gemini_compaction_is_found_in_its_transcript(home: Home) -> None:
    compacted = {"type": "gemini", "content": [{"text": "Got it. Thanks for the additional context!"}]}
    path = home.transcript(compacted)
    home.answer("gemini", "SessionStart", source="resume", transcript_path=path)
    assert prompt(home, "gemini", transcript_path=path) == ""

    home.transcript(compacted, compacted)

    assert FACT in prompt(home, "gemini", transcript_path=path)
    assert prompt(home, "gemini", transcript_path=path) == ""


def test_fork_gets_only_what_it_did_not_inherit(home: Home) -> None:
    inherited = home.answer("claude-code", "SessionStart", session_id="parent")
    home.store("Orders ship on Friday")

    assert home.answer("claude-code", "SessionStart", source="fork") == ""
    assert prompt(home, "claude-code") == ""
    news = prompt(home, "claude-code", transcript_path=home.transcript(json.loads(inherited)))

    assert "Orders ship on Friday" in news
    assert PIN not in news
