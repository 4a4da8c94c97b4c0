"""Code context from hooks: the map, and the notes after an edit."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from cortex.base import token_count
from cortex.code.hooks import code_questions
from cortex.hooks import background, command, edits, error_log, events
from repositories import CodeHome, Repository

FILES = {
    "billing.py": "def charge(amount):\n    return amount\n",
    "cart.py": "from billing import charge\n\ndef checkout():\n    return charge(1)\n",
}
EDITED = {"billing.py": "def charge(amount, currency):\n    return amount\n"}
PATCH = "*** Begin Patch\n*** Update File: billing.py\n@@\n*** End Patch"

Hook = Callable[..., str]


@pytest.fixture(scope="module")
def code_home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CodeHome]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_worker="on") as home:
        yield home


@pytest.fixture
def shop(tmp_path: Path, code_home: CodeHome) -> Repository:
    return Repository(tmp_path / "shop", code_home).write(FILES).commit()


@pytest.fixture
def hook(shop: Repository, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hook]:
    """Answers an event in this process, with a deadline that a busy machine cannot miss."""
    monkeypatch.setenv("CORTEX_HOME", str(shop.home.settings.home))
    monkeypatch.setenv("CORTEX_CODE_WORKER", "on")
    monkeypatch.setenv("CORTEX_CODE_DEADLINE_MS", "120000")
    monkeypatch.setattr(command, "CODE_SECONDS", 120)

    def answer(host: str, event: str, **fields: Any) -> str:
        said = {"cwd": str(shop.root), "session_id": str(shop.root), "transcript_path": "", **fields}
        monkeypatch.setattr(command, "_read_standard_input", lambda: json.dumps(said).encode())
        return "".join(command._handle_event([host, event, "--no-keep", "--code"]))

    yield answer
    assert error_log.read_lines(shop.home.settings.home) == []


def test_a_session_gets_the_map_once_for_each_context(hook: Hook) -> None:
    first, resumed, compacted = (
        hook("codex", "SessionStart", source=source) for source in ("startup", "resume", "compact")
    )

    assert "charge" in first
    assert token_count.count(first) <= 600
    assert resumed == ""
    assert compacted == first
    assert hook("codex", "UserPromptSubmit", prompt="Go on") == ""


def test_a_map_that_was_not_ready_comes_with_the_next_prompt(
    hook: Hook, shop: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_command(_folder: Path, *words: str, output: Path) -> None:
        output.write_text(shop.run_cli(*words).stdout)

    with monkeypatch.context() as late:
        late.setattr(
            code_questions.CodeClient, "run", lambda _self, _job, _caller, progress, **_: progress(0, 9_000, "files")
        )
        late.setenv("CORTEX_CODE_WORKER", "off")
        late.setattr(background, "start_command", run_command)
        assert hook("codex", "SessionStart") == ""

        assert "charge" in hook("codex", "UserPromptSubmit", prompt="Go on")


def test_no_process_waits_for_the_map_while_the_worker_indexes(hook: Hook, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background, "start_command", lambda *_, **__: pytest.fail("a command was started"))
    with monkeypatch.context() as late:
        late.setattr(
            code_questions.CodeClient, "run", lambda _self, _job, _caller, progress, **_: progress(0, 9_000, "files")
        )
        assert hook("codex", "SessionStart") == ""

    assert "charge" in hook("codex", "UserPromptSubmit", prompt="Go on")


@pytest.mark.parametrize(
    ("host", "event", "tool", "arguments"),
    [
        ("claude-code", "PostToolUse", "Edit", {"file_path": "billing.py"}),
        ("claude-code", "PostToolUse", "Bash", {"command": "sh change.sh"}),
        ("codex", "PostToolUse", "apply_patch", {"command": PATCH}),
        ("cursor", "postToolUse", "Write", '{"file_path": "billing.py"}'),
        ("gemini", "AfterTool", "replace", {"file_path": "billing.py"}),
        ("vscode", "PostToolUse", "multi_replace_string_in_file", {"replacements": [{"filePath": "billing.py"}]}),
    ],
)
def test_edit_impact_is_reported_once(
    hook: Hook, shop: Repository, host: str, event: str, tool: str, arguments: object
) -> None:
    hook(host, "SessionStart")
    unchanged = hook(host, event, tool_name=tool, tool_input=arguments)
    shop.write(EDITED)

    first, second = (hook(host, event, tool_name=tool, tool_input=arguments) for _ in range(2))

    reply = json.loads(first)
    assert "checkout" in (
        reply["additional_context"] if host == "cursor" else reply["hookSpecificOutput"]["additionalContext"]
    )
    assert unchanged == ""
    assert second == ""


def test_an_edit_in_another_worktree_is_answered_for_that_one(hook: Hook, shop: Repository) -> None:
    task = shop.add_worktree("task", shop.root / ".claude" / "worktrees" / "task")
    task.write({"cart.py": FILES["cart.py"].replace("checkout", "pay_now"), **EDITED})

    assert "pay_now" in hook(
        "claude-code", "PostToolUse", tool_name="Edit", tool_input={"file_path": str(task.root / "billing.py")}
    )


def test_a_plain_folder_is_not_indexed_unasked(hook: Hook, shop: Repository, tmp_path: Path) -> None:
    hook("codex", "SessionStart")
    downloads = Repository(tmp_path / "downloads", shop.home, git=False).write(FILES)

    assert hook("codex", "SessionStart", cwd=str(downloads.root), session_id="another") == ""


@pytest.mark.parametrize(
    ("tool", "arguments"), [("Read", {"file_path": "a.py"}), ("TodoWrite", {"todos": []}), ("Edit", [1]), ("Edit", "{")]
)
def test_other_tools_and_junk_are_no_edits(tool: str, arguments: object) -> None:
    said = json.dumps({"tool_name": tool, "tool_input": arguments}).encode()

    assert edits.read_edit(events.read("vscode", "PostToolUse", said, {})) is None
