"""The configuration written for each client, compared with tested or documented examples."""

import json
from pathlib import Path

import pytest

from cortex.errors import Forbidden
from cortex.integrations import config_paths, hooks_entry, installation, rules_text
from cortex.integrations.clients import BY_NAME, HOSTS
from cortex.integrations.config_paths import MachinePaths, Scope
from cortex.integrations.mcp_entry import LaunchCommand

GOLDEN = Path(__file__).parent / "golden"
HOME = Path("/home/ana")
PROJECT = Path("/home/ana/shop")
GROUND = MachinePaths(HOME, PROJECT, {}, "linux")
ALL = [
    (host.name, scope)
    for host in HOSTS
    for scope in ("user", "project")
    if scope == "user" or host.servers.files.project
]


def render_files(client: str, scope: Scope) -> str:
    """What stands in each file of a host that had none. Of texts for models it is what the host reads of them."""
    launch = LaunchCommand(("/opt/cortex/bin/python", "-P", "-m", "cortex"), f"{client}@laptop")
    more = client != "claude-desktop"
    parts = []
    for edit in installation.list_install_edits(BY_NAME[client], scope, GROUND, launch, hooks=more, skill=more):
        text = edit.put("").partition("<command-contents>")[0].partition("import { execFile }")[0]
        parts.append(
            f"== {edit.path}\n{text.partition('# Project memory')[0] if edit.path.suffix in {'.md', '.mdc'} else text}"
        )
    return "\n".join(parts)


@pytest.mark.parametrize(("client", "scope"), ALL)
def test_each_client_config_matches_its_golden_file(client: str, scope: Scope) -> None:
    assert (GOLDEN / f"{client}.{scope}.txt").read_text() == render_files(client, scope)


@pytest.mark.parametrize(
    ("client", "system", "environ", "path"),
    [
        ("claude-desktop", "darwin", {}, "Library/Application Support/Claude/claude_desktop_config.json"),
        ("claude-desktop", "win32", {}, "AppData/Roaming/Claude/claude_desktop_config.json"),
        ("vscode", "darwin", {}, "Library/Application Support/Code/User/mcp.json"),
        ("vscode", "win32", {"APPDATA": "/home/ana/Roaming"}, "Roaming/Code/User/mcp.json"),
        ("claude-code", "linux", {"CLAUDE_CONFIG_DIR": "/home/ana/cc"}, "cc/.claude.json"),
        ("codex", "linux", {"CODEX_HOME": "/home/ana/cx"}, "cx/config.toml"),
        ("gemini", "linux", {"GEMINI_CLI_HOME": "/home/ana/gm"}, "gm/.gemini/settings.json"),
    ],
)
def test_config_paths_follow_the_platform(client: str, system: str, environ: dict[str, str], path: str) -> None:
    found = config_paths.choose_files_to_write(
        BY_NAME[client].servers.files, "user", MachinePaths(HOME, PROJECT, environ, system)
    )

    assert [HOME / path] == found


def test_a_claude_desktop_from_the_store_reads_its_own_folder(tmp_path: Path) -> None:
    roaming = tmp_path / "AppData/Local/Packages/Claude_pzs8sxrjxfjjc/LocalCache/Roaming"
    roaming.mkdir(parents=True)

    found = config_paths.choose_files_to_write(
        BY_NAME["claude-desktop"].servers.files, "user", MachinePaths(tmp_path, tmp_path, {}, "win32")
    )

    assert [roaming / "Claude/claude_desktop_config.json"] == found


def test_both_windsurf_agents_are_configured_if_both_exist(tmp_path: Path) -> None:
    for name in (".config/devin", ".codeium/windsurf"):
        (tmp_path / name).mkdir(parents=True)

    found = config_paths.choose_files_to_write(
        BY_NAME["windsurf"].servers.files, "user", MachinePaths(tmp_path, tmp_path, {}, "linux")
    )

    assert [tmp_path / ".config/devin/mcp_config.json", tmp_path / ".codeium/windsurf/mcp_config.json"] == found


def test_project_symlink_cannot_reach_user_files(tmp_path: Path) -> None:
    project = tmp_path / "cloned"
    (project / ".cursor" / "rules").mkdir(parents=True)
    (project / ".cursor" / "rules" / "cortex.mdc").symlink_to(tmp_path / ".bashrc")
    ground = MachinePaths(tmp_path, project, {}, "linux")

    with pytest.raises(Forbidden, match=r"is a link to .*, outside the project"):
        installation.list_install_edits(
            BY_NAME["cursor"], "project", ground, LaunchCommand(("python",), "a"), hooks=True, skill=False
        )


def test_section_is_updated_in_place() -> None:
    edit = rules_text.build_rules_edit(Path("AGENTS.md"))
    whole = edit.put("# Ours\n")
    old = whole.replace("Project memory", "An older text") + "\n# Theirs\n"

    assert whole + "\n# Theirs\n" == edit.put(old)
    assert edit.take(old, "") == "# Ours\n\n# Theirs\n"


def test_windows_hook_command_is_quoted_for_its_shells() -> None:
    launch = LaunchCommand(("C:\\Program Files\\Python\\python.exe", "-P", "-m", "cortex"), "a")

    text = hooks_entry.build_hooks_edit(BY_NAME["codex"], Path("hooks.json"), launch).put("")

    line = json.loads(text)["hooks"]["Stop"][0]["hooks"][0]["command"]
    assert line == 'C:/"Program Files/Python/python.exe" -P -m cortex hook codex Stop'
