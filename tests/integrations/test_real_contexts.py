"""Subagents, forks and OpenCode get the memory in the real clients, and only the user can start the skill."""

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
from tests.cli.argv import drive
from tests.cli.argv import run as run_cli
from tests.integrations import test_real_clients as real
from tests.integrations.model_apis import SUBAGENT_TASK, ScriptedModel, is_from_subagent, serve_model
from tests.integrations.test_real_clients import cortex, needs_client
from tests.integrations.test_real_clients_more import run_copilot, run_opencode

from cortex.mcp import learn_text

RULE = "Invoices need two approvals"
FACT = "Refunds take a week"
TASK = {"description": "Count", "prompt": SUBAGENT_TASK}
SUBAGENT_CALLS = {
    "claude-code": [("Agent", TASK | {"subagent_type": "Explore"})],
    "codex": [("spawn_agent", {"task_name": "a", "message": SUBAGENT_TASK, "fork_turns": "none"}), ("wait_agent", {})],
    "copilot": [("task", TASK | {"name": "a", "agent_type": "explore", "mode": "sync"})],
    "opencode": [("task", TASK | {"subagent_type": "explore"})],
}

home = real.home


@pytest.fixture(autouse=True)
def _with_memory(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)
    cortex("pin", run_cli(["store", RULE, "--json"]).body["id"])
    cortex("store", FACT)
    real.use_patient_hooks(home, monkeypatch)


def talk(home: Path, client: str, calls: list[Any], *options: str, **more: Any) -> ScriptedModel:
    if client in {"copilot", "opencode"}:
        return (run_copilot if client == "copilot" else run_opencode)(home, *calls, **more)
    if client == "codex":  # A user trusts the hooks under `/hooks`, which needs a terminal.
        more["flags"] = ("--dangerously-bypass-hook-trust",)
    with serve_model(calls) as model:
        real.STARTERS[client](home, model.url, *options, HTTPS_PROXY=model.url, NO_PROXY="127.0.0.1", **more)
    return model


@pytest.mark.parametrize(
    "client",
    [
        pytest.param("claude-code", marks=needs_client("claude")),
        pytest.param("codex", marks=needs_client("codex")),
        pytest.param("opencode", marks=needs_client("opencode")),
        pytest.param("copilot", marks=[needs_client("copilot"), pytest.mark.soak]),
    ],
)
def test_session_is_briefed_and_its_subagent_gets_the_pinned_rule(home: Path, client: str) -> None:
    real.install(home, client, "--hooks", "--no-keep")

    model = talk(home, client, SUBAGENT_CALLS[client])

    request = next(filter(is_from_subagent, model.requests))
    assert request.count(RULE) == 1
    assert FACT not in request
    assert model.first_request.count(FACT) == 1
    assert model.requests[-1].count(RULE) == 1
    assert "cortex-learn" not in json.dumps(model.requests)


@needs_client("claude")
def test_discovered_note_reaches_claude_code(home: Path) -> None:
    lesson = "Store the event's id before you send any mail."
    note = f"# Webhook retries\n\n## Symptom\n\nStripe webhooks send two confirmation mails.\n\n## Fix\n\n{lesson}\n"
    (home / "shop" / "LESSONS.md").write_text(note)
    for words in (["init", "-q"], ["add", "."]):
        subprocess.run(["git", *words], check=True)
    real.install(home, "claude-code", "--hooks", "--no-keep")
    cortex("import", "--discover", "--yes")

    needed = talk(home, "claude-code", [], prompt="Why do Stripe webhooks send two confirmation mails?").first_request
    ordinary = talk(home, "claude-code", [], prompt="Make the footer blue").first_request

    (fact_id,) = re.findall(r"\[(\w{8}) LESSONS.md:5\]", needed)
    assert lesson in drive(["show", fact_id])[1].decode()
    assert "LESSONS.md:" not in ordinary
    assert lesson not in ordinary
    assert "Imported notes are not shown here" in ordinary


@needs_client("claude")
def test_fork_is_briefed_once_and_later_gets_the_news(home: Path) -> None:
    real.install(home, "claude-code", "--hooks", "--no-keep")
    talk(home, "claude-code", [])
    cortex("store", "Orders ship on Friday")

    forked = talk(home, "claude-code", [], "--continue", "--fork-session").first_request
    continued = talk(home, "claude-code", [], "--continue").first_request

    assert forked.count(RULE) == 1
    assert continued.count(RULE) == 1
    assert continued.count("Orders ship on Friday") == 1


@pytest.mark.parametrize("client", real.CLIENT_NAMES)
def test_user_can_invoke_the_skill(home: Path, client: str) -> None:
    real.install(home, client)

    model = talk(home, client, [], prompt="$cortex-learn" if client == "codex" else "/cortex-learn")

    assert f"cortex learn --print --client {client}" in model.first_request


@needs_client("claude")
def test_allowed_tools_and_the_skill_do_not_let_claude_code_print_a_digest(home: Path) -> None:
    real.install(home, "claude-code", "--allow-tools")
    calls = [("Bash", {"command": f"{home / 'cortex'} learn --print --client claude-code"})]

    model = talk(home, "claude-code", calls, prompt="/cortex-learn")

    assert "approval" in model.results[0]


@pytest.mark.soak
@pytest.mark.parametrize("client", [pytest.param(name, marks=needs_client(name)) for name in ("copilot", "opencode")])
@pytest.mark.parametrize("scope", ["user", "project"])
def test_other_clients_do_not_offer_the_skill_to_their_model(home: Path, client: str, scope: str) -> None:
    for name in (*learn_text.CLIENT_TITLES, client):
        real.install(home, name, "--scope", scope)

    assert learn_text.DESCRIPTION not in talk(home, client, []).first_request
