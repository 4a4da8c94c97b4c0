"""`cortex install --code`: tools and hooks for every client, also in the worktrees that they make."""

import json
import os
import subprocess
from pathlib import Path

import pytest
from tests.cli.argv import drive
from tests.cli.conftest import CLIENT_FOLDER_VARIABLES

from cortex.integrations.clients import HOSTS, ClientProgram
from repositories import Repository


@pytest.fixture(autouse=True)
def _in_repository(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(repository.root)
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, repository.home.environ[name])
    for name in CLIENT_FOLDER_VARIABLES:
        monkeypatch.delenv(name, raising=False)


def cortex(line: str) -> None:
    code, _, complaint = drive(line.split())
    assert code == 0, complaint


def read_files(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and ".cortex" not in path.parts}


@pytest.mark.parametrize("host", HOSTS, ids=lambda host: host.name)
def test_client_has_code_tools_and_hooks_until_uninstalled(host: ClientProgram, tmp_path: Path) -> None:
    before = read_files(tmp_path)

    cortex(f"install --client {host.name} --code")
    installed = read_files(tmp_path)
    cortex(f"install --client {host.name}")
    again = read_files(tmp_path)
    cortex("uninstall")

    text = b"".join(installed.values()).decode()
    assert '"memory,code"' in text
    assert host.edit_hook is None or f"hook {host.name} {host.edit_hook.event} --no-keep --code" in text
    assert again == installed
    assert read_files(tmp_path) == before


@pytest.mark.parametrize(
    ("own", "expected"),
    [
        ("--tools trust", "--tools trust,code"),
        ("--tools=all", "--tools=all"),
        ("--edge-mode", "--edge-mode --tools memory,code"),
    ],
)
def test_existing_server_tools_are_preserved(own: str, expected: str) -> None:
    file = Path.home() / ".claude.json"
    file.write_text(
        json.dumps({"mcpServers": {"cortex": {"command": "cortex", "args": ["mcp", "start", *own.split()]}}})
    )

    cortex("install --client claude-code --code")

    assert " ".join(json.loads(file.read_text())["mcpServers"]["cortex"]["args"]).endswith(f"start {expected}")


def test_project_files_reach_new_worktrees_until_the_last_uninstall(
    repository: Repository,
) -> None:
    repository.write({".worktreeinclude": ".env", ".cursor/worktrees.json": '{"setup-worktree": ["true"]}'}).commit()
    worktree = repository.add_worktree("task")
    before = read_files(repository.root)

    cortex("install --client claude-code --client codex --client cursor --code --scope project")
    cortex("uninstall --client claude-code")
    included = repository.git("ls-files", "--others", "--ignored", "--exclude-from=.worktreeinclude").split()
    copied = repository.git("check-ignore", *included).split()
    for command in json.loads(Path(".cursor/worktrees.json").read_text())["setup-worktree"]:
        subprocess.run(
            ["sh", "-c", command],
            cwd=worktree.root,
            env=os.environ | {"ROOT_WORKTREE_PATH": str(repository.root)},
            check=True,
        )
    cortex("uninstall")

    assert copied == [".codex/config.toml", ".codex/hooks.json"]
    assert "postToolUse" in (worktree.root / ".cursor" / "hooks.json").read_text()
    assert read_files(repository.root) == before


def test_earlier_install_is_offered_the_shell_hook_and_gets_it() -> None:
    cortex("install --client claude-code --code")
    file = Path.home() / ".claude" / "settings.json"
    earlier = json.loads(file.read_text())
    (group,) = earlier["hooks"].pop("PreToolUse")
    file.write_text(json.dumps(earlier))

    _, report, _ = drive(["doctor"])
    cortex("install --client claude-code --hooks --no-keep")

    assert group["matcher"] == "Bash|PowerShell"
    assert "the Cortex hook is missing for PreToolUse" in " ".join(report.decode().split())
    assert json.loads(file.read_text())["hooks"]["PreToolUse"] == [group]
