"""Parsing the hook events that clients send."""

import json
import stat
from pathlib import Path

import pytest
from tests.hooks.homes import Home

from cortex.hooks import events
from cortex.integrations.clients import HOSTS


def test_every_installed_event_has_an_action() -> None:
    asked = {event for host in HOSTS for event in host.events}

    assert set() == {event for event in asked if events.get_action(event) is None}


@pytest.mark.parametrize(
    ("told", "environ", "caller"),
    [
        ({"transcript_path": "/t"}, {}, "claude-code"),
        ({"workspace_roots": ["/p"], "cursor_version": "3.20"}, {}, "cursor"),
        ({"transcript_path": "/t"}, {"CURSOR_VERSION": "3.20"}, "cursor"),
        ({"transcript_path": "/t", "timestamp": "2026-12-17T10:04:30Z"}, {}, "vscode"),
        ({"transcript_path": "/t", "timestamp": "2026-12-17T10:04:30Z"}, {"GEMINI_SESSION_ID": "1"}, "gemini"),
        ({"prompt_id": "1"}, {}, "windsurf"),
    ],
)
def test_caller_of_a_claude_code_hook_is_detected_from_the_payload(
    told: dict[str, object], environ: dict[str, str], caller: str
) -> None:
    assert caller == events.read("claude-code", "SessionStart", json.dumps(told).encode(), environ).host


@pytest.mark.parametrize(
    ("told", "folder"),
    [
        ({"cwd": "/project"}, "/project"),
        ({"cwd": "/home/ana/.cursor", "workspace_roots": ["/project", "/other"]}, "/project"),
        ({"workspace_roots": ["/c:/Users/ana/project"]}, "c:/Users/ana/project"),
        ({"workspace_roots": []}, "/from/environment"),
    ],
)
def test_session_folder_is_the_working_directory(told: dict[str, object], folder: str) -> None:
    said = b"\xef\xbb\xbf" + json.dumps(told).encode()

    assert Path(folder) == events.read("cursor", "stop", said, {"CLAUDE_PROJECT_DIR": "/from/environment"}).folder


def test_a_hook_uses_the_home_that_it_is_given(home: Home) -> None:
    home.store("Count blank lines")
    named = home.folder / "other"
    home.cortex_home.rename(named)

    told = home.run("hook", "codex", "SessionStart", "--home", str(named), stdin=b'{"session_id": "1"}')
    home.run("hook", "codex", "Nothing", "--home", str(named))

    assert "Count blank lines" in told
    assert "Nothing" in (named / "hooks" / "trouble.log").read_text()
    assert not home.cortex_home.exists()


def test_hook_files_are_accessible_only_to_their_owner(home: Home) -> None:
    home.hook("codex", "SessionEnd", session_id="1", prompt="Count blank lines")
    home.run("hook", "nobody", "SessionEnd")

    kept = [home.cortex_home, *(home.cortex_home / "hooks").rglob("*"), home.cortex_home / "hooks"]
    assert set() == {path for path in kept if path.exists() and stat.S_IMODE(path.stat().st_mode) & 0o077}
