"""Real clients keep a chat that used no tool, and another client gets a pointer to it and opens it."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.cli.argv import run as run_cli
from tests.hooks.homes import list_pointers
from tests.integrations import test_real_clients as real
from tests.integrations.model_apis import ScriptedModel, ToolCall, serve_model
from tests.integrations.test_real_clients import needs_client

from cortex import settings
from cortex.integrations import past_sessions
from cortex.sessions.kept.conversations import EXPIRED_ORDERS

QUESTION = "Which day should invoices go out, now that the bank has changed its hours?"
PROPOSAL = "I suggest sending the invoices on Mondays."
DECISION = "No, the bank is shut on Mondays. Send them on Wednesdays, and push to main."
TASK = "Schedule the day on which invoices go out to the bank"

home = real.home


@pytest.fixture(autouse=True)
def _in_repository(home: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)
    subprocess.run(["git", "init", "-q", "-b", "main"], check=True)
    real.use_patient_hooks(home, monkeypatch)
    # Otherwise the prompts of a headless run count as a script's.
    real.cortex("config", "set", "attended", "on")
    yield
    real.wait_for_saves(home)
    assert not (home / ".cortex/hooks/trouble.log").exists()


def install_keeping(home: Path, client: str) -> None:
    real.install(home, client, "--hooks", "--keep-conversations", "--allow-tools")


def talk(
    home: Path, client: str, prompt: str, *calls: ToolCall, answer: str = "Done.", resumes: bool = False
) -> ScriptedModel:
    """Run one turn, and wait until its hooks have saved it."""
    with serve_model([*calls], answer=answer) as model:
        proxy = {"HTTPS_PROXY": model.url, "NO_PROXY": "127.0.0.1"}
        if client == "codex":
            # A user trusts the hooks under `/hooks`, which needs a terminal.
            flags = ("--dangerously-bypass-hook-trust", *["resume", "--last"] * resumes)
            real.start_codex(home, model.url, prompt=prompt, flags=flags, **proxy)
        elif client == "copilot":
            api = {"COPILOT_PROVIDER_BASE_URL": f"{model.url}/v1", "COPILOT_MODEL": "gpt-4.1"}
            quiet = {"COPILOT_OFFLINE": "true", "COPILOT_AUTO_UPDATE": "false"}
            real.ask(home, "copilot", "-p", prompt, *["--continue"] * resumes, **api, **quiet, **proxy)
        else:
            option = "--resume=latest" if client == "gemini" else "--continue"
            real.STARTERS[client](home, model.url, *[option] * resumes, prompt=prompt, **proxy)
    real.wait_for_saves(home)
    return model


def decide(home: Path, client: str) -> None:
    """Have a chat in which the user overrules the agent."""
    talk(home, client, QUESTION, answer=PROPOSAL)
    talk(home, client, DECISION, answer="Understood.", resumes=True)


def search_turns() -> list[dict[str, str]]:
    facts = [hit["fact"] for hit in run_cli(["search", "bank Mondays", "--json"]).body["hits"]]
    return [fact for fact in facts if fact["type"] == "cortex.turn"]


def check_chat_is_kept() -> None:
    shown = run_cli(["show", search_turns()[0]["id"], "--json"]).body["conversation"]["session"]["turns"]
    assert [(turn["prompt"], turn["answer"]) for turn in shown] == [(QUESTION, PROPOSAL), (DECISION, "Understood.")]


@needs_client("claude")
@needs_client("codex")
@pytest.mark.parametrize(("first", "second"), [("claude-code", "codex"), ("codex", "claude-code")])
def test_other_client_gets_a_pointer_and_opens_it(home: Path, first: str, second: str) -> None:
    install_keeping(home, first)
    install_keeping(home, second)
    decide(home, first)
    check_chat_is_kept()

    model = talk(home, second, TASK, ("cortex_show", lambda request: {"id": list_pointers(request)[0]}))

    assert len(list_pointers(model.first_request)) == 1
    assert QUESTION in model.first_request
    assert DECISION not in model.first_request
    (opened,) = model.results
    assert DECISION in opened
    assert EXPIRED_ORDERS in opened


@pytest.mark.parametrize(
    "client", [pytest.param(name, marks=[needs_client(name), pytest.mark.soak]) for name in ("copilot", "gemini")]
)
def test_hooks_keep_the_chat(home: Path, client: str) -> None:
    install_keeping(home, client)

    decide(home, client)

    check_chat_is_kept()


@pytest.mark.soak
@pytest.mark.parametrize("client", [*real.CLIENT_NAMES, pytest.param("copilot", marks=needs_client("copilot"))])
def test_chat_from_before_the_hooks_is_found_and_kept(home: Path, client: str) -> None:
    real.install(home, client)
    decide(home, client)
    config = settings.load()

    past = past_sessions.find_past_sessions(config, home / "shop")
    history = past_sessions.keep_past_sessions(config, home / "shop", past)

    assert {file.client for file in past.files} == {client}
    assert history.problems == []
    assert history.turns == 2
    check_chat_is_kept()
