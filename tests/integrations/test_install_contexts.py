"""Installing and upgrading the subagent hook, OpenCode's plugin and the skill for `cortex learn`."""

import json
import sys
import tomllib
from pathlib import Path

import pytest
from tests.cli.argv import drive, run
from tests.integrations import test_real_clients as real
from tests.integrations.test_real_clients import cortex

from cortex import settings
from cortex.documents.formats.private_text import strip_client_text
from cortex.integrations import clients, file_backup, installation
from cortex.integrations.mcp_entry import LaunchCommand
from cortex.mcp.learn_text import compose_learn_text

PLUGIN = ".config/opencode/plugins/cortex.js"
SKILL = ".claude/commands/cortex-learn.md"

home = real.home


def remove_without_trace(path: Path) -> None:
    path.unlink()
    file_backup.delete(settings.home(), path.resolve())


def test_doctor_asks_for_an_upgrade_and_install_performs_it(home: Path) -> None:
    both = ("--client", "claude-code", "--client", "opencode")
    cortex("install", *both, "--hooks")
    path = home / ".claude/settings.json"
    config = json.loads(path.read_text())
    del config["hooks"]["SubagentStart"]
    path.write_text(json.dumps(config))
    remove_without_trace(home / PLUGIN)
    remove_without_trace(home / SKILL)

    report = str(run(["doctor", "--json"]).body)
    cortex("install", *both)

    assert "the Cortex hook is missing for SubagentStart" in report
    assert "run `cortex install --client claude-code --hooks`" in report
    assert "SubagentStart" in path.read_text()
    assert "--no-keep" not in (home / PLUGIN).read_text()
    assert (home / SKILL).exists()


def test_opencode_upgrade_preserves_no_keep(home: Path) -> None:
    cortex("install", "--client", "opencode", "--hooks", "--no-keep")
    remove_without_trace(home / PLUGIN)

    cortex("install", "--client", "opencode")

    assert "--no-keep" in (home / PLUGIN).read_text()


@pytest.mark.parametrize("command", [["uninstall"], ["install", "--client", "opencode", "--no-hooks"]])
def test_plugin_is_removed(home: Path, command: list[str]) -> None:
    cortex("install", "--client", "opencode", "--hooks")

    cortex(*command)

    assert not (home / PLUGIN).parent.exists()


@pytest.mark.parametrize(("client", "name"), [("opencode", PLUGIN), ("claude-code", SKILL)])
def test_users_file_of_the_same_name_is_left_alone(home: Path, client: str, name: str) -> None:
    (home / name).parent.mkdir(parents=True)
    (home / name).write_text("mine")

    _, _, complaint = drive(["install", "--client", client, "--hooks"])
    cortex("uninstall")

    assert b"not written by Cortex" in complaint
    assert (home / name).read_text() == "mine"


def test_allow_tools_covers_neither_learn_nor_a_shell(home: Path) -> None:
    (home / ".cortex").mkdir()
    (home / ".cortex/config.toml").write_text('[mcp]\ntools = ["all"]\n')
    for client in clients.BY_NAME:
        plan = run(["install", "--client", client, "--allow-tools", "--dry-run", "--json"]).body

        assert not [tool for tool in plan["allowed_tools"] if "learn" in tool or not tool.startswith("cortex_")]
        for file in plan["files"]:
            forbidden = "allowed-tools" if "cortex-learn" in file["path"] else "learn"
            assert forbidden not in file["text"].replace(str(home), "").replace(sys.executable, "")


def test_skill_names_the_clients_memory_and_is_not_taken_for_the_users_words() -> None:
    launch = LaunchCommand(("C:\\Zoë's tools\\cortex.exe",), "a", {"db": "/my data/a.db", "home": "/elsewhere"})
    (edit,) = installation.list_edits("gemini", Path("cortex-learn.toml"), launch)

    text = tomllib.loads(edit.put(edit.put("")))["prompt"]

    assert compose_learn_text("gemini", launch.words, launch.given) == text
    assert "learn --apply - --db '/my data/a.db'" in text
    assert "CORTEX_HOME=/elsewhere" in text
    assert strip_client_text(text) == ""


@pytest.mark.parametrize("source", ["shell", "entry"])
def test_install_passes_cortex_data_to_server_and_hooks(
    home: Path, monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    folder = str(home / "old-data")
    config = home / ".claude.json"
    if source == "shell":
        monkeypatch.setenv("CORTEX_DATA", folder)
    else:
        entry = {"command": "cortex", "args": ["mcp", "start"], "env": {"CORTEX_DATA": folder}}
        config.write_text(json.dumps({"mcpServers": {"cortex": entry}}))

    cortex("install", "--client", "claude-code", "--hooks")

    assert folder == json.loads(config.read_text())["mcpServers"]["cortex"]["env"]["CORTEX_HOME"]
    assert "old-data" in (home / ".claude/settings.json").read_text()
