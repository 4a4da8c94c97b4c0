"""The real programs read what was written for them. `make clients` installs them; without one its test is skipped."""

import json
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from tests.cli.argv import drive
from tests.cli.argv import run as run_cli
from tests.cli.conftest import CLIENT_FOLDER_VARIABLES
from tests.hooks.teams import TEAM_FACT, Team
from tests.integrations.model_apis import ScriptedModel, serve_model

import forked
from cortex.base import token_count
from cortex.dispatch.catalog import BY_REQUEST
from cortex.integrations import launcher
from cortex.mcp.initialize import INSTRUCTIONS
from cortex.mcp.tool_texts import TOOL_TEXTS
from cortex.requests import StoreFact
from hook_timeouts import PATIENT_CORTEX
from repositories import CodeHome, Repository
from suites import needs

CLIENTS = Path(sys.prefix) / "clients" / "node_modules" / ".bin"
PATH = f"{CLIENTS}{os.pathsep}{os.environ['PATH']}"


def needs_client(program: str) -> pytest.MarkDecorator:
    return needs("real clients", shutil.which(program, path=PATH), "make clients")


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home with a project in it, where we are. Codex takes no home below the system's temporary folder."""
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in CLIENT_FOLDER_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    return tmp_path


def build_environ(home: Path, **variables: str) -> dict[str, str]:
    quiet = {
        "DISABLE_AUTOUPDATER": "1",
        "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
        "GEMINI_CLI_TRUST_WORKSPACE": "true",
    }
    return {
        "PATH": PATH,
        "HOME": str(home),
        "CORTEX_EMBEDDER_KIND": "none",
        "TERM": "dumb",
        "CORTEX_RESIDENT": "off",
        **quiet,
        **variables,
    }


def ask(home: Path, *words: str, **variables: str) -> str:
    """What a program says in the project, as if started by a person with an empty home."""
    environ = build_environ(home, **variables)
    done = subprocess.run(words, env=environ, stdin=subprocess.DEVNULL, capture_output=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return (done.stdout or done.stderr).decode()


def wait_for_saves(home: Path) -> None:
    """Save the data that hooks have queued, after any process that is saving it in the background."""
    environ = build_environ(home, **forked.START_ENVIRON)
    forked.run([*PATIENT_CORTEX, "hook", "--waiting"], env=environ, stdin=subprocess.DEVNULL, timeout=120, check=True)


def cortex(*words: str) -> None:
    code, _, complaint = drive([*words])
    assert code == 0, complaint.decode()


@needs_client("claude")
def test_claude_code_connects(home: Path) -> None:
    # Servers of a person start in folders alone that were trusted once.
    trusted = {"projects": {str(home / "shop"): {"hasTrustDialogAccepted": True}}}
    (home / ".claude.json").write_text(json.dumps(trusted))
    cortex("install", "--client", "claude-code")

    listed = ask(home, "claude", "mcp", "list")
    cortex("uninstall", "--client", "claude-code")

    assert "cortex: " in listed
    assert "Connected" in listed
    assert "cortex" not in (home / ".claude.json").read_text()


@needs_client("gemini")
def test_gemini_cli_connects(home: Path) -> None:
    before = b'{\n  "ui": {} // mine\n}'
    settings = home / ".gemini" / "settings.json"
    settings.parent.mkdir()
    settings.write_bytes(before)
    cortex("install", "--client", "gemini", "--hooks")

    listed = ask(home, "gemini", "mcp", "list")
    cortex("uninstall", "--client", "gemini")

    assert "Connected" in listed
    assert settings.read_bytes() == before


@needs_client("codex")
def test_codex_reads_its_server(home: Path) -> None:
    before = b'# mine\nmodel = "x"\n'
    config = home / ".codex" / "config.toml"
    config.parent.mkdir()
    config.write_bytes(before)
    cortex("install", "--client", "codex", "--hooks")

    listed = json.loads(ask(home, "codex", "mcp", "list", "--json"))
    cortex("uninstall", "--client", "codex")

    assert [(server["name"], server["enabled"]) for server in listed] == [("cortex", True)]
    assert config.read_bytes() == before


def start_claude(home: Path, url: str, *options: str, prompt: str = "Go on", **variables: str) -> None:
    # Claude Code defers tools by default, but not for an API at another address.
    api = {"ANTHROPIC_BASE_URL": url, "ANTHROPIC_API_KEY": "mock", "ENABLE_TOOL_SEARCH": "true"}
    # A busy machine must not reach its limit for the server's start.
    ask(home, "claude", "-p", prompt, *options, **api, MCP_CONNECT_TIMEOUT_MS="60000", **variables)


def list_codex_settings(url: str) -> tuple[str, ...]:
    return (
        f'model_providers.mock={{name="mock",base_url="{url}/v1",wire_api="responses"}}',
        'model_provider="mock"',
        "analytics.enabled=false",
        "features.plugins=false",
    )


def start_codex(
    home: Path, url: str, *options: str, prompt: str = "Go on", flags: tuple[str, ...] = (), **variables: str
) -> None:
    """Without a `model` among the options, Codex takes its default model."""
    config = (*list_codex_settings(url), *options)
    ask(
        home,
        "codex",
        "exec",
        "--skip-git-repo-check",
        *(f"--config={each}" for each in config),
        *flags,
        prompt,
        **variables,
    )


def start_gemini(home: Path, url: str, *options: str, prompt: str = "Go on", **variables: str) -> None:
    words = ("gemini", "--model", "gemini-2.5-flash", *options, "-p", prompt)
    ask(home, *words, GOOGLE_GEMINI_BASE_URL=url, GEMINI_API_KEY="mock", **variables)


def install(home: Path, client: str, *options: str) -> None:
    """Install for a client that is ready to use the mock."""
    settings = home / ".gemini" / "settings.json"
    if client == "gemini" and not settings.exists():
        auth = {"auth": {"selectedType": "gemini-api-key"}}
        settings.parent.mkdir()
        settings.write_text(json.dumps({"security": auth, "privacy": {"usageStatisticsEnabled": False}}))
    cortex("install", "--client", client, *options)


def use_patient_hooks(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # A busy machine must not reach the hook's time limit.
    program = home / "cortex"
    program.write_text(f'#!/bin/sh\nexec {shlex.join(PATIENT_CORTEX)} "$@"\n')
    program.chmod(0o755)
    monkeypatch.setattr(launcher, "find_command", lambda _home: (str(program),))


def run_claude(home: Path, url: str, *options: str, **variables: str) -> None:
    install(home, "claude-code", "--allow-tools", *options)
    start_claude(home, url, "--allowedTools", "Bash(git reset:*)", **variables)


def run_codex(home: Path, url: str, **variables: str) -> None:
    install(home, "codex", "--allow-tools")
    # A model that gets its tools as JSON schemas, which is the larger form.
    start_codex(home, url, 'model="gpt-5.5"', **variables)


def run_gemini(home: Path, url: str, *options: str, **variables: str) -> None:
    install(home, "gemini", *options)
    start_gemini(home, url, "--approval-mode", "yolo", **variables)


STARTERS = {"claude-code": start_claude, "codex": start_codex, "gemini": start_gemini}
CLIENT_NAMES = [
    pytest.param("claude-code", marks=needs_client("claude")),
    pytest.param("codex", marks=needs_client("codex")),
    pytest.param("gemini", marks=[needs_client("gemini"), pytest.mark.soak]),
]
STORE = ("cortex_store", {"content": "Orders ship on Friday"})


def talk(home: Path, client: str, *calls: tuple[str, dict[str, Any]]) -> ScriptedModel:
    """One session without any option that skips or answers the client's prompts."""
    # By default Codex asks only for destructive tools, so that it would store with or without consent.
    stricter = ['mcp_servers.cortex.default_tools_approval_mode="writes"'] if client == "codex" else []
    with serve_model([*calls]) as model:
        STARTERS[client](home, model.url, *stricter, HTTPS_PROXY=model.url, NO_PROXY="127.0.0.1")
    return model


def list_facts() -> list[dict[str, Any]]:
    return list(run_cli(["list", "--all-projects", "--json"]).body["facts"])


@pytest.mark.parametrize("client", CLIENT_NAMES)
def test_tools_are_listed_but_store_is_refused_without_consent(home: Path, client: str) -> None:
    install(home, client, "--yes")

    model = talk(home, client, STORE)

    if client != "gemini":  # without a terminal it leaves out every tool that it would have to ask for
        assert json.dumps(TOOL_TEXTS[StoreFact].description)[1:-1] in model.first_request
        assert "cortex_store" in (model.declarations or str(model.tools))
        assert len(model.results) == 1
    assert INSTRUCTIONS.partition("\n")[0] in model.first_request
    assert len(model.declarations) <= 6_000
    assert list_facts() == []


@pytest.mark.parametrize("client", CLIENT_NAMES)
def test_consent_allows_store_but_retract_still_prompts(home: Path, client: str) -> None:
    install(home, client, "--allow-tools")
    old = run_cli(["store", "Refunds take a week", "--json"]).body["id"]
    retract = [] if client == "gemini" else [("cortex_retract", {"id": old})]

    model = talk(home, client, STORE, *retract)

    assert "cortex_store" in model.first_request
    assert len(model.results) == 1 + len(retract)
    assert client != "gemini" or not any(tool["name"].endswith("retract") for tool in model.tools)
    assert {fact["content"] for fact in list_facts()} == {"Orders ship on Friday", "Refunds take a week"}


def read_server_libraries(home: Path) -> list[str]:
    """Return the memory map of each MCP server that runs in this home."""
    maps = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has ended
            words = (process / "cmdline").read_bytes()
            if b"\0mcp\0start" in words and (process / "cwd").resolve().is_relative_to(home):
                maps.append((process / "maps").read_text(encoding="utf-8"))
    return maps


@pytest.mark.skipif(sys.platform != "linux", reason="libraries are read from /proc")
@pytest.mark.parametrize("client", CLIENT_NAMES)
def test_calls_do_not_load_the_sdk(home: Path, client: str) -> None:
    install(home, client, "--allow-tools")
    maps = []

    def inspect_server(_request: str) -> dict[str, Any]:
        maps.extend(read_server_libraries(home))
        return {"query": "orders"}

    model = talk(home, client, STORE, ("cortex_search", inspect_server))

    assert "Orders ship on Friday" in model.results[1]
    assert any("apsw" in text for text in maps)
    assert not any("pydantic_core" in text for text in maps)


@pytest.mark.soak
@pytest.mark.parametrize("client", CLIENT_NAMES)
def test_consent_for_one_project_holds_there(home: Path, client: str) -> None:
    (home / ".claude.json").write_text(json.dumps({"projects": {str(home / "shop"): {"hasTrustDialogAccepted": True}}}))
    (home / ".codex").mkdir()
    (home / ".codex/config.toml").write_text(f"[projects.'{home / 'shop'}']\ntrust_level = 'trusted'\n")
    install(home, client, "--allow-tools", "--scope", "project")

    model = talk(home, client, STORE)

    assert "cortex_store" in model.first_request
    assert [fact["content"] for fact in list_facts()] == ["Orders ship on Friday"]


@needs_client("claude")
def test_claude_code_loads_only_the_default_tools_of_the_set_all(home: Path) -> None:
    (home / ".cortex").mkdir()
    (home / ".cortex/config.toml").write_text('[mcp]\ntools = ["all"]\n')
    install(home, "claude-code")

    model = talk(home, "claude-code")

    # It does not wait for such a server, so the mock may have searched, which loads ten more.
    loaded = {tool["name"].removeprefix("mcp__cortex__") for tool in model.tools}
    described = {BY_REQUEST[request].tool_name for request in TOOL_TEXTS}
    assert described <= loaded
    assert len(loaded - described) in (0, 10)


@needs_client("codex")
def test_codex_stores_by_its_own_default_as_the_plan_says(home: Path) -> None:
    plan = run_cli(["install", "--client", "codex", "--json"]).body["plan"]

    with serve_model([STORE]) as model:
        start_codex(home, model.url, HTTPS_PROXY=model.url, NO_PROXY="127.0.0.1")

    assert "By default, Codex runs all seven memory tools without asking" in str(plan)
    assert [fact["content"] for fact in list_facts()] == ["Orders ship on Friday"]


@needs_client("codex")
def test_codex_starts_when_cortex_is_gone(home: Path) -> None:
    install(home, "codex")
    config = home / ".codex/config.toml"
    config.write_text(config.read_text().replace(json.dumps(sys.executable), '"/gone/python"'))

    assert "Go on" in talk(home, "codex").first_request


@pytest.mark.parametrize(
    "run",
    [
        pytest.param(run_claude, marks=needs_client("claude")),
        pytest.param(run_codex, marks=[needs_client("codex"), pytest.mark.soak]),
        pytest.param(run_gemini, marks=[needs_client("gemini"), pytest.mark.soak]),
    ],
)
def test_model_request_is_within_the_token_budgets(home: Path, run: Callable[..., None]) -> None:
    sentence = (
        "Invoices of branch {} are sent from queue {} on day {}, because its bank takes no files before that day."
    )
    facts = [{"content": sentence.format(number, number * 7, number % 28 + 1)} for number in range(100)]
    cortex("store-batch", json.dumps(facts))
    calls = [
        ("cortex_search", {"query": "when are invoices sent", "context": 0}),
        ("cortex_recall", {"query": "invoices", "max_tokens": 1_500}),
        ("cortex_recall", {"query": "invoices", "max_tokens": 200}),
    ]

    with serve_model(calls) as model:
        run(home, model.url, HTTPS_PROXY=model.url, NO_PROXY="127.0.0.1")

    hits, briefing, short = model.results
    tools = json.dumps(model.tools, separators=(",", ":"))
    print(f"characters: tools {len(tools)}, ten hits {len(hits)}; tokens:", *map(token_count.count, (briefing, short)))
    assert len(model.tools) == 7
    assert hits.count("Invoices of branch") == 10
    assert len(tools) <= 6_000
    assert len(hits) <= 2_200
    assert 1_200 < token_count.count(briefing) <= 1_500
    assert "Invoices of branch" in short
    assert token_count.count(short) <= 200


@pytest.mark.parametrize(
    ("client", "run", "tool"),
    [
        pytest.param("claude-code", run_claude, "Bash", marks=needs_client("claude")),
        pytest.param("gemini", run_gemini, "run_shell_command", marks=[needs_client("gemini"), pytest.mark.soak]),
    ],
)
def test_work_that_a_shell_command_destroys_is_restored(
    home: Path, monkeypatch: pytest.MonkeyPatch, client: str, run: Callable[..., None], tool: str
) -> None:
    monkeypatch.setenv("CORTEX_CODE_WORKER", "off")
    use_patient_hooks(home, monkeypatch)
    variables = {"CORTEX_CODE_WORKER": "off", "NO_PROXY": "127.0.0.1"}
    with CodeHome(home / "git") as git_home:
        shop = Repository(home / "shop", git_home).write({"pay.py": "old"}).commit().write({"pay.py": "edited"})

    with serve_model([(tool, {"command": "git reset --hard"})]) as model:
        run(home, model.url, "--code", HTTPS_PROXY=model.url, **variables)
    destroyed = (shop.root / "pay.py").read_text()
    cortex("vfs", "restore", ".")

    assert destroyed == "old", model.results
    assert (shop.root / "pay.py").read_text() == "edited", model.results
    # Other hooks may have seen the file too, so check that this one ran to its end.
    assert list(home.glob(".cortex/code/*/hook-kept"))


def inspect(home: Path, *words: str) -> Any:
    """What the inspector is answered by the server that Cursor has."""
    server = ["--config", str(home / ".cursor" / "mcp.json"), "--server", "cortex", "--format", "json", "--quiet"]
    return json.loads(ask(home, "mcp-inspector", "--cli", *server, "--method", *words))["result"]


def call(home: Path, tool: str, **arguments: object) -> Any:
    """The answer of a tool. For a refusal the inspector itself would fail."""
    return inspect(home, "tools/call", "--tool-name", tool, "--tool-args-json", json.dumps(arguments))


@needs_client("mcp-inspector")
def test_the_inspector_calls_a_tool(home: Path) -> None:
    cortex("install", "--client", "cursor")

    stored = call(home, "cortex_store", content="Orders ship on Friday")

    assert stored["structuredContent"]["id"][-8:] in str(stored["content"])


@pytest.mark.soak
@needs_client("mcp-inspector")
def test_the_inspector_calls_every_tool(home: Path) -> None:
    cortex("install", "--client", "cursor")

    offered = [tool["name"] for tool in inspect(home, "tools/list")["tools"]]
    stored = call(home, "cortex_store", content="Orders ship on Friday")
    fact = stored["structuredContent"]["id"]
    answers = {
        "cortex_store": stored,
        "cortex_search": call(home, "cortex_search", query="orders"),
        "cortex_recall": call(home, "cortex_recall"),
        "cortex_show": call(home, "cortex_show", id=fact),
        "cortex_vote": call(home, "cortex_vote", id=fact, vote=1),
        "cortex_revise": call(home, "cortex_revise", id=fact, content="Orders ship on Monday"),
        "cortex_retract": call(home, "cortex_retract", id=fact),
    }

    assert sorted(offered) == sorted(answers)
    assert set(answers) == {name for name, answer in answers.items() if fact in str(answer)}


@needs_client("claude")
def test_claude_code_gets_a_colleagues_fact_only_in_the_connected_repository(
    home: Path, team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    for folder, project in (("shop", "acme/shop"), ("diary", "ana/diary")):
        subprocess.run(["git", "init", "-q", home / folder], check=True)
        subprocess.run(
            ["git", "remote", "add", "origin", f"git@git.invalid:{project}.git"], cwd=home / folder, check=True
        )
    team.site.store(TEAM_FACT, type="decision", project="acme/shop")
    use_patient_hooks(home, monkeypatch)
    install(home, "claude-code", "--hooks", "--allow-tools")
    cortex("store", "My own invoices are in the drawer.", "--project", "ana/diary")
    cortex("connect", team.url, "--key", team.key.secret, "--yes")

    work = talk(home, "claude-code", ("cortex_search", {"query": "invoices"}))
    monkeypatch.chdir(home / "diary")
    personal = talk(home, "claude-code", ("cortex_search", {"query": "invoices drawer"}))

    assert TEAM_FACT in work.first_request
    assert TEAM_FACT in work.results[0]
    assert "in the drawer" in personal.first_request
    assert "in the drawer" in personal.results[0]
    assert TEAM_FACT not in "".join(personal.requests)
    assert b"drawer" not in team.received
    assert b"diary" not in team.received
