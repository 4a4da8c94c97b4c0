"""The hook input and replies of Copilot CLI and Kiro, and damaged input from any client."""

import json

import pytest
from tests.hooks.homes import Home, read_session_log

from cortex.hooks import events


def test_kiro_gets_plain_text(home: Home) -> None:
    home.store("Orders ship on Friday")

    reply = home.answer("kiro", "SessionStart")

    assert "Orders ship on Friday" in reply
    assert not reply.startswith("{")


@pytest.mark.parametrize(
    ("argument", "payload", "expected"),
    [
        ("vscode", {"timestamp": "now"}, "copilot"),
        ("claude-code", {"timestamp": "now"}, "copilot"),
        ("claude-code", {"transcript_path": ""}, "claude-code"),
    ],
)
def test_copilot_is_recognized_in_the_hooks_of_others(argument: str, payload: dict[str, str], expected: str) -> None:
    assert events.read(argument, "Stop", json.dumps(payload).encode(), {"COPILOT_CLI": "1"}).host == expected


def test_copilot_transcript_has_only_the_users_prompts(home: Home) -> None:
    path = home.folder / ".copilot/session-state/a-1/events.jsonl"
    path.parent.mkdir(parents=True)
    lines = [
        {"type": "user.message", "data": {"content": "Fix it", "transformedContent": "Now: Fix it"}},
        {"type": "user.message", "data": {"content": "Read the skill", "source": "skill-pdf"}},
        {"type": "tool.execution_start", "data": {"toolCallId": "1", "toolName": "edit", "arguments": {"path": "a"}}},
        {"type": "tool.execution_complete", "data": {"toolCallId": "1", "success": True}},
        {"type": "assistant.message", "data": {"content": "Fixed."}},
        {"type": "assistant.message", "agentId": "helper", "data": {"content": "Aside."}},
    ]
    path.write_text("\n".join(map(json.dumps, lines)))

    event = events.read("copilot", "SessionEnd", b'{"session_id": "a-1"}', home.environ | {"COPILOT_HOME": ""})
    log = read_session_log(path)

    assert str(path) == event.transcript
    assert log.prompts == ["Fix it"]
    assert [*log.files] == ["a"]
    assert log.turns[-1].answer == "Fixed."


def test_two_byte_order_marks_and_half_an_emoji_are_accepted() -> None:
    data = b"\xef\xbb\xbf" * 2 + rb'{"prompt": "a \ud83d"}'

    assert events.read("cursor", "beforeSubmitPrompt", data, {}).prompt == "a \ufffd"
