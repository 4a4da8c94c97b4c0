"""`cortex install` for several clients: named, or found on the machine."""

import json
from pathlib import Path

import pytest
from tests.cli.argv import drive, run

from cortex.errors import NotFound
from cortex.integrations import config_paths, find_installed


@pytest.fixture(autouse=True)
def no_client_on_the_path(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(home / "bin"))


def test_each_named_client_is_installed_and_uninstalled(home: Path) -> None:
    named = ["--client", "codex", "--client", "claude-desktop", "--client", "codex"]

    installed = run(["install", *named, "--client", "gemini", "--hooks", "--json"]).body["installed"]
    removed = run(["uninstall", *named, "--json"]).body["clients"]

    assert [each["client"] for each in installed] == ["codex", "claude-desktop", "gemini"]
    assert removed == ["codex", "claude-desktop"]
    assert "BeforeAgent" in (home / ".gemini/settings.json").read_text()


def test_a_damaged_file_of_one_client_leaves_all_untouched(home: Path) -> None:
    (home / ".claude.json").write_text("{")

    assert drive(["install", "--client", "codex", "--client", "claude-code"])[0] != 0
    assert not (home / ".codex").exists()


def test_yes_is_required_without_a_terminal(home: Path) -> None:
    assert b"--client" in drive(["install", "--yes"])[2]
    (home / ".codex").mkdir()

    assert b"--yes" in drive(["install"])[2]
    assert list((home / ".codex").iterdir()) == []
    assert run(["install", "--yes", "--json"]).body["client"] == "codex"


def test_older_installation_gets_a_hint_about_the_prompt_hook(home: Path) -> None:
    run(["install", "--client", "claude-code", "--no-keep", "--json"])
    file = home / ".claude/settings.json"
    file.write_text(json.dumps({"hooks": {"SessionStart": json.loads(file.read_text())["hooks"]["SessionStart"]}}))

    _, hooks = find_installed.find_installed(home / ".cortex", config_paths.read_machine_paths())[-1]
    run(["install", "--client", "claude-code", "--json"])

    assert isinstance(hooks, NotFound)
    assert "`cortex install --client claude-code --hooks --no-keep`" in hooks.hint
    assert "UserPromptSubmit" in file.read_text()


def test_rules_and_skill_say_when_to_use_the_project_user(home: Path) -> None:
    run(["install", "--client", "codex", "--hooks", "--skill", "--json"])

    for name in ("AGENTS.md", "skills/cortex/SKILL.md"):
        assert 'project: "user"' in (home / ".codex" / name).read_text()
