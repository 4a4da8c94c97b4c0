"""The real Claude Code and Codex as models, each with its own home folder and a mock API."""

import asyncio
import base64
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.cli.argv import drive
from tests.integrations import test_real_clients as real
from tests.integrations.test_plugins import CLIENTS, install_plugin
from tests.sessions.learning.mock_model import (
    CutOff,
    MockModel,
    RawResponse,
    Reply,
    build_anthropic_events,
    serve_replies,
)
from tests.sessions.learning.scripted_model import is_tidy_request, propose, write_reply
from tests.sessions.learning.transcript_files import write_transcript

from cortex import settings
from cortex.base import token_count
from cortex.base.providers.retries import ProviderError
from cortex.errors import CortexError
from cortex.integrations import launcher
from cortex.sessions.learned.daily import ModelRoute
from cortex.sessions.learning.models.choosing import choose_model

ECHO = {"type": "error", "error": {"message": "zebra"}}
RULE = "Tests do not start a server."
QUOTE = "why are you starting a server on $PORT for this @unit test?"

home = real.home


def write_file(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def sign_in(home: Path) -> None:
    """Store invented subscription tokens where each client keeps them."""
    token = {"accessToken": "subscription", "expiresAt": 4 * 10**12, "scopes": ["user:inference"]}
    write_file(home / ".claude/.credentials.json", json.dumps({"claudeAiOauth": token}))
    claims = {"https://api.openai.com/auth": {"chatgpt_plan_type": "plus", "chatgpt_account_id": "ann"}}
    payload = base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip("=")
    tokens = {"id_token": f"e30.{payload}.x", "access_token": "subscription", "refresh_token": "x", "account_id": "ann"}
    write_file(home / ".codex/auth.json", json.dumps({"tokens": tokens, "last_refresh": datetime.now(UTC).isoformat()}))


@pytest.fixture
def api(home: Path) -> Iterator[MockModel]:
    """The mock, which the clients find through their own configuration. They inherit nothing from the test run."""
    with serve_replies() as model:
        claude = {"env": {"ANTHROPIC_BASE_URL": model.origin}, "advisorModel": "opus"}
        write_file(home / ".claude/settings.json", json.dumps(claude))
        write_file(
            home / ".codex/config.toml",
            f'model_provider = "mock"\nchatgpt_base_url = "{model.origin}"\n'
            f'[model_providers.mock]\nname = "mock"\nbase_url = "{model.url}"\n'
            "requires_openai_auth = true\nstream_max_retries = 0\n",
        )
        sign_in(home)
        environ = {
            "HOME": str(home),
            "PATH": f"{home / 'bin'}{os.pathsep}{real.PATH}",
            "CODEX_REFRESH_TOKEN_URL_OVERRIDE": f"{model.origin}/oauth/token",
            "HTTP_PROXY": model.origin,
            "HTTPS_PROXY": model.origin,
            "NO_PROXY": "127.0.0.1",
            "CORTEX_EMBEDDER_KIND": "none",
            "CORTEX_RESIDENT": "off",
        }
        with patch.dict(os.environ, environ, clear=True):
            yield model


def ask(client: str, prompt: str = "zebra") -> str:
    return asyncio.run(choose_model(settings.load(), client).ask(prompt))


def wrap_codex(home: Path, option: str) -> None:
    """Put a `codex` on PATH that adds an option to `codex exec`."""
    program = shutil.which("codex", path=real.PATH)
    write_file(home / "bin/codex", f'#!/bin/sh\n[ "$1" = exec ] && set -- "$@" {option}\nexec "{program}" "$@"\n')
    (home / "bin/codex").chmod(0o755)


def list_texts(value: object) -> list[str]:
    if isinstance(value, list):
        return [text for each in value for text in list_texts(each)]
    if isinstance(value, dict):
        return list_texts(
            [value.get(key) for key in ("system", "instructions", "messages", "input", "content", "text")]
        )
    return [value] if isinstance(value, str) else []


def propose_rule(prompt: str) -> str:
    facts = [] if is_tidy_request(prompt) else [propose(RULE, QUOTE, turn="U1")]
    return write_reply(prompt, facts=facts)


@pytest.mark.parametrize("client", CLIENTS)
def test_learn_offers_no_tool_fires_no_hook_and_saves_no_session(
    home: Path, api: MockModel, client: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The installed commands must read PYTHONPATH, which has the spy below.
    monkeypatch.setattr(launcher, "find_command", lambda _home: (sys.executable, "-P", "-m", "cortex"))
    install_plugin(home, client)
    real.cortex("install", "--client", client, "--hooks", "--allow-tools", "--yes")
    # A user trusts Codex's hooks under `/hooks`, which needs a terminal.
    wrap_codex(home, "--dangerously-bypass-hook-trust")
    # Each of our hooks and MCP servers is a Python process, which records its start here and exits.
    started = home / "started"
    write_file(
        home / "spy/sitecustomize.py",
        "import os, sys\n"
        "if 'cortex.sessions.learning.models.supervisor' not in sys.orig_argv:\n"
        f"    print(*sys.orig_argv, file=open({str(started)!r}, 'a'), flush=True)\n"
        "    os._exit(0)\n",
    )
    os.environ["PYTHONPATH"] = str(home / "spy")
    config = home / ".codex/config.toml"
    table = "[mcp_servers.cortex]\n"
    config.write_text(config.read_text().replace(table, f'{table}env_vars = ["PYTHONPATH"]\n'))
    write_transcript(home, home / "shop", [QUOTE], client=client)
    transcripts = set(home.rglob("*.jsonl"))
    api.reply = propose_rule

    real.cortex("learn", "--yes")

    assert [fact["content"] for fact in real.list_facts()] == [RULE]
    assert not any(request.get("tools") or "additional_tools" in str(request) for request in api.requests)
    assert not started.exists()
    assert transcripts == set(home.rglob("*.jsonl"))
    opening = api.prompts[0][:40].encode()
    assert [path for path in home.rglob("*") if path.is_file() and opening in path.read_bytes()] == []

    # An ordinary session in the same home does all three, so the checks above can fail.
    api.reply = "Done."
    command = {"claude-code": ["claude", "-p"], "codex": ["codex", "exec", "--skip-git-repo-check"]}[client]
    subprocess.run(command, input=b"Go on", capture_output=True, timeout=120, check=True)
    assert any(request.get("tools") or "additional_tools" in str(request) for request in api.requests)
    assert " hook " in started.read_text()
    assert " mcp" in started.read_text()
    assert transcripts < set(home.rglob("*.jsonl"))


@pytest.mark.parametrize("client", CLIENTS)
def test_client_expands_nothing_and_adds_little(home: Path, api: MockModel, client: str) -> None:
    write_file(home / "note.txt", "walrus")
    write_file(home / ".claude/CLAUDE.md", "walrus")
    for folder in (".claude", ".codex"):
        write_file(home / folder / "skills/ship/SKILL.md", "---\nname: ship\ndescription: walrus\n---\nwalrus")
    words = f"@{home}/note.txt with $ship, for ann@example.org, 日本語"
    # A model may copy an escape, or escape its backslash again.
    api.reply = lambda prompt: f'["{prompt}", {json.dumps(prompt.partition(" ")[2])}]'

    reply = ask(client, f"/ship {words}")

    (request,) = api.requests
    added = sum(map(token_count.count, list_texts(request))) - token_count.count(api.prompts[0])
    print(f"{client} adds {added} tokens")
    assert json.loads(reply) == [f"/ship {words}", words]
    assert "walrus" not in str(request)
    assert api.headers[0]["authorization"] == "Bearer subscription"
    assert added < 600


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize(
    ("reply", "message"),
    [(RawResponse(401, ECHO), "not signed in"), (CutOff('{"zebra'), "cut off")],
)
def test_failure_is_clear_and_quotes_nothing(api: MockModel, client: str, reply: Reply, message: str) -> None:
    api.reply = reply

    with pytest.raises(CortexError, match=message) as failure:
        ask(client)

    assert "zebra" not in str(failure.value)


def build_failures(client: str) -> dict[str, RawResponse]:
    if client == "codex":
        codes = {
            "no_credit": "insufficient_quota",
            "too_large": "context_length_exceeded",
            "content_refused": "cyber_policy",
        }
        return {
            cause: RawResponse(200, [{"type": "response.failed", "response": {"error": {"code": code}}}])
            for cause, code in codes.items()
        }
    refusal = build_anthropic_events("", is_cut_off=False)
    refusal[-2]["delta"]["stop_reason"] = "refusal"
    return {
        "no_credit": RawResponse(400, {"error": {"message": "Your credit balance is too low"}}),
        "too_large": RawResponse(400, {"error": {"message": "prompt is too long: 9 tokens > 8 maximum"}}),
        "content_refused": RawResponse(200, refusal),
    }


@pytest.mark.parametrize("client", CLIENTS)
def test_failure_has_its_cause(api: MockModel, client: str) -> None:
    for cause, response in build_failures(client).items():
        api.reply = response
        with pytest.raises(ProviderError) as failure:
            ask(client)
        assert failure.value.cause == cause


@pytest.mark.parametrize("client", CLIENTS)
def test_outage_and_rate_limit_are_retried(api: MockModel, client: str) -> None:
    replies: list[Reply] = [RawResponse(529, ECHO), RawResponse(429, ECHO), "{}"]
    api.reply = lambda _: replies.pop(0)

    assert ask(client) == "{}"


@pytest.mark.parametrize("client", CLIENTS)
def test_signed_out_client_says_how_to_sign_in(home: Path, api: MockModel, client: str) -> None:
    (home / ".claude/.credentials.json").unlink()
    (home / ".codex/auth.json").unlink()
    api.reply = RawResponse(401, ECHO)

    with pytest.raises(CortexError, match="login`"):
        ask(client)


@real.needs_client("claude")
def test_end_of_a_continued_reply_is_not_taken_for_the_reply(api: MockModel) -> None:
    api.reply = lambda _: CutOff('{"facts": [') if len(api.requests) == 1 else "{}"

    with pytest.raises(CortexError, match="cut off"):
        ask("claude-code")


@real.needs_client("codex")
def test_codex_that_keeps_a_tool_gets_no_text(home: Path, api: MockModel) -> None:
    wrap_codex(home, "--config=tools.update_plan.enabled=true")

    with pytest.raises(CortexError, match="cannot turn off the tools"):
        ask("codex")

    assert api.requests == []


@pytest.mark.parametrize("client", CLIENTS)
def test_client_uses_the_host_account_and_model_that_are_shown(api: MockModel, client: str) -> None:
    os.environ["CORTEX_LEARN_MODEL"] = "small"

    ask(client)

    assert choose_model(settings.load(), client).route == ModelRoute(api.origin.partition("//")[2], "sign-in", "small")
    assert api.requests[0]["model"] == "small"
    assert api.headers[0]["authorization"] == "Bearer subscription"


@real.needs_client("claude")
@pytest.mark.parametrize(("answer", "place"), [("rejected", "shell"), ("rejected", "settings"), ("approved", "shell")])
def test_declined_api_key_is_not_used(home: Path, api: MockModel, answer: str, place: str) -> None:
    key = "invented-key-" + "0123456789" * 3
    write_file(home / ".claude.json", json.dumps({"customApiKeyResponses": {answer: [key[-20:]]}}))
    if place == "shell":
        os.environ["ANTHROPIC_API_KEY"] = key
    else:
        variables = {"ANTHROPIC_BASE_URL": api.origin, "ANTHROPIC_API_KEY": key}
        write_file(home / ".claude/settings.json", json.dumps({"env": variables}))

    ask("claude-code")

    assert (key in str(api.headers)) == (answer == "approved")
    assert (choose_model(settings.load(), "claude-code").route.account == "API key") == (answer == "approved")


@pytest.mark.parametrize("client", CLIENTS)
def test_real_session_of_another_provider_is_sent_nowhere(home: Path, api: MockModel, client: str) -> None:
    with serve_replies("Done.") as company:
        local = {"env": {"ANTHROPIC_BASE_URL": company.origin}}
        write_file(home / "shop/.claude/settings.local.json", json.dumps(local))
        onprem = [f"-cmodel_providers.onprem={{name='onprem',base_url='{company.url}'}}", "-cmodel_provider=onprem"]
        command = {"claude-code": ["claude", "-p"], "codex": ["codex", "exec", "--skip-git-repo-check", *onprem]}
        subprocess.run(command[client], input=RULE.encode(), capture_output=True, timeout=120, check=True)
        assert RULE in str(company.requests)
        company.requests.clear()

        code, _, err = drive(["learn", "--yes"])

    assert code == 1
    assert b"another provider" in err
    assert api.requests + company.requests == []
