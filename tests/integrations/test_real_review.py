"""The real Claude Code in a reviewed project, against a mock API."""

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.hooks.teams import TEAM_FACT, Team
from tests.integrations.model_apis import serve_model
from tests.integrations.test_real_clients import build_environ, install, needs_client, use_patient_hooks
from tests.integrations.test_real_clients import cortex as run_cortex
from tests.integrations.test_real_clients import home as home  # noqa: PLC0414 - a fixture

import cortex

SHOP = "acme/shop"
PROPOSAL = "Refunds above 500 euros need a second signature."
QUESTION = "Do refunds above 500 euros need a signature?"


@contextmanager
def open_session(home: Path) -> Iterator[Callable[[str], str]]:
    """Run one Claude Code process. Yield a function that sends a prompt, and returns what the model received."""
    words = ["claude", "-p", "--verbose", "--input-format", "stream-json", "--output-format", "stream-json"]
    with serve_model([]) as model:
        api = {"ANTHROPIC_BASE_URL": model.url, "ANTHROPIC_API_KEY": "mock", "MCP_CONNECT_TIMEOUT_MS": "60000"}
        environ = build_environ(home, **api, HTTPS_PROXY=model.url, NO_PROXY="127.0.0.1", ENABLE_TOOL_SEARCH="true")
        with subprocess.Popen(words, env=environ, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as claude:

            def send(prompt: str) -> str:
                model.requests.clear()
                message = {"type": "user", "message": {"role": "user", "content": prompt}}
                print(json.dumps(message), file=claude.stdin, flush=True)
                assert any(json.loads(line)["type"] == "result" for line in claude.stdout or ())
                return max(model.requests, key=len)

            try:
                yield send
            finally:
                claude.terminate()


@needs_client("claude")
def test_claude_code_gets_a_proposal_after_admission_and_hears_of_its_retraction(
    home: Path, team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    subprocess.run(["git", "init", "-q"], check=True)
    subprocess.run(["git", "remote", "add", "origin", f"git@git.invalid:{SHOP}.git"], check=True)
    team.site.store(TEAM_FACT, type="decision", project=SHOP)
    use_patient_hooks(home, monkeypatch)
    install(home, "claude-code", "--hooks", "--allow-tools")
    run_cortex("connect", team.url, "--key", team.key.secret, "--yes")
    lead_key = team.site.make_key(name="lead", scopes=["admin"])
    with (
        cortex.open(team.url, key=lead_key, project=SHOP, agent="lead", home=home / "lead") as lead,
        cortex.open(team.url, key=team.site.make_key(name="ben"), project=SHOP, home=home / "ben") as ben,
    ):
        lead.set_project(SHOP, admit="reviewed", yes=True)
        proposal = ben.store(PROPOSAL, type="decision")
        notice = f"[{proposal.id[-8:]}] was retracted"
        with open_session(home) as send:
            waiting = send(QUESTION)
            [item] = [item for item in lead.review().items if item.facts[0].fact.id == proposal.id]
            assert lead.review_decide([item.id], "accept").ok
            admitted = send(QUESTION)
            lead.retract(proposal.id)
            retracted = send("ok")
            later = send("go on")

    assert TEAM_FACT in waiting
    assert PROPOSAL not in waiting
    assert PROPOSAL in admitted
    assert notice not in admitted
    assert notice in retracted
    assert later.count(notice) == 1
