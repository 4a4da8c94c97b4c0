"""Fixtures that run the command line with a temporary home folder."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import forked
from hook_timeouts import PATIENT_CORTEX

# Environment variables that relocate the configuration of AI clients.
CLIENT_FOLDER_VARIABLES = {
    "AMP_SETTINGS_FILE", "CLAUDE_CONFIG_DIR", "CLINE_DATA_DIR", "CLINE_DIR", "CLINE_MCP_SETTINGS_PATH", "CODEX_HOME",
    "COPILOT_HOME", "FLATPAK_XDG_CONFIG_HOME", "GEMINI_CLI_HOME", "GOOSE_PATH_ROOT", "KIRO_HOME", "OPENCODE_CONFIG",
    "OPENCODE_CONFIG_DIR", "XDG_CONFIG_HOME",
}  # fmt: skip

Process = Callable[..., "subprocess.CompletedProcess[bytes]"]


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A temporary home folder that contains the working directory."""
    for name in [*os.environ]:
        if (name.startswith(("CORTEX_", "_CORTEX_")) and name != "CORTEX_RESIDENT") or name in {
            "NO_COLOR",
            "COLUMNS",
            "LINES",
            *CLIENT_FOLDER_VARIABLES,
        }:
            monkeypatch.delenv(name)
    folder = tmp_path / "work"
    folder.mkdir()
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("USERPROFILE", str(tmp_path))
    monkeypatch.setenv("CORTEX_PROJECT", "here")
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.chdir(folder)
    return tmp_path


@pytest.fixture
def process() -> Process:
    """A function that runs `cortex` in a subprocess. `options` are those of `forked.run`."""

    def run(*argv: str, **options: Any) -> subprocess.CompletedProcess[bytes]:
        streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        if "input" in options:
            del streams["stdin"]
        program = PATIENT_CORTEX if argv[:1] == ("hook",) else (sys.executable, "-m", "cortex")
        return forked.run([*program, *argv], timeout=60, **{**streams, **options})

    return run
