"""The hook commands that Cortex writes on Windows, run by the shells that clients use there."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from cortex.integrations import clients, hooks_entry
from cortex.integrations.mcp_entry import LaunchCommand
from suites import needs

POWERSHELL = shutil.which("pwsh")
SHELLS = [
    pytest.param(["bash", "-c"], id="bash"),
    pytest.param(
        [POWERSHELL, "-NoProfile", "-Command"],
        id="powershell",
        marks=needs("PowerShell", POWERSHELL, "make powershell"),
    ),
]


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("name", ["Program Files (x86)", "O'Neil&Zoë", "$it's `a`;b"])
def test_windows_hook_command_keeps_its_words_and_input(tmp_path: Path, shell: list[str], name: str) -> None:
    program = tmp_path / name / "cortex"
    program.parent.mkdir()
    program.write_text(f"#!{sys.executable}\nimport json, sys\nprint(json.dumps([*sys.argv[1:], input()]))\n")
    program.chmod(0o700)
    # Backslashes make Cortex write the command for Windows.
    launch = LaunchCommand((str(program).replace("/", "\\"),), "agent", {"home": f"C:\\{name}\\data"})
    host = clients.BY_NAME["codex"]
    path = tmp_path / "hooks.json"
    text = hooks_entry.build_hooks_edit(host, path, launch).put("{}")
    line = json.loads(text)["hooks"]["Stop"][0]["hooks"][0]["command"]

    output = subprocess.check_output([*shell, line], input=b"event")

    assert json.loads(output) == ["hook", "codex", "Stop", "--home", f"C:/{name}/data", "event"]
    assert hooks_entry.split_words(line)[0] == str(program)
    assert hooks_entry.read_installed_commands(host, path, text)["Stop"] == line


def list_hook_commands(client: str, program: str) -> dict[str, str]:
    host = clients.BY_NAME[client]
    launch = LaunchCommand((program,), "agent", code=True)
    text = hooks_entry.build_hooks_edit(host, Path("hooks.json"), launch).put("{}")
    return hooks_entry.read_installed_commands(host, Path("hooks.json"), text)


@pytest.mark.parametrize("client", ["copilot", "vscode", "gemini", "kiro"])
def test_hooks_succeed_without_their_program(client: str) -> None:
    for line in list_hook_commands(client, "/deleted/cortex").values():
        assert subprocess.check_output(["sh", "-c", line]) == b""


@pytest.mark.parametrize("shell", SHELLS)
def test_windows_hook_succeeds_without_its_program(shell: list[str]) -> None:
    line = list_hook_commands("copilot", "C:\\deleted\\cortex")["PreToolUse"]

    assert subprocess.run([*shell, line], check=False).returncode == 0
    assert hooks_entry.split_words(line) == ["C:/deleted/cortex", "hook", "copilot", "PreToolUse", "--code"]


@pytest.mark.parametrize(("variable", "code"), [("COPILOT_CLI", 0), ("CURSOR_VERSION", 1)])
def test_a_borrowed_hook_exits_as_its_client_needs(variable: str, code: int) -> None:
    line = list_hook_commands("claude-code", "/deleted/cortex")["PreToolUse"]

    assert code == subprocess.run(["/bin/sh", "-c", line], env={variable: "1"}, check=False).returncode


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize(
    ("own_code", "variable", "code"),
    [(None, "COPILOT_CLI", 0), (None, "CURSOR_VERSION", 1), (1, "CURSOR_VERSION", 1), (0, "CLAUDECODE", 0)],
)
def test_a_borrowed_windows_hook_exits_as_its_client_needs(
    tmp_path: Path, shell: list[str], own_code: int | None, variable: str, code: int
) -> None:
    program = tmp_path / "cortex"
    if own_code is not None:
        program.write_text(f"#!/bin/sh\nexit {own_code}\n")
        program.chmod(0o700)
    line = list_hook_commands("claude-code", str(program).replace("/", "\\"))["PreToolUse"]

    assert code == subprocess.run([*shell, line], env=os.environ | {variable: "1"}, check=False).returncode
    assert hooks_entry.split_words(line)[-1] == "--code"
