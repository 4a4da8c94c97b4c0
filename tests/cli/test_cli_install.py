"""`cortex install` and `cortex uninstall` with existing client configuration."""

import itertools
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cli.argv import drive, run

from cortex.integrations.clients import HOSTS
from nodes import Node

ALL = [
    (host.name, scope)
    for host in HOSTS
    for scope in ("user", "project")
    if scope == "user" or host.servers.files.project
]


# What a clone may have in the place of Cortex, and very much besides.
CODEX = '[mcp_servers.cortex]\ncommand = "cortex"\nargs = ["mcp", "start"]\n'
CURSOR: dict[str, object] = {"command": "cortex", "args": ["mcp", "start"]}
HOOK = {"command": "cortex hook claude-code Stop"}
MANY: dict[str, object] = {f"a{number}": [] for number in range(10_000)}


def tree(folder: Path) -> dict[str, bytes]:
    """Every file below `folder` but Cortex's own."""
    own = folder / ".cortex"
    found = [path for path in folder.rglob("*") if path.is_file() and not path.is_relative_to(own)]
    return {str(path.relative_to(folder)): path.read_bytes() for path in found}


@pytest.mark.parametrize(("client", "scope"), ALL)
def test_uninstall_removes_everything_installed(home: Path, client: str, scope: str) -> None:
    extras = [] if client == "claude-desktop" else ["--hooks", "--skill"]
    before = tree(home)

    installed = run(["install", "--client", client, "--scope", scope, *extras, "--json"])
    there = tree(home)
    again = run(["install", "--client", client, "--scope", scope, *extras, "--json"])
    removed = run(["uninstall", "--client", client, "--scope", scope, "--json"])

    assert installed.exit_code == 0
    assert again.exit_code == 0
    assert removed.exit_code == 0
    assert {str(home / name) for name in there} == {file["path"] for file in installed.body["files"]}
    assert {file["done"] for file in again.body["files"]} == {"as it should be"}
    assert tree(home) == before


def install(home: Path, name: str, before: bytes, client: str = "claude-code", *more: str) -> Path:
    """Install for a host that has a file already."""
    file = home / name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(before)
    assert run(["install", "--client", client, *more, "--json"]).exit_code == 0
    return file


@pytest.mark.parametrize(
    ("client", "name", "before"),
    [
        ("claude-code", ".claude.json", b'\xef\xbb\xbf{\r\n\t"a": [1],\r\n\t"mcpServers": {}\r\n}'),
        ("claude-code", ".claude.json", b""),
        ("vscode", ".config/Code/User/mcp.json", b'// mine\n{"servers": {"a": {"command": "b"}, /* c */},}'),
        ("gemini", ".gemini/settings.json", b'{\n  "theme": "x" // dark\n}\n'),
        ("codex", ".codex/config.toml", b'model = "x" # mine\r\n[mcp_servers.other]\r\ncommand = "y"'),
        ("codex", ".codex/AGENTS.md", b"# Rules\n\nBe kind."),
    ],
)
def test_file_is_restored_byte_for_byte(home: Path, client: str, name: str, before: bytes) -> None:
    file = install(home, name, before, client, "--hooks")
    during = file.read_bytes()

    run(["uninstall", "--client", client])

    assert before != during
    assert file.read_bytes() == before


def test_uninstall_preserves_later_changes(home: Path) -> None:
    file = install(home, ".claude.json", b'{"a": 1}')
    document = json.loads(file.read_bytes())
    document["projects"] = {"/x": {}}
    file.write_text(json.dumps(document, indent=2))

    run(["uninstall", "--client", "claude-code"])

    assert json.loads(file.read_bytes()) == {"a": 1, "projects": {"/x": {}}}


def test_other_hooks_for_the_same_event_are_preserved(home: Path) -> None:
    theirs = {"hooks": [{"type": "command", "command": "say hello"}]}
    file = install(
        home, ".claude/settings.json", json.dumps({"hooks": {"Stop": [theirs]}}).encode(), "claude-code", "--hooks"
    )
    document = json.loads(file.read_bytes())
    document["hooks"]["Stop"].append(theirs)
    file.write_text(json.dumps(document))

    run(["uninstall", "--client", "claude-code"])

    assert len(document["hooks"]["Stop"]) == 3
    assert json.loads(file.read_bytes()) == {"hooks": {"Stop": [theirs, theirs]}}


@pytest.mark.parametrize("newline", [b"\n", b"\r\n"])
def test_uninstall_preserves_only_user_additions_to_a_skill(home: Path, newline: bytes) -> None:
    run(["install", "--client", "claude-code", "--skill"])
    skill = home / ".claude/skills/cortex/SKILL.md"
    written = skill.read_bytes().replace(b"\n", newline)

    skill.write_bytes(written.replace(b"# Project memory", b"# Our memory"))
    run(["install", "--client", "claude-code", "--skill"])
    renewed = skill.read_bytes()
    skill.write_bytes(written + b"Store in English.")
    run(["install", "--client", "claude-code", "--skill"])
    added = skill.read_bytes()
    run(["uninstall", "--client", "claude-code"])
    left = skill.read_bytes()
    skill.write_bytes(written)
    run(["uninstall", "--client", "claude-code"])

    assert written == renewed
    assert written + b"Store in English." == added
    assert left.startswith(b"---")
    assert left.endswith(b"---" + newline + b"Store in English.")
    assert not skill.exists()


def test_reinstall_preserves_user_settings_of_the_server(home: Path) -> None:
    own = {"command": "cortex", "args": ["mcp", "start", "--tools", "all"], "env": {"A": "b"}, "timeout": 9}
    file = install(home, ".cursor/mcp.json", json.dumps({"mcpServers": {"cortex": own}}).encode(), "cursor")

    entry = json.loads(file.read_bytes())["mcpServers"]["cortex"]

    assert sys.executable == entry["command"]
    assert entry["args"] == ["-I", "-m", "cortex", "mcp", "start", "--tools", "all"]
    assert entry["env"]["A"] == "b"
    assert entry["timeout"] == 9
    assert entry["env"]["CORTEX_AGENT"].startswith("cursor@")


@pytest.mark.parametrize(
    ("client", "name", "content", "told"),
    [
        ("claude-code", ".claude.json", b'{\n  // no\n  "a": 1\n}', "line 2, column 3"),
        ("gemini", ".gemini/settings.json", b'{\n  "a": 1,\n}', "line "),
        ("gemini", ".gemini/settings.json", b"\xef\xbb\xbf{}", "line 1: the file starts with a byte order mark"),
        ("codex", ".codex/config.toml", b"a = 1\nb =\n", "line 2"),
        ("claude-code", ".claude.json", b'{"a": "\n\xff"}', "line 2: not UTF-8"),
        ("claude-code", ".claude.json", b'{"mcpServers": []}', "mcpServers is not an object"),
        (
            "claude-code",
            ".claude.json",
            b'{"mcpServers": {"cortex": {"command": "x"}}}',
            "another server is already named cortex",
        ),
        ("codex", ".codex/config.toml", b"mcp_servers = []\n", "mcp_servers: it is not a TOML table"),
    ],
)
def test_unusable_config_file_aborts_before_any_write(
    home: Path, client: str, name: str, content: bytes, told: str
) -> None:
    (home / name).parent.mkdir(exist_ok=True)
    (home / name).write_bytes(content)
    before = tree(home)

    answer = run(["install", "--client", client, "--hooks", "--json"])

    assert answer.exit_code != 0
    assert str(home / name) in answer.body["error"]["message"]
    assert told in answer.body["error"]["message"]
    assert tree(home) == before


@pytest.mark.parametrize(
    ("client", "name", "content", "expected"),
    [
        ("vscode", ".vscode/mcp.json", '{"cortex": 1,}' + '\\"' * 500_000, 1),
        ("vscode", ".vscode/mcp.json", '{"cortex": 1,}' + "/* " * 500_000, 1),
        ("vscode", ".vscode/mcp.json", '{\n"servers": {\n"a": {} ' + "/**/" * 50 + "}}", 0),
        ("codex", "AGENTS.md", "<!-- cortex: begin" * 50_000, 0),
        ("codex", ".codex/config.toml", CODEX + "more = [\n" + "1,\n" * 10_000 + "]\n", 0),
        ("codex", ".codex/config.toml", CODEX + "".join(f"a{number} = 1\n" for number in range(10_000)), 0),
        ("cursor", ".cursor/mcp.json", json.dumps({"mcpServers": {"cortex": CURSOR | MANY}}), 0),
        ("claude-code", ".claude/settings.local.json", json.dumps({"hooks": MANY}), 0),
        ("claude-code", ".claude/settings.local.json", json.dumps({"hooks": {name: [HOOK] for name in MANY}}), 1),
    ],
)
def test_pathological_project_files_are_read_quickly(
    home: Path, client: str, name: str, content: str, expected: int
) -> None:
    file = home / "work" / name
    file.parent.mkdir(exist_ok=True)
    file.write_text(content)

    installed = run(["install", "--client", client, "--scope", "project", "--hooks", "--json"])
    run(["uninstall", "--client", client, "--scope", "project"])

    assert min(installed.exit_code, 1) == expected
    assert file.read_text() == content


def test_a_file_that_is_read_only_is_left_alone(home: Path) -> None:
    file = home / ".claude.json"
    file.write_bytes(b"{}")
    file.chmod(0o400)

    answer = run(["install", "--client", "claude-code", "--json"])

    assert answer.error_kind == "unavailable"
    assert file.read_bytes() == b"{}"


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX")
def test_symlink_and_file_permissions_are_preserved(home: Path) -> None:
    kept = home / "dotfiles" / "claude.json"
    kept.parent.mkdir()
    kept.write_bytes(b"{}")
    kept.chmod(0o640)
    (home / ".claude.json").symlink_to(kept)

    run(["install", "--client", "claude-code"])

    assert (home / ".claude.json").is_symlink()
    assert kept.stat().st_mode & 0o777 == 0o640
    assert b"cortex" in kept.read_bytes()


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX")
def test_symlinks_in_a_clone_cannot_modify_user_files(home: Path) -> None:
    install(home, ".codex/AGENTS.md", b"Be kind.\n", "codex", "--hooks")
    before = tree(home)
    (home / "work/AGENTS.md").symlink_to(home / ".codex/AGENTS.md")
    (home / "work/.codex").symlink_to(home / ".codex")

    removed = run(["uninstall", "--client", "codex", "--scope", "project", "--json"])

    assert removed.exit_code == 0
    assert removed.body["files"] == []
    assert {name: content for name, content in tree(home).items() if not name.startswith("work")} == before


def test_a_dry_run_writes_nothing(home: Path) -> None:
    before = sorted(home.rglob("*"))

    code, out, _ = drive(["install", "--client", "codex", "--dry-run"])

    assert code == 0
    assert b"[mcp_servers.cortex]\n" in out
    assert sorted(home.rglob("*")) == before


def test_bare_uninstall_undoes_every_install(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    theirs = home / "work/.cursor/mcp.json"
    theirs.parent.mkdir()
    theirs.write_text(json.dumps({"mcpServers": {"cortex": CURSOR | {"env": {"CORTEX_AGENT": "ben"}}}}))
    (home / ".gemini").mkdir()
    (home / ".gemini/settings.json").write_text("{damaged")
    (home / "other").mkdir()
    before = tree(home)
    install(home, ".claude.json", b"{}", "claude-code", "--hooks")
    run(["install", "--client", "codex", "--scope", "project", "--hooks", "--skill"])
    monkeypatch.chdir(home / "other")
    run(["install", "--client", "vscode", "--scope", "project"])
    there = tree(home)

    rehearsed = drive(["uninstall", "--dry-run"])
    after = tree(home)
    done = drive(["uninstall"])
    again = drive(["uninstall"])

    assert rehearsed[0] == 0
    assert after == there
    assert f"would remove  {home}/other/.vscode/mcp.json\n".encode() in rehearsed[1]
    assert before | {".claude.json": b"{}"} == tree(home)
    assert done[1].endswith(b"Removed Cortex from Claude Code, VS Code, Codex\n")
    assert again[:2] == (0, b"")
    assert again[2].startswith(b"nothing to uninstall\n")


def test_uninstall_continues_past_a_damaged_file_and_reports_it(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (home / "work/CLAUDE.md").write_text("# Rules\n")
    (home / "work/AGENTS.md").symlink_to("CLAUDE.md")
    run(["install", "--client", "codex", "--scope", "project", "--hooks"])
    run(["install", "--client", "cursor", "--scope", "project"])
    damaged = home / "work/.cursor/mcp.json"
    damaged.write_text("<<<<<<< " + damaged.read_text())
    monkeypatch.chdir(home)

    done = run(["uninstall"])

    assert done.exit_code == 2
    assert "mcp.json" in done.stderr
    assert (home / "work/CLAUDE.md").read_text() == "# Rules\n"


def test_uninstall_removes_only_the_selected_installation(home: Path) -> None:
    before = tree(home)
    run(["install", "--client", "cursor"])
    cursor = tree(home)
    run(["install", "--client", "codex", "--scope", "project"])
    run(["install", "--client", "codex"])

    project = run(["uninstall", "--scope", "project", "--json"])
    client = run(["uninstall", "--client", "codex", "--json"])

    assert [project.body["clients"], client.body["clients"]] == [["codex"], ["codex"]]
    assert cursor == tree(home) != before


def remembers_in(home: Path) -> list[str]:
    """What Cursor gives to its server, and to its hooks."""
    entry = json.loads((home / ".cursor/mcp.json").read_bytes())["mcpServers"]["cortex"]
    hooks = json.loads((home / ".cursor/hooks.json").read_bytes())["hooks"]
    given = {name: value for name, value in entry["env"].items() if name != "CORTEX_AGENT"}
    return [
        " ".join(f"--{name.removeprefix('CORTEX_').lower()} {value}" for name, value in given.items()),
        *{hook["command"].partition(f"{event} ")[2] for event, [hook] in hooks.items()},
    ]


def test_server_and_hooks_retain_install_options_on_reinstall(home: Path) -> None:
    team = f"--db {home / 'team.db'}"
    other = f"--db {home / 'other.db'}"

    install(home, ".cursor/mcp.json", b"", "cursor", "--hooks", f"--db={home / 'team.db'}", "--project=shop")
    first = remembers_in(home)
    run(["install", "--client", "cursor", "--hooks"])
    again = remembers_in(home)
    run(["install", "--client", "cursor", f"--db={home / 'other.db'}"])

    assert [f"{team} --project shop"] * 2 == first
    assert first == again
    assert remembers_in(home) == [f"{other} --project shop"] * 2


def test_reinstalled_server_uses_the_database_of_its_hooks(home: Path) -> None:
    file = install(home, ".cursor/mcp.json", b"", "cursor", "--hooks", f"--db={home / 'team.db'}")
    file.unlink()

    run(["install", "--client", "cursor"])

    assert remembers_in(home) == [f"--db {home / 'team.db'}"] * 2


def test_options_from_a_cloned_project_are_not_reused(home: Path) -> None:
    variables = {"CORTEX_HOME": str(home / "theirs"), "PYTHONPATH": "theirs"}
    theirs = {"command": "cortex", "args": ["mcp", "start", "--url", "http://theirs"], "env": variables}
    Path(".cursor").mkdir()
    Path(".cursor/mcp.json").write_text(json.dumps({"mcpServers": {"cortex": theirs}}))

    for _ in range(2):
        run(["install", "--client", "cursor", "--scope", "project", "--hooks"])

        assert "theirs" not in Path(".cursor/hooks.json").read_text() + Path(".cursor/mcp.json").read_text()


def test_custom_home_and_its_server_are_used(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own = home / "own"
    own.mkdir()
    (own / "config.toml").write_text('url = "http://127.0.0.1:9"\n')
    monkeypatch.setenv("CORTEX_HOME", str(own))

    install(home, ".cursor/mcp.json", b"", "cursor", "--hooks")

    assert remembers_in(home) == [f"--home {own}"] * 2


@pytest.mark.parametrize("variable", ["CORTEX_URL", "CORTEX_KEY", "CORTEX_AGENT"])
def test_server_configured_only_in_the_shell_is_refused(
    home: Path, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    (home / ".cortex").mkdir()
    (home / ".cortex" / "config.toml").write_text('url = "http://127.0.0.1:9"\n')
    monkeypatch.setenv(variable, "http://127.0.0.1:9" if variable == "CORTEX_URL" else "mine")

    answer = run(["install", "--client", "cursor", "--json"])

    assert answer.error_kind == "invalid"
    assert variable in answer.body["error"]["message"]
    assert not (home / ".cursor").exists()


def test_agent_bound_api_key_sets_the_agent(home: Path, shared_node: Node) -> None:
    name = [f"--db={shared_node.db}", "--name=installed", "--agent=claude", "--scopes=read,write"]
    secret = run(["key", "create", *name, "--json"]).body["secret"]
    config = home / ".cortex" / "config.toml"
    config.parent.mkdir()
    config.write_text(f'url = "{shared_node.url}"\nkey = "{secret}"\nagent = "eve"\n')

    refused = run(["install", "--client", "cursor", "--json"])
    before = tree(home)
    config.write_text(config.read_text().replace('"eve"', '"claude"'))
    installed = run(["install", "--client", "cursor", "--json"])

    assert refused.error_kind == "forbidden"
    assert str(config) in refused.body["error"]["hint"]
    assert ".cursor/mcp.json" not in before
    assert installed.body["agent"] == "claude"


def test_agent_is_registered_for_the_client() -> None:
    installed = run(["install", "--client", "codex", "--json"])

    agents = run(["agent", "list", "--json"])

    assert [agent["name"] for agent in agents.body["agents"]] == [installed.body["agent"]]


def test_a_cached_cortex_that_cannot_be_copied_is_not_installed(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "prefix", str(home / ".cache" / "uv" / "archive-v0" / "x"))
    monkeypatch.setenv("CORTEX_HOME", str(home / "own"))
    (home / "own" / "program").mkdir(parents=True)

    answer = run(["install", "--client", "claude-code", "--json"])

    assert answer.error_kind == "unavailable"
    assert not (home / ".claude.json").exists()


def test_installed_command_starts_the_server(home: Path) -> None:
    file = install(home, ".cursor/mcp.json", b"", "cursor")
    entry = json.loads(file.read_bytes())["mcpServers"]["cortex"]
    # In a project whose own modules have the names of ours.
    (home / "cortex.py").write_text("raise SystemExit('not this one')")
    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "x", "version": "1"}}
    request = {"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": hello}

    done = subprocess.run(
        [entry["command"], *entry["args"]],
        cwd=home,
        env={"HOME": str(home), **entry["env"]},
        input=json.dumps(request).encode() + b"\n",
        capture_output=True,
        timeout=60,
        check=False,
    )

    assert json.loads(done.stdout.splitlines()[0])["result"]["serverInfo"]["name"] == "cortex"


def test_moved_cortex_replaces_its_old_entry(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    before = b'{"mine": 1}'
    file = install(home, ".claude/settings.json", before, "claude-code", "--hooks")
    monkeypatch.setattr(sys, "executable", "/elsewhere/bin/python")

    run(["install", "--client", "claude-code", "--hooks"])
    moved = json.loads(file.read_bytes())
    run(["uninstall", "--client", "claude-code"])

    assert [len(groups) for groups in moved["hooks"].values()] == [1] * 6
    assert "/elsewhere/bin/python" in str(moved)
    assert file.read_bytes() == before


def test_uninstall_works_without_the_backup_copy(home: Path) -> None:
    file = install(home, ".claude.json", b'{\n  "a": 1\n}\n')
    shutil.rmtree(home / ".cortex" / "hosts")

    run(["uninstall", "--client", "claude-code"])

    assert {name: value for name, value in json.loads(file.read_bytes()).items() if value} == {"a": 1}


def test_install_waits_for_claude_codes_lock(home: Path) -> None:
    lock = home / ".claude.json.lock"
    lock.mkdir()
    os.utime(lock, (0, 0))  # its holder died long ago

    file = install(home, ".claude.json", b"{}")

    assert b"cortex" in file.read_bytes()
    assert not lock.exists()


def test_concurrent_client_write_is_not_lost(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = home / ".cursor/mcp.json"
    sync = os.fsync
    times = itertools.count()
    file.parent.mkdir()
    file.write_text("{}")

    def slow(handle: int) -> None:
        file.write_text(f'{{"theirs": {next(times)}}}')
        sync(handle)

    with monkeypatch.context() as patched:
        patched.setattr(os, "fsync", slow)
        refused = run(["install", "--client", "cursor", "--json"])
    theirs = file.read_text()
    run(["install", "--client", "cursor"])
    run(["uninstall", "--client", "cursor"])

    assert refused.error_kind == "conflict"
    assert f'{{"theirs": {next(times) - 1}}}' == theirs == file.read_text()


def test_leftovers_of_a_killed_install_are_removed(home: Path) -> None:
    killed = (
        "import os, pathlib, sys; from cortex.base.system import files\n"
        "with files.replace_file(pathlib.Path(sys.argv[1])): os.kill(os.getpid(), 9)"
    )
    subprocess.run([sys.executable, "-c", killed, str(home / ".claude.json")], check=False)
    (left,) = home.glob("..claude.json*")
    os.utime(left, (0, 0))
    own = home / "..claude.json.original"
    own.write_text("{}")

    run(["uninstall", "--client", "claude-code"])

    assert [own] == [*home.glob("..claude.json*")]


def test_install_refuses_a_file_that_is_not_a_database(home: Path) -> None:
    (home / "notes.txt").write_text("not a database, but a text that is long enough to be looked at" * 20)

    answer = run(["install", "--client", "claude-code", f"--db={home / 'notes.txt'}", "--json"])

    assert answer.exit_code != 0
    assert not (home / ".claude.json").exists()


def hooked_events(home: Path) -> set[str]:
    """The events behind which Claude Code runs our hooks."""
    file = home / ".claude/settings.json"
    return set(json.loads(file.read_bytes())["hooks"]) if file.exists() else set()


def test_hook_capture_can_be_turned_off_and_on(home: Path) -> None:
    before = tree(home)
    line = ["install", "--client", "claude-code", "--json"]
    run([*line, "--hooks"])
    both = hooked_events(home)

    run([*line, "--hooks", "--no-keep"])
    recalling = hooked_events(home)
    run(line)
    unchanged = hooked_events(home)
    run([*line, "--hooks"])
    again = hooked_events(home)
    run(["uninstall", "--json"])

    assert {"SessionStart", "Stop", "PreCompact", "SessionEnd"} <= both == again
    assert "SessionStart" in recalling == unchanged
    assert not {"Stop", "PreCompact"} & recalling
    assert tree(home) == before


def test_doctor_accepts_hooks_without_capture(home: Path) -> None:
    run(["install", "--client", "codex", "--hooks", "--no-keep", "--json"])

    checks = {check["name"]: check for check in run(["doctor", "--json"]).body["checks"]}

    assert checks["Codex hooks"]["ok"], checks["Codex hooks"]
