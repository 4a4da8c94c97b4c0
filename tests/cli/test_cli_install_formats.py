"""`cortex install` for clients with their own entry formats, rules instead of hooks, or files shared with others."""

import json
import os
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml
from tests.cli.argv import drive, run
from tests.cli.test_cli_install import tree

from cortex.integrations import config_paths, json_edit
from cortex.integrations.clients import BY_NAME
from cortex.integrations.config_paths import MachinePaths, find_clients

FILES = {
    "opencode": ".config/opencode/opencode.jsonc",
    "copilot": ".copilot/mcp-config.json",
    "antigravity": ".gemini/config/mcp_config.json",
    "cline": ".cline/data/settings/cline_mcp_settings.json",
    "zed": ".config/zed/settings.json",
    "kiro": ".kiro/settings/mcp.json",
    "goose": ".config/goose/config.yaml",
    "amp": ".config/amp/settings.jsonc",
}
EVERYTHING = ("--hooks", "--skill", "--allow-tools", "--code")
ALLOWED = [f"cortex_{name}" for name in ("recall", "search", "show", "store", "revise", "vote")]
BOM = b"\xef\xbb\xbf"


def cortex(*words: str) -> Any:
    answer = run([*words, "--json"])
    assert answer.exit_code == 0, answer.body
    return answer.body


def write(path: Path, content: bytes | str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return path


def describe(result: Any, topic: str) -> str:
    return next(item["text"] for item in result["plan"] if item["topic"] == topic)


def make_config(client: str) -> bytes:
    """A configuration with another server, in the most lenient syntax that the client accepts."""
    key = BY_NAME[client].servers.key
    if client == "goose":
        return b"# mine\r\nextensions:\r\n  other: # why\r\n    cmd: x\r\n\r\nGOOSE_MODE: approve\r\n"
    if client == "cline":
        return b'{\r\n\t"mcpServers": {\r\n\t\t"other": {"command": "x"}\r\n\t}\r\n}'
    text = f'// mine\r\n{{\r\n  "{key}": {{\r\n    "other": {{"command": "x"}}, // why\r\n  }},\r\n}}\r\n'
    return (b"" if client == "amp" else BOM) + text.encode()


@pytest.mark.parametrize("client", FILES)
def test_linked_file_is_restored_byte_for_byte(home: Path, client: str) -> None:
    target = write(home / "dotfiles/config", make_config(client))
    (home / FILES[client]).parent.mkdir(parents=True)
    (home / FILES[client]).symlink_to(target)
    before = tree(home)

    cortex("install", "--client", client, *EVERYTHING)
    during = target.read_bytes()
    again = cortex("install", "--client", client)
    cortex("uninstall")

    assert f"{client}@".encode() in during
    assert during.count(b"\n") == during.count(b"\r\n")
    assert {file["done"] for file in again["files"]} == {"as it should be"}
    assert (home / FILES[client]).is_symlink()
    assert tree(home) == before


@pytest.mark.parametrize("client", FILES)
def test_only_our_entries_leave_a_changed_file(home: Path, client: str) -> None:
    file = write(home / FILES[client], make_config(client))
    cortex("install", "--client", client, *EVERYTHING)
    file.write_bytes(file.read_bytes().replace(b"other", b"renamed"))

    cortex("uninstall", "--client", client)

    assert {FILES[client]: make_config(client).replace(b"other", b"renamed")} == tree(home)


@pytest.mark.parametrize(("client", "content"), [("amp", ""), ("goose", ""), ("goose", "# a"), ("zed", "// a")])
def test_file_without_settings_is_restored(home: Path, client: str, content: str) -> None:
    file = write(home / FILES[client], content)

    cortex("install", "--client", client)
    during = file.read_text()
    cortex("uninstall")

    assert f"{client}@" in during
    assert content == file.read_text()


@pytest.mark.parametrize(("client", "comment"), [("goose", "# mine\n"), ("zed", "// mine\n")])
def test_comment_added_to_our_file_stays(home: Path, client: str, comment: str) -> None:
    cortex("install", "--client", client)
    file = write(home / FILES[client], comment + (home / FILES[client]).read_text())

    cortex("uninstall")

    assert comment == file.read_text().removesuffix("{}\n")


@pytest.mark.parametrize(
    ("client", "content", "message"),
    [("amp", BOM + b"{}", "byte order mark"), ("cline", b"// a\n{}", "line 1"), ("goose", b"a: [\n", "invalid YAML")],
)
def test_file_that_the_client_rejects_is_not_changed(home: Path, client: str, content: bytes, message: str) -> None:
    write(home / FILES[client], content)

    answer = run(["install", "--client", client, "--hooks", "--json"])

    assert message in answer.body["error"]["message"]
    assert tree(home) == {FILES[client]: content}


def test_status_and_doctor_know_every_client(home: Path) -> None:
    cortex("install", *(f"--client={name}" for name in FILES), "--hooks", "--allow-tools")
    goose = home / FILES["goose"]
    goose.write_text(yaml.safe_dump(yaml.safe_load(goose.read_text())))  # as Goose saves it

    checks = {check["name"]: check for check in cortex("doctor")["checks"]}
    status = drive(["status"])[1].decode()

    for name in FILES:
        assert checks[f"{BY_NAME[name].title} server"]["found"].startswith("responds with 7 tools")
        assert name in status
    assert all("briefs a new session" in checks[f"{title} hooks"]["found"] for title in ("Kiro", "Copilot CLI"))


@pytest.mark.usefixtures("home")
def test_client_without_hooks_gets_rules() -> None:
    assert "gets rules instead" in describe(cortex("install", "--client", "zed", "--hooks"), "hooks")


def test_opencode_gets_rules_until_they_are_turned_off(home: Path) -> None:
    cortex("install", "--client", "opencode", "--hooks")
    config, rules = (home / ".config/opencode" / name for name in ("opencode.json", "cortex.md"))
    listed = json.loads(config.read_text())["instructions"]
    cortex("install", "--client", "opencode", "--code")
    text = rules.read_text()
    cortex("install", "--client", "opencode", "--no-hooks")

    assert [str(rules)] == listed
    assert "code_search" in text
    assert [*json.loads(config.read_text())] == ["mcp"]
    assert not rules.exists()


def test_zed_gets_rules_in_the_file_that_it_reads(home: Path) -> None:
    own = write(home / "work/CLAUDE.md", "Be kind.\n")
    (home / "work/.clinerules").mkdir()

    cortex("install", "--client", "zed", "--scope", "project", "--hooks")
    during = own.read_text()
    cortex("uninstall", "--client", "zed")

    assert "Project memory" in during
    assert tree(home) == {"work/CLAUDE.md": b"Be kind.\n"}


@pytest.mark.parametrize("has_old_records", [False, True])
def test_shared_rules_stay_until_their_last_client_is_gone(home: Path, *, has_old_records: bool) -> None:
    project = ("--scope", "project")
    cortex("install", "--client", "codex", *project, "--hooks")
    for record in (home / ".cortex/hosts").glob("*.json") if has_old_records else ():
        record.write_text(record.read_text().replace(',"clients":["codex"]', ""))
    only_codex = tree(home)

    cortex("uninstall", "--client", "zed")
    cortex("install", "--client", "zed", "--client", "amp", *project, "--hooks", "--skill")
    cortex("uninstall", "--client", "zed")
    skill_for_amp = (home / "work/.agents/skills/cortex/SKILL.md").exists()
    cortex("install", "--client", "amp", *project, "--no-hooks")
    cortex("uninstall", "--client", "amp")
    left = tree(home)
    cortex("uninstall", "--client", "codex")

    assert skill_for_amp
    assert left == only_codex
    assert tree(home) == {}


def test_doctor_notices_a_file_that_hides_ours(home: Path) -> None:
    cortex("install", "--client", "copilot", "--scope", "project")
    write(home / "work/.mcp.json", "{}")

    failed = [check for check in run(["doctor", "--json"]).body["checks"] if not check["ok"]]
    cortex("install", "--client", "copilot", "--scope", "project")

    assert [".mcp.json instead" in check["found"] for check in failed] == [True]
    assert run(["doctor", "--json"]).exit_code == 0


def test_copilot_shares_the_entry_of_claude_code(home: Path) -> None:
    result = cortex("install", "--client", "claude-code", "--client", "copilot", "--scope", "project")

    cortex("uninstall", "--client", "copilot")

    assert result["agent"].startswith("claude-code@")
    assert [file["done"] for file in result["files"]] == ["as it should be"]
    assert "claude-code@" in (home / "work/.mcp.json").read_text()


@pytest.mark.parametrize(
    ("client", "name", "own", "expected"),
    [
        ("opencode", FILES["opencode"], '{"permission": {"*": "ask", "cortex_*_vote": "deny"}}', ALLOWED[:-1]),
        ("opencode", FILES["opencode"], '{"permission": "ask"}', []),
        ("opencode", FILES["opencode"], '{"permission": {"cortex_cortex_vote": "allow", "*": "ask"}}', ALLOWED[:-1]),
        ("zed", FILES["zed"], '{"agent": {"tool_permissions": {"default": "deny"}}}', []),
        ("zed", FILES["zed"], '{"agent": {"tool_permissions": {"default": "confirm"}}}', ALLOWED),
        ("antigravity", ".gemini/antigravity-cli/settings.json", '{"permissions": {"ask": ["mcp(cortex/*)"]}}', []),
        (
            "goose",
            ".config/goose/permission.yaml",
            "user:\n  always_allow:\n  - shell\n  ask_before: []\n  never_allow:\n  - cortex__cortex_vote\n",
            ALLOWED[:-1],
        ),
    ],
)
def test_own_permission_rules_win(home: Path, client: str, name: str, own: str, expected: list[str]) -> None:
    file = write(home / name, own)

    allowed = cortex("install", "--client", client, "--allow-tools")["allowed_tools"]
    read_back = cortex("install", "--client", client)["allowed_tools"]
    withdrawn = cortex("install", "--client", client, "--no-allow-tools")["allowed_tools"]
    cortex("uninstall")

    assert allowed == expected
    assert read_back == expected
    assert withdrawn == []
    assert own == file.read_text()


def test_goose_keeps_all_three_permission_lists(home: Path) -> None:
    cortex("install", "--client", "goose", "--allow-tools")
    file = home / ".config/goose/permission.yaml"
    permissions = yaml.safe_load(file.read_text())
    permissions["user"]["never_allow"].append("shell")
    file.write_text(yaml.safe_dump(permissions))

    cortex("uninstall")

    assert [f"cortex__{tool}" for tool in ALLOWED] == permissions["user"]["always_allow"]
    assert yaml.safe_load(file.read_text()) == {
        "user": {"always_allow": [], "ask_before": [], "never_allow": ["shell"]}
    }


def test_copilot_permissions_are_per_folder(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cortex("install", "--client", "copilot", "--allow-tools")
    (home / "other").mkdir()
    monkeypatch.chdir(home / "other")
    elsewhere = cortex("install", "--client", "copilot")["allowed_tools"]
    cortex("install", "--client", "copilot", "--allow-tools", "--scope", "project")
    file = home / ".copilot/permissions-config.json"
    locations = json.loads(file.read_text())["locations"]
    own = {"/mine": locations[str(home / "other")]}
    file.write_text(json.dumps({"locations": locations | own}))

    cortex("uninstall")

    assert elsewhere == []
    assert set(locations) == {str(home / "work"), str(home / "other")}
    assert json.loads(file.read_text()) == {"locations": own}


def test_missing_features_are_named() -> None:
    project = run(["install", "--client", "goose", "--scope", "project", "--json"])
    notes = run(["install", "--client", "amp", "--follow-memory", "--json"])
    permissions = cortex("install", "--client", "zed", "--scope", "project", "--allow-tools")

    assert project.body["error"]["message"] == "Goose has no per-project configuration"
    assert "Amp does not support hooks" in notes.body["error"]["message"]
    assert "no permissions per project" in describe(permissions, "tools allowed")


def test_entry_from_clines_command_line_is_updated(home: Path) -> None:
    transport = {"type": "stdio", "command": "cortex", "args": ["mcp", "start", "--edge-mode"]}
    file = write(home / FILES["cline"], json.dumps({"mcpServers": {"cortex": {"transport": transport}}}))

    cortex("install", "--client", "cline")
    entry = json.loads(file.read_text())["mcpServers"]["cortex"]

    assert entry["command"] == sys.executable
    assert entry["args"][-1] == "--edge-mode"
    assert entry.get("transport") is None


@pytest.mark.parametrize("client", ["kiro", "antigravity"])
def test_project_entry_names_its_folder(home: Path, client: str) -> None:
    path = cortex("install", "--client", client, "--scope", "project")["files"][0]["path"]

    variables = json.loads(Path(path).read_text())["mcpServers"]["cortex"]["env"]

    assert str(home / "work") == variables["WORKSPACE_FOLDER_PATHS"]


def test_kiro_keeps_other_hooks(home: Path) -> None:
    cortex("install", "--client", "kiro", "--hooks")
    file = home / ".kiro/hooks/cortex.json"
    own = {"name": "mine", "trigger": "Stop", "action": {"type": "command", "command": "say done"}}
    file.write_text(json_edit.set_value(file.read_text(), ("hooks", 2), own))

    cortex("install", "--client", "kiro", "--no-keep")
    count = file.read_text().count("--no-keep")
    cortex("uninstall")

    assert count == 2
    assert json.loads(file.read_text()) == {"version": "v1", "hooks": [own]}


@pytest.mark.parametrize(
    ("client", "system", "environ", "path"),
    [
        ("opencode", "win32", {}, ".config/opencode/opencode.json"),
        ("opencode", "linux", {"OPENCODE_CONFIG_DIR": "x"}, "x/opencode.json"),
        ("opencode", "linux", {"OPENCODE_CONFIG": "x.json"}, "x.json"),
        ("copilot", "darwin", {"COPILOT_HOME": "x"}, "x/mcp-config.json"),
        ("cline", "linux", {"CLINE_DIR": "x"}, "x/data/settings/cline_mcp_settings.json"),
        ("cline", "linux", {"CLINE_DATA_DIR": "x"}, "x/settings/cline_mcp_settings.json"),
        ("cline", "linux", {"CLINE_MCP_SETTINGS_PATH": "x.json"}, "x.json"),
        ("zed", "linux", {"XDG_CONFIG_HOME": "x"}, "x/zed/settings.json"),
        ("zed", "darwin", {"XDG_CONFIG_HOME": "x"}, ".config/zed/settings.json"),
        ("zed", "win32", {}, "AppData/Roaming/Zed/settings.json"),
        ("kiro", "linux", {"KIRO_HOME": "x"}, "x/settings/mcp.json"),
        ("goose", "darwin", {}, ".config/goose/config.yaml"),
        ("goose", "win32", {}, "AppData/Roaming/Block/goose/config/config.yaml"),
        ("goose", "linux", {"GOOSE_PATH_ROOT": "x"}, "x/config/config.yaml"),
        ("amp", "win32", {}, ".config/amp/settings.json"),
        ("amp", "linux", {"AMP_SETTINGS_FILE": "x.json"}, "x.json"),
    ],
)
def test_locations(home: Path, client: str, system: str, environ: dict[str, str], path: str) -> None:
    machine = MachinePaths(home, home, {name: str(home / value) for name, value in environ.items()}, system)

    assert config_paths.choose_files_to_write(BY_NAME[client].servers.files, "user", machine) == [home / path]


@pytest.mark.parametrize(("client", "name"), [*FILES.items(), (None, ".copilot/hooks/cortex.json")])
def test_client_is_detected_by_its_own_files(home: Path, client: str | None, name: str) -> None:
    write(home / name, "")

    found = find_clients(MachinePaths(home, home, {"PATH": os.devnull}, "linux"))

    assert ([client] if client else []) == [host.name for host in found]


def test_print_writes_nothing(home: Path) -> None:
    before = sorted(home.rglob("*"))

    usual = json.loads(drive(["install", "--print", "--code", "--project", "shop"])[1])["mcpServers"]["cortex"]
    _, goose, note = drive(["install", "--print", "--client", "goose"])
    entries = cortex("install", "--print", "--client", "zed", "--scope", "project")["entries"]
    refused = run(["install", "--print", "--hooks", "--json"])

    assert [sys.executable, "memory,code"] == [usual["command"], usual["args"][-1]]
    assert usual["env"] == {"CORTEX_PROJECT": "shop"}
    assert sys.executable == yaml.safe_load(goose)["extensions"]["cortex"]["cmd"]
    assert str(home / FILES["goose"]) in note.decode()
    assert [entry["path"] for entry in entries] == [str(home / "work/.zed/settings.json")]
    assert "--dry-run" in refused.body["error"]["hint"]
    assert sorted(home.rglob("*")) == before
