"""The plugins, installed into the real clients from a local clone, and the entry for the MCP registry."""

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cli.argv import run
from tests.integrations import test_real_clients as real
from tests.integrations.model_apis import ScriptedModel, serve_model
from tests.integrations.test_real_clients import STORE, ask, cortex, list_facts, needs_client

import forked
from cortex.mcp import learn_text
from cortex.mcp.initialize import INSTRUCTIONS
from hook_timeouts import PATIENT_CORTEX

ROOT = Path(__file__).parents[2]
FACT = "Refunds take a week"
CLIENTS = [
    pytest.param("claude-code", marks=needs_client("claude")),
    pytest.param("codex", marks=needs_client("codex")),
]

home = real.home


def install_plugin(home: Path, client: str) -> None:
    for name in (".claude-plugin", ".agents", "plugins"):
        shutil.copytree(ROOT / name, home / "clone" / name)
    subprocess.run(["git", "init", "-q", home / "clone"], check=True)
    (home / "bin").mkdir()
    (home / "bin/cortex-memory").write_text(f'#!/bin/sh\nexec {shlex.join(PATIENT_CORTEX)} "$@"\n')
    (home / "bin/cortex-memory").chmod(0o755)
    program, verb = ("claude", "install") if client == "claude-code" else ("codex", "add")
    with serve_model([]) as proxy:
        ask(home, program, "plugin", "marketplace", "add", str(home / "clone"), HTTPS_PROXY=proxy.url)
        ask(home, program, "plugin", verb, "cortex@cortex", HTTPS_PROXY=proxy.url)


def talk(home: Path, client: str, prompt: str = "Go on") -> ScriptedModel:
    with serve_model([STORE]) as model:
        variables = {
            "PATH": f"{home / 'bin'}{os.pathsep}{real.PATH}",
            "HTTPS_PROXY": model.url,
            "NO_PROXY": "127.0.0.1",
        }
        if client == "claude-code":
            real.start_claude(
                home, model.url, "--allowedTools", "mcp__plugin_cortex_cortex,mcp__cortex", prompt=prompt, **variables
            )
            return model
        config = (
            f'model_providers.mock={{name="mock",base_url="{model.url}/v1",wire_api="responses"}}',
            'model_provider="mock"',
            'model="gpt-5.5"',
            "analytics.enabled=false",
            "mcp_optional_startup_grace_ms=60000",
        )
        # A user trusts the hooks under `/hooks`, which needs a terminal.
        options = ("--skip-git-repo-check", "--dangerously-bypass-hook-trust", *(f"--config={each}" for each in config))
        ask(home, "codex", "exec", *options, prompt, **variables)
    return model


@needs_client("claude")
@pytest.mark.parametrize("path", [".", "plugins/claude-code"])
def test_claude_code_validates_the_plugin(home: Path, path: str) -> None:
    assert "Validation passed" in ask(home, "claude", "plugin", "validate", "--strict", str(ROOT / path))


@pytest.mark.parametrize("client", CLIENTS)
def test_the_plugin_briefs_and_stores(home: Path, client: str) -> None:
    cortex("store", FACT)
    install_plugin(home, client)

    model = talk(home, client)

    assert [(each["name"], each["installed"]) for each in run(["--json", "status"]).body["clients"]] == [(client, True)]
    assert model.first_request.count(FACT) == 1
    assert len(model.tools) == 7
    assert learn_text.DESCRIPTION not in model.first_request
    stored = {fact["content"]: fact for fact in list_facts()}
    assert stored["Orders ship on Friday"]["actor"].startswith(f"{client}@")
    assert stored["Orders ship on Friday"]["project"] == stored[FACT]["project"]


@pytest.mark.parametrize("client", [CLIENTS[0], pytest.param("codex", marks=[needs_client("codex"), pytest.mark.soak])])
def test_the_user_can_invoke_the_plugins_skill(home: Path, client: str) -> None:
    install_plugin(home, client)

    model = talk(home, client, "$cortex:learn" if client == "codex" else "/cortex:learn")

    assert f"cortex-memory learn --print --client {client}" in model.first_request


@pytest.mark.parametrize(
    "client", [pytest.param("claude-code", marks=[needs_client("claude"), pytest.mark.soak]), CLIENTS[1]]
)
def test_the_plugin_adds_nothing_to_an_installation(home: Path, client: str) -> None:
    cortex("store", FACT)
    install_plugin(home, client)
    # The installed hooks use an empty database, so only the plugin's hooks could brief the fact.
    cortex("install", "--client", client, "--hooks", "--yes", "--db", str(home / "other.db"))

    model = talk(home, client)

    assert model.first_request.count(FACT) == 0
    assert len(model.tools) == 7
    in_agents_md = client == "codex"
    assert model.first_request.count(INSTRUCTIONS.partition("\n")[0]) == 1 + in_agents_md
    assert [fact["content"] for fact in list_facts()] == [FACT]
    assert " cortex@cortex`" in run(["uninstall"]).stderr


@pytest.mark.parametrize("client", ["claude-code", "codex"])
@pytest.mark.parametrize("options", [["--hooks"], ["--hooks", "--no-keep", "--scope", "project"]])
def test_plugin_hooks_run_only_without_installed_hooks(home: Path, client: str, options: list[str]) -> None:
    def brief(session: str) -> bool:
        event = json.dumps({"session_id": session, "cwd": str(home / "shop"), "source": "startup"})
        command = [*PATIENT_CORTEX, "hook", client, "SessionStart", "--plugin"]
        return FACT in forked.run(command, input=event, capture_output=True, text=True, check=True).stdout

    cortex("store", FACT)
    cortex("install", "--client", client, "--yes", *options)
    while_installed = brief("first")
    cortex("uninstall", "--client", client)

    assert while_installed is False
    assert brief("second") is True


def test_the_generated_files_are_current() -> None:
    checked = subprocess.run([sys.executable, ROOT / "scripts/generate/generate_plugins.py", "--check"], check=False)

    assert checked.returncode == 0


def test_the_registry_entry_starts_the_server(home: Path) -> None:
    entry = json.loads((ROOT / "server.json").read_text(encoding="utf-8"))
    (package,) = entry["packages"]
    program = shutil.which(package["identifier"], path=str(Path(sys.executable).parent))
    hello = {"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    request = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": hello}) + "\n"

    command = [program, *(argument["value"] for argument in package["packageArguments"])]
    reply = subprocess.run(command, input=request, capture_output=True, text=True, timeout=60, check=True).stdout

    assert json.loads(reply)["result"]["serverInfo"]["version"] == entry["version"]
    assert len(entry["description"]) <= 100
    # The registry looks for this mark in the package's README.
    assert f"mcp-name: {entry['name']} " in (ROOT / "README.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(("disabled", "tools"), [([], 0), (["cortex"], 7)])
def test_the_plugin_serves_tools_if_the_projects_server_was_declined(
    home: Path, disabled: list[str], tools: int
) -> None:
    cortex("install", "--client", "claude-code", "--yes", "--scope", "project")
    (home / "shop/.claude").mkdir(exist_ok=True)
    (home / "shop/.claude/settings.local.json").write_text(json.dumps({"disabledMcpjsonServers": disabled}))
    hello = {"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    messages = [
        {"id": 1, "method": "initialize", "params": hello},
        {"method": "notifications/initialized"},
        {"id": 2, "method": "tools/list"},
    ]
    command = [*PATIENT_CORTEX, "mcp", "start", "--plugin", "claude-code"]

    with forked.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        server.stdin.writelines(json.dumps({"jsonrpc": "2.0", **message}) + "\n" for message in messages)
        server.stdin.flush()
        _, listed = (json.loads(server.stdout.readline()) for _ in range(2))

    assert len(listed["result"]["tools"]) == tools
