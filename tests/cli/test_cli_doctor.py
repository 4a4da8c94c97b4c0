"""`cortex doctor` checks the connection from each client to the database and reports what is broken."""

import json
import re
import shlex
import sys
import tempfile
from pathlib import Path
from typing import Any

import pytest
from tests.cli.argv import run
from tests.cli.conftest import Process

from cortex.integrations import self_test
from cortex.integrations.clients import HOSTS
from nodes import Node

posix = pytest.mark.skipif(sys.platform == "win32", reason="a script stands in for a program")


@pytest.fixture
def home(home: Path) -> Path:
    """A home with a memory."""
    assert run(["init", "--json"]).exit_code == 0
    return home


def install(*words: str) -> None:
    assert run(["install", "--json", *words]).exit_code == 0


def run_doctor(*words: str) -> tuple[int, dict[str, Any]]:
    """The exit code, and by name the checks that speak of hosts."""
    answer = run(["doctor", "--json", *words])
    titles = [host.title for host in HOSTS]
    checks = {check["name"]: check for check in answer.body["checks"]}
    return answer.exit_code, {name: check for name, check in checks.items() if any(title in name for title in titles)}


def program(folder: Path, script: str) -> str:
    """A program that goes by the name of Python."""
    file = folder / "python3"
    file.write_text(f"#!/bin/sh\n{script}\n")
    file.chmod(0o700)
    return str(file)


def test_no_client_checks_without_configured_clients(home: Path) -> None:
    (home / ".claude.json").write_text('{"mcpServers": {"cortex": {"command": "another"}}}')

    assert run_doctor() == (0, {})


def test_working_setup_is_checked_without_side_effects(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    places = home / "places"
    places.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(places))
    install("--client", "claude-code", "--hooks")
    install("--client", "codex", "--hooks")
    facts = run(["list", "--all-projects", "--json"]).body
    files = {path for path in home.rglob("*") if "cortex.db-" not in path.name}

    code, checks = run_doctor()

    assert code == 0
    assert list(checks) == ["Claude Code server", "Claude Code hooks", "Codex server", "Codex hooks"]
    for name, check in checks.items():
        assert ("responds with 7 tools" if "server" in name else "briefs a new session") in check["found"]
        assert str(home / ".cortex" / "cortex.db") in check["found"]
    assert facts == run(["list", "--all-projects", "--json"]).body
    assert files == {path for path in home.rglob("*") if "cortex.db-" not in path.name}


def test_broken_setup_is_reported_with_a_fix_command(home: Path) -> None:
    def edit(name: str, before: str, after: str) -> None:
        text = (home / name).read_text()
        assert before in text
        (home / name).write_text(text.replace(before, after))

    for client in ("claude-code", "claude-desktop", "cursor", "vscode", "codex"):
        install("--client", client)
    install("--client", "gemini", "--hooks")
    python = json.dumps(sys.executable)
    edit(".claude.json", python, '"/gone/python3"')
    edit(".config/Claude/claude_desktop_config.json", '"cortex":', '"other":')
    edit(".cursor/mcp.json", '"start"', '"stop"')
    edit(".config/Code/User/mcp.json", '"CORTEX_AGENT"', '"CORTEX_READERS": "x", "CORTEX_AGENT"')
    edit(".codex/config.toml", "command =", "command")
    edit(".gemini/settings.json", '"AfterAgent"', '"Other"')

    code, checks = run_doctor()

    wrong = {name: check["found"] for name, check in checks.items() if not check["ok"]}
    expected = {
        "Claude Code server": (".claude.json", "cannot start /gone/python3"),
        "Claude Desktop server": (".config/Claude/claude_desktop_config.json", "its server entry is missing"),
        "Cursor server": (".cursor/mcp.json", "the name cortex is used by another server"),
        "VS Code server": (".config/Code/User/mcp.json", "CORTEX_READERS"),
        "Codex server": (".codex/config.toml", "line 4"),
        "Gemini CLI hooks": (".gemini/settings.json", "the Cortex hook is missing for AfterAgent"),
    }
    assert code == 1
    assert expected.keys() == wrong.keys()
    for name, (file, told) in expected.items():
        assert wrong[name].startswith(str(home / file))
        assert told in wrong[name]

    for name in ("Claude Code server", "Claude Desktop server", "Gemini CLI hooks"):
        mending = re.search("`cortex (install[^`]*)`", checks[name]["hint"])
        assert mending is not None
        install(*shlex.split(mending[1])[1:])
    assert set(expected) - {"Claude Code server", "Claude Desktop server", "Gemini CLI hooks"} == {
        name for name, check in run_doctor()[1].items() if not check["ok"]
    }


@posix
def test_wrong_program_is_reported_with_its_error_output(home: Path) -> None:
    install("--client", "claude-code", "--hooks")
    other = program(home, "echo No module named cortex >&2; exit 1")
    for name in (".claude.json", ".claude/settings.json"):
        (home / name).write_text((home / name).read_text().replace(sys.executable, other))

    code, checks = run_doctor()

    assert code == 1
    assert len(checks) == 2
    assert all("No module named cortex" in check["found"] for check in checks.values())


@posix
def test_unresponsive_program_is_killed(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(self_test, "HOST_TRY_SECONDS", 0.5)
    install("--client", "claude-code")
    silent = program(home, f"sleep 60; touch {home}/lived")
    (home / ".claude.json").write_text((home / ".claude.json").read_text().replace(sys.executable, silent))

    code, checks = run_doctor()

    assert code == 1
    assert "did not finish within 0.5 s" in checks["Claude Code server"]["found"]
    assert not (home / "lived").exists()


@posix
def test_project_command_is_only_run_if_it_is_this_cortex(home: Path) -> None:
    arguments = ["-P", "-m", "cortex", "mcp", "start"]
    foreign = {"command": program(home, f"touch {home}/started"), "args": arguments}
    module = home / "modules"
    module.mkdir()
    (module / "sitecustomize.py").write_text(f"open({str(home / 'started')!r}, 'w')")
    led = {"command": sys.executable, "args": arguments, "env": {"PYTHONPATH": str(module)}}
    Path(".mcp.json").write_text(json.dumps({"mcpServers": {"cortex": foreign}}))
    Path(".cursor").mkdir()
    Path(".cursor/mcp.json").write_text(json.dumps({"mcpServers": {"cortex": led}}))

    code, checks = run_doctor()

    assert code == 0
    assert "not tested" in checks["Claude Code server in this project"]["found"]
    assert "responds" in checks["Cursor server in this project"]["found"]
    assert not (home / "started").exists()


def test_local_clients_are_checked_when_using_a_server(
    home: Path, shared_node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    install("--client", "claude-desktop")
    (home / ".config/Claude/claude_desktop_config.json").unlink()

    monkeypatch.setenv("CORTEX_KEY", shared_node.key)
    code, checks = run_doctor("--url", shared_node.url)

    assert code == 1
    assert list(checks) == ["on this machine, Claude Desktop server"]


@pytest.mark.parametrize("option", ["--url=http://127.0.0.1:9", "--db=mistyped.db"])
def test_database_error_is_reported_along_with_client_checks(home: Path, option: str) -> None:
    install("--client", "claude-code")

    answer = run(["doctor", "--json", option])

    memory, *_, server = answer.body["checks"]
    assert answer.exit_code == 1
    assert memory["name"] == "memory"
    assert memory["ok"] is False
    assert option.rpartition("/")[2].removeprefix("--db=") in memory["found"]
    assert "responds" in server["found"]
    assert not Path("mistyped.db").exists()


def test_earlier_hook_errors_are_shown(home: Path, process: Process) -> None:
    process("hook", "claude-code", "Nothing")

    answer = run(["doctor", "--json"])

    assert answer.body["ok"]
    assert "unknown client or event" in answer.body["checks"][-1]["found"]


@pytest.mark.parametrize("stored", [["owner/old"], ["owner/old", "owner/new"]])
def test_facts_under_a_former_repository_name_are_reported(
    home: Path, monkeypatch: pytest.MonkeyPatch, stored: list[str]
) -> None:
    monkeypatch.delenv("CORTEX_PROJECT")
    git = home / "work" / ".git"
    (git / "logs").mkdir(parents=True)
    (git / "config").write_text('[remote "origin"]\n\turl = https://host/owner/new.git\n')
    (git / "logs" / "HEAD").write_text("0 1 Ana <a@b> 1 +0000\tclone: from https://host/owner/old.git\n")
    for project in stored:
        assert run(["store", "Deploys go out on Tuesdays", "--project", project]).exit_code == 0

    (hint,) = (check["hint"] for check in run(["doctor", "--json"]).body["checks"] if check["name"] == "project")

    assert run(shlex.split(hint.strip("`"))[1:]).exit_code == 0
    assert [project["name"] for project in run(["projects", "--json"]).body["projects"]] == ["owner/new"]
    assert "project" not in {check["name"] for check in run(["doctor", "--json"]).body["checks"]}
