"""Visible tools, and the two things that need consent: allowing tools and following memory folders."""

import json
import shutil
import tomllib
from pathlib import Path
from typing import Any

import pytest
from tests.cli.argv import drive, run
from tests.cli.test_cli_install import tree

from cortex.cli import terminal
from cortex.integrations import config_paths, find_installed
from cortex.integrations.find_installed import AccessReport
from cortex.mcp.reading_tools import READING_TOOLS
from sampling import sample_product

EVERYDAY = [f"cortex_{name}" for name in ("recall", "search", "show", "store", "revise", "vote")]
SETTINGS = ".claude/settings.json"
CONFIG = ".codex/config.toml"
POLICY = ".gemini/policies/cortex.toml"
BY_HAND = '[mcp_servers.cortex]\ncommand = "cortex"\nargs = ["mcp", "start"]\n'


def install(client: str, *options: str) -> Any:
    answer = run(["install", "--client", client, *options, "--json"])
    assert answer.exit_code == 0, answer.body
    return answer.body


def topics(result: Any) -> dict[str, str]:
    return {item["topic"]: item["text"] for item in result["plan"]}


def write(file: Path, content: Any) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(content if isinstance(content, str) else json.dumps(content))


def allowed_in_claude(home: Path) -> list[str]:
    file = home / SETTINGS
    names = json.loads(file.read_text()).get("permissions", {}).get("allow", []) if file.exists() else []
    return [name.removeprefix("mcp__cortex__") for name in names]


def follows(home: Path) -> bool:
    return (home / SETTINGS).exists() and "--follow-memory" in (home / SETTINGS).read_text()


def check_access(home: Path) -> AccessReport:
    (link, _), *_ = find_installed.find_installed(home / ".cortex", config_paths.read_machine_paths())
    assert link.access is not None
    return link.access


def test_yes_makes_the_tools_visible_and_grants_nothing(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(terminal, "is_interactive", lambda: True)
    monkeypatch.setattr(terminal, "ask", pytest.fail)

    code, out, _ = drive(["install", "--client", "claude-code", "--yes", "--hooks"])

    assert code == 0
    assert allowed_in_claude(home) == []
    assert follows(home) is False
    assert json.loads((home / ".claude.json").read_text())["mcpServers"]["cortex"]["alwaysLoad"] is True
    assert b"--allow-tools" in out
    assert b"--follow-memory" in out


def test_a_reinstall_keeps_consent_until_it_is_withdrawn(home: Path) -> None:
    install("claude-code", "--allow-tools", "--follow-memory")
    agreed = tree(home)

    install("claude-code", "--yes")
    install("claude-code", "--hooks")
    assert agreed == tree(home)

    install("claude-code", "--no-follow-memory")
    assert allowed_in_claude(home) == EVERYDAY
    assert follows(home) is False

    install("claude-code", "--follow-memory", "--no-allow-tools")
    assert allowed_in_claude(home) == []
    assert follows(home) is True

    install("claude-code", "--no-keep")
    assert run(["install", "--client", "claude-code", "--follow-memory", "--json"]).error_kind == "invalid"
    install("claude-code", "--hooks")
    assert not follows(home)

    install("claude-code", "--no-hooks")
    assert not (home / ".claude/settings.json").exists()


@pytest.mark.parametrize("options", ["--follow-memory --no-keep", "--follow-memory --no-hooks", "--code --no-hooks"])
def test_contradicting_options_are_refused(options: str) -> None:
    assert run(["install", "--client", "codex", *options.split(), "--json"]).error_kind == "invalid"


def test_code_tools_are_allowed_only_by_a_new_consent() -> None:
    assert {*READING_TOOLS, "cortex_store", "cortex_revise", "cortex_vote"} == {*EVERYDAY}
    install("claude-code", "--allow-tools")

    assert install("claude-code", "--code")["allowed_tools"] == EVERYDAY
    reading = ["cortex_code_search", "cortex_code_show", "cortex_code_callers"]
    assert install("claude-code", "--allow-tools")["allowed_tools"] == [*EVERYDAY, *reading]


@pytest.mark.parametrize(
    ("client", "scope"), sample_product(["claude-code", "codex", "gemini", "windsurf"], ["project", "user"])
)
def test_uninstall_leaves_no_file_or_folder_after_several_installs(home: Path, client: str, scope: str) -> None:
    before = set(home.rglob("*"))

    install(client, f"--scope={scope}", "--skill")
    assert install(client, f"--scope={scope}", "--allow-tools")["allowed_tools"] == EVERYDAY
    assert install(client, f"--scope={scope}", "--follow-memory")["allowed_tools"] == EVERYDAY
    run(["uninstall"])

    assert {path for path in home.rglob("*") if not path.is_relative_to(home / ".cortex")} == before


@pytest.mark.parametrize(
    ("client", "name", "content"),
    [
        ("claude-code", SETTINGS, '{\r\n\t"permissions": {"allow": []}\r\n}'),
        ("claude-code", SETTINGS, '{"permissions": {"allow": ["mcp__cortex__cortex_store", "Read"]}}'),
        ("codex", CONFIG, "#:schema x\n# mine\n[tui]\na = 1"),
        ("codex", CONFIG, BY_HAND + "tools = { cortex_store = { output_token_limit = 9 } }\n"),
        ("codex", CONFIG, BY_HAND + "[mcp_servers.cortex.tools.cortex_store] # mine\napproval_mode = 'approve'\n"),
        ("gemini", POLICY, "[[rule]]\ntoolName = 'x'\ndecision = 'deny'\npriority = 1"),
    ],
)
def test_user_file_is_restored_byte_for_byte(home: Path, client: str, name: str, content: str) -> None:
    write(home / name, content)
    before = tree(home)

    assert install(client, "--allow-tools")["allowed_tools"] == EVERYDAY
    withdrawn = install(client, "--no-allow-tools", "--hooks")["allowed_tools"]
    install(client, "--allow-tools")
    run(["uninstall"])

    assert (["cortex_store"] if "__cortex_store" in content or "approve" in content else []) == withdrawn
    assert tree(home) == before


def test_permissions_that_the_user_added_later_stay(home: Path) -> None:
    install("claude-code", "--hooks")
    document = json.loads((home / SETTINGS).read_text())
    write(home / SETTINGS, document | {"permissions": {"allow": ["mcp__cortex__cortex_search"]}})
    install("claude-code", "--allow-tools")
    document = json.loads((home / SETTINGS).read_text())
    document["permissions"]["allow"].append("mcp__cortex__cortex_retract")
    write(home / SETTINGS, document)
    install("claude-code", "--no-keep")

    run(["uninstall"])

    assert allowed_in_claude(home) == ["cortex_search", "cortex_retract"]


def test_later_codex_settings_are_preserved(home: Path) -> None:
    install("codex", "--allow-tools")
    write(home / CONFIG, f'model = "x"\n{(home / CONFIG).read_text()}\n[projects.shop]\ntrust_level = "trusted"\n')

    run(["uninstall"])

    assert (home / CONFIG).read_text() == 'model = "x"\n\n[projects.shop]\ntrust_level = "trusted"\n'


@pytest.mark.parametrize(
    ("client", "name", "content"),
    [
        ("claude-code", SETTINGS, {"permissions": {"ask": ["mcp__cortex__cortex_vote"]}}),
        ("claude-code", SETTINGS, {"permissions": {"deny": ["mcp__cortex__*_vote"], "allow": ["mcp__cortex"]}}),
        ("codex", CONFIG, BY_HAND + "tools.cortex_vote.approval_mode = 'prompt'\n"),
        ("codex", CONFIG, BY_HAND + "disabled_tools = ['cortex_vote']\n"),
        ("gemini", ".gemini/settings.json", {"tools": {"confirmationRequired": ["mcp_cortex_cortex_vote"]}}),
        (
            "gemini",
            ".gemini/policies/mine.toml",
            "[[rule]]\nmcpName = 'cortex'\ntoolName = 'cortex_vote'\ndecision = 'deny'\npriority = 5\n",
        ),
    ],
)
def test_the_users_own_restrictions_win(home: Path, client: str, name: str, content: Any) -> None:
    write(home / name, content)

    result = install(client, "--allow-tools")
    report = check_access(home)

    assert EVERYDAY[:-1] == result["allowed_tools"]
    assert f"a rule in {home / name}" in topics(result)["tools allowed"]
    assert report.ok is True
    assert "cortex_vote" in report.findings[-1]


def test_project_consent_avoids_shared_files_or_warns(home: Path) -> None:
    write(Path(CONFIG), BY_HAND + "default_tools_approval_mode = 'approve'\n")

    install("claude-code", "--scope=project", "--allow-tools")
    cloned = install("codex", "--scope=project")
    codex = install("codex", "--scope=project", "--allow-tools")

    assert "cortex_store" in Path(".claude/settings.local.json").read_text()
    assert not (home / SETTINGS).exists()
    assert not Path(SETTINGS).exists()
    assert cloned["allowed_tools"] == []
    assert "If you commit that file" in topics(codex)["tools allowed"]


def test_the_users_choices_about_visibility_stay(home: Path) -> None:
    own = {"command": "cortex", "args": ["mcp", "start"]}
    write(home / ".claude.json", {"mcpServers": {"cortex": own | {"alwaysLoad": False}, "memory": own}})
    write(home / CONFIG, "mcp_optional_startup_grace_ms = 1\n" + BY_HAND + "env.CORTEX_MCP_TOOLS = 'all'\n")

    claude, codex = (topics(install(client))["tools visible"] for client in ("claude-code", "codex"))

    config = tomllib.loads((home / CONFIG).read_text())
    assert "You set `alwaysLoad`" in claude
    assert "'memory' also starts Cortex" in claude
    assert check_access(home).ok
    assert "`all` is too large" in codex
    assert config["mcp_optional_startup_grace_ms"] == 1
    assert "omit_tools_from" not in config["mcp_servers"]["cortex"]


def test_dotted_tool_names_are_allowed_under_those_names(home: Path) -> None:
    write(home / ".cortex/config.toml", '[mcp]\ntool_names = "dotted"\n')

    install("codex", "--allow-tools")
    install("claude-code", "--allow-tools")

    assert "cortex.store" in tomllib.loads((home / CONFIG).read_text())["mcp_servers"]["cortex"]["tools"]
    assert allowed_in_claude(home) == EVERYDAY


def test_dry_run_shows_the_full_plan(home: Path) -> None:
    options = ["--allow-tools", "--follow-memory", "--dry-run"]

    result = install("claude-code", *options)
    words = " ".join(drive(["install", "--client", "claude-code", *options])[1].decode().split())

    expected = ["tools visible", "tools allowed", "hooks", "sessions", "rules", "nudge", "memory folders", "privacy"]
    assert [item["topic"] for item in result["plan"] if item["enabled"]] == expected
    assert all(text in words for text in topics(result).values())
    assert tree(home) == {}


def test_missing_hooks_are_reported_only_if_once_installed(home: Path) -> None:
    def list_kinds() -> list[str]:
        return [
            link.kind for link, _ in find_installed.find_installed(home / ".cortex", config_paths.read_machine_paths())
        ]

    install("claude-code", "--allow-tools")
    assert list_kinds() == ["server"]

    install("claude-code", "--hooks")
    write(home / SETTINGS, {})
    assert list_kinds() == ["server", "hooks"]


def test_doctor_suggests_the_command_that_enables_tools(home: Path) -> None:
    def diagnose() -> tuple[int, str]:
        answer = run(["doctor", "--json"])
        return answer.exit_code, answer.body["checks"][-1]["hint"]

    install("claude-code")
    document = json.loads((home / ".claude.json").read_text())
    del document["mcpServers"]["cortex"]["alwaysLoad"]
    write(home / ".claude.json", document)
    code, hint = diagnose()
    assert code == 1
    assert hint.startswith("`cortex install --client claude-code` makes them visible")

    install("claude-code")
    code, hint = diagnose()
    assert code == 0
    assert hint.startswith("`cortex install --client claude-code --allow-tools`")

    install("claude-code", "--allow-tools")
    assert diagnose() == (0, "")

    write(home / SETTINGS, {"model": "x"})
    assert not check_access(home).ok
    install("claude-code", "--no-allow-tools")
    assert check_access(home).ok


def test_uninstall_removes_permissions_whose_record_was_deleted(home: Path) -> None:
    write(home / SETTINGS, {"permissions": {"allow": ["mcp__cortex__cortex_retract"]}})
    for client in ("claude-code", "gemini"):
        install(client, "--allow-tools")
    shutil.rmtree(home / ".cortex/hosts")

    assert run(["uninstall", "--json"]).exit_code == 0
    assert allowed_in_claude(home) == ["cortex_retract"]
    assert not (home / POLICY).exists()
