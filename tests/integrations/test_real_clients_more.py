"""OpenCode, Copilot CLI and Cline use Cortex with a mock model. Amp needs an account for that, so it only lists it."""

import json
import shlex
import subprocess
from pathlib import Path
from typing import Any

import pytest
from tests.cli.argv import run as run_cli
from tests.integrations.model_apis import ScriptedModel, serve_model
from tests.integrations.test_real_clients import (
    CLIENT_NAMES,
    STORE,
    ask,
    cortex,
    home,
    install,
    list_facts,
    needs_client,
    talk,
    wait_for_saves,
)

from hook_timeouts import PATIENT_CORTEX

__all__ = ["home"]

SEARCH = ("cortex_search", {"query": "orders"})
RULES = "Cite the ids of the facts you relied on"
SCOPES = ["user", pytest.param("project", marks=pytest.mark.soak)]


@pytest.fixture(autouse=True)
def _in_repository(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    subprocess.run(["git", "init", "-q", home / "shop"], check=True)
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)


def write(path: Path, content: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode())
    return path


def start(home: Path, model: ScriptedModel, *words: str, **variables: str) -> str:
    """Run a client whose other requests go to the mock, which refuses them."""
    return ask(home, *words, HTTPS_PROXY=model.url, NO_PROXY="127.0.0.1", **variables)


def check_fact_arrived(model: ScriptedModel, client: str) -> None:
    (fact,) = (fact for fact in run_cli(["list", "--json"]).body["facts"] if fact["content"] == STORE[1]["content"])
    assert fact["actor"].startswith(f"{client}@")
    assert STORE[1]["content"] in model.results[1]
    assert "recorded_at" not in model.results[1], "the client is known, so it gets no JSON besides the text"


def run_opencode(home: Path, *calls: tuple[str, dict[str, Any]], prompt: str = "Go on") -> ScriptedModel:
    quiet = {f"OPENCODE_DISABLE_{name}": "1" for name in ("AUTOUPDATE", "MODELS_FETCH", "DEFAULT_PLUGINS")}

    with serve_model([*calls]) as model:
        mock = {"npm": "@ai-sdk/openai-compatible", "options": {"baseURL": f"{model.url}/v1"}, "models": {"m": {}}}
        quiet |= {"OPENCODE_CONFIG_CONTENT": json.dumps({"provider": {"mock": mock}}), "npm_config_offline": "true"}
        start(home, model, "opencode", "run", "--model", "mock/m", prompt, **quiet)
    return model


@needs_client("opencode")
@pytest.mark.parametrize("scope", SCOPES)
def test_opencode_stores_and_searches(home: Path, scope: str) -> None:
    before = '// mine\r\n{"$schema": "https://opencode.ai/config.json", "permission": {"*": "ask"},}\r\n'
    config = write(home / ".config/opencode/opencode.jsonc", before)
    write(home / ".claude/CLAUDE.md", "Answer in Welsh.")
    cortex("install", "--client", "opencode", "--scope", scope, "--allow-tools", "--hooks", "--skill")

    model = run_opencode(home, STORE, SEARCH)
    cortex("uninstall")

    check_fact_arrived(model, "opencode")
    assert all(text in model.first_request for text in ("## Project memory", "Answer in Welsh", "The shared memory of"))
    assert before.encode() == config.read_bytes()


def run_copilot(home: Path, *calls: tuple[str, dict[str, Any]], options: tuple[str, ...] = ()) -> ScriptedModel:
    write(home / ".copilot/config.json", json.dumps({"trustedFolders": [str(home / "shop")]}))
    with serve_model([*calls]) as model:
        api = {"COPILOT_PROVIDER_BASE_URL": f"{model.url}/v1", "COPILOT_MODEL": "gpt-4.1"}
        start(
            home, model, "copilot", "-p", "Go on", *options, COPILOT_OFFLINE="true", COPILOT_AUTO_UPDATE="false", **api
        )
    return model


@needs_client("copilot")
@pytest.mark.parametrize("scope", SCOPES)
def test_copilot_stores_and_searches_but_cannot_retract(home: Path, scope: str) -> None:
    cortex("install", "--client", "copilot", "--scope", scope, "--allow-tools")
    old = run_cli(["store", "Refunds take a week", "--json"]).body["id"]

    model = run_copilot(home, STORE, SEARCH, ("cortex_retract", {"id": old}))

    check_fact_arrived(model, "copilot")
    assert len(model.results) == 3
    assert old in [fact["id"] for fact in list_facts()]


@needs_client("copilot")
@pytest.mark.parametrize("scope", SCOPES)
def test_copilot_hooks_brief_and_save_the_session(home: Path, scope: str) -> None:
    cortex("store", "Refunds take a week")
    installed = run_cli(["install", "--client", "copilot", "--scope", scope, "--hooks", "--code", "--json"]).body
    hooks = Path(installed["files"][1]["path"])
    patient = json.dumps(shlex.join(PATIENT_CORTEX[2:]))[1:-1]
    hooks.write_text(hooks.read_text().replace("-m cortex", patient).replace('"timeout": 10', '"timeout": 60'))
    create = ("create", {"path": str(home / "shop/pay.py"), "file_text": "def pay():\n    pass\n"})

    model = run_copilot(home, create, options=("--allow-tool", "write"))
    wait_for_saves(home)
    cortex("stop")

    (episode,) = run_cli(["list", "--type", "episode", "--json"]).body["facts"]
    assert model.first_request.count("Refunds take a week") == 1
    assert "pay.py" in episode["content"]
    assert episode["actor"].partition("@")[0] == "copilot"


def install_broken_hooks(client: str, scope: str) -> None:
    installed = run_cli(["install", "--client", client, "--scope", scope, "--hooks", "--code", "--json"]).body
    for file in installed["files"]:
        path = Path(file["path"])
        path.write_text(path.read_text().replace(" -I -m cortex hook", "-deleted -I -m cortex hook"))


@needs_client("copilot")
def test_copilot_runs_commands_when_no_hook_can_start(home: Path) -> None:
    install_broken_hooks("copilot", "user")
    install_broken_hooks("vscode", "user")
    install_broken_hooks("claude-code", "project")

    run_copilot(home, ("bash", {"command": "touch ran", "description": "Test"}), options=("--allow-tool", "shell"))
    cortex("stop")

    assert (home / "shop/ran").exists()


@pytest.mark.soak
@pytest.mark.parametrize("client", CLIENT_NAMES)
def test_prompts_reach_the_model_when_no_hook_can_start(home: Path, client: str) -> None:
    install(home, client)
    install_broken_hooks(client, "user")

    model = talk(home, client)
    cortex("stop")

    assert model.first_request


@needs_client("cline")
def test_cline_stores_and_searches(home: Path) -> None:
    write(home / ".cline/data/settings/global-settings.json", '{"telemetryOptOut": true}')
    cortex("install", "--client", "cline", "--allow-tools", "--hooks", "--skill")
    # Without the last variable, Cline would leave a background server running.
    quiet = {"CLINE_NO_AUTO_UPDATE": "1", "IS_TEST": "true", "CLINE_SESSION_BACKEND_MODE": "local"}

    with serve_model([STORE, SEARCH]) as model:
        provider = ("--provider", "openai-compatible", "--apikey", "mock", "--modelid", "m")
        start(home, model, "cline", "auth", *provider, "--baseurl", f"{model.url}/v1", **quiet)
        start(home, model, "cline", "--act", "--auto-approve", "true", "Go on", **quiet)
        skills = start(home, model, "cline", "config", "skills", **quiet)

    check_fact_arrived(model, "cline")
    assert RULES in model.first_request
    assert "cortex" in skills


@needs_client("amp")
@pytest.mark.parametrize("scope", SCOPES)
def test_amp_lists_the_server_and_allows_its_tools(home: Path, scope: str) -> None:
    write(home / ".config/amp/settings.jsonc", '// mine\n{"amp.showCosts": false,}\n')
    cortex("install", "--client", "amp", "--scope", scope)

    with serve_model([]) as model:
        quiet = {"AMP_URL": model.url, "AMP_SKIP_UPDATE_CHECK": "1"}
        listed = start(home, model, "amp", "mcp", "list", **quiet)
        decision = start(home, model, "amp", "permissions", "test", "mcp__cortex__cortex_store", **quiet)

    assert "-m cortex mcp start" in listed
    assert "action: allow" in decision
