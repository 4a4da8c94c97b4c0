"""Extraction of messages from Claude Code, Cursor, Codex and Gemini CLI transcripts. These formats are not stable."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec

# Claude Code records a prompt that starts with this text when the user interrupts it.
INTERRUPTED = "[Request interrupted"
# Claude Code names this model in answers that it writes itself. Its hook events have only the text of such an answer.
_NO_MODEL = "<synthetic>"
NO_RESPONSE = "No response requested."
# If the user rejects a tool call and explains why, Claude Code puts the explanation into the tool's result.
REJECTED = "The user doesn't want to proceed with this tool use."
_FEEDBACK = "To tell you how to proceed, the user said:"
# It puts this text of its own there if the user wants to discuss a question.
_CLARIFICATION = "The user wants to clarify these questions."

# Only these line types are messages. Claude Code's API request logs also have `message`, but repeat prompts.
_SPEAKER_KINDS = frozenset({"user", "assistant", "gemini", "model"})

_CODEX_ROLES = {
    "UserMessage": "user",
    "user_message": "user",
    "AgentMessage": "assistant",
    "agent_message": "assistant",
}


class TranscriptMessage(NamedTuple):
    """A message's role and its content, which is a string or a list of parts.

    `aside` marks messages from a subagent or the client itself. Codex writes each message twice: as displayed, and
    `raw` as the model received it. Raw prompts include text that Codex added.
    """

    role: str
    content: object
    aside: bool = False
    raw: bool = False


def find_message(line: Mapping[str, Any]) -> TranscriptMessage | None:
    message = line.get("message")
    payload = line.get("payload")
    kind = str(line.get("type", line.get("role")))
    if isinstance(payload, Mapping):
        return _find_codex_message(payload)
    if isinstance(attachment := line.get("attachment"), Mapping) and attachment.get("type") == "queued_command":
        return _read_queued_prompt(attachment, is_sidechain=bool(line.get("isSidechain")))
    if isinstance(message, Mapping):
        if kind not in _SPEAKER_KINDS:
            return None
        aside = any(map(line.get, ("isSidechain", "isMeta", "isCompactSummary", "isApiErrorMessage")))
        aside = aside or message.get("model") == _NO_MODEL
        return TranscriptMessage("user" if kind == "user" else "assistant", message.get("content"), aside=aside)
    if kind in _SPEAKER_KINDS:
        # Gemini CLI sets `displayContent` if it expanded file contents into the prompt.
        content = next(filter(None, map(line.get, ("displayContent", "content", "text", "message"))), None)
        return TranscriptMessage("user" if kind == "user" else "assistant", content)
    return _find_codex_message(line)  # early Codex versions did not wrap their messages


def _read_queued_prompt(queued: Mapping[str, Any], *, is_sidechain: bool) -> TranscriptMessage:
    """Read a prompt typed while Claude Code was busy. Like notifications, it is stored as an attachment."""
    origin = queued.get("origin")
    sender = origin.get("kind", "human") if isinstance(origin, Mapping) else "human"
    is_typed = sender == "human" and queued.get("commandMode", "prompt") == "prompt"
    aside = not is_typed or is_sidechain or bool(queued.get("isMeta"))
    return TranscriptMessage("user", queued.get("prompt"), aside=aside)


def _find_codex_message(payload: Mapping[str, Any]) -> TranscriptMessage | None:
    if payload.get("type") == "message":
        role = str(payload.get("role"))
        return TranscriptMessage(role, payload.get("content"), aside=role not in {"user", "assistant"}, raw=True)
    item = payload.get("item") if payload.get("type") == "item_completed" else payload
    if isinstance(item, Mapping) and (speaker := _CODEX_ROLES.get(str(item.get("type")))):
        return TranscriptMessage(speaker, item.get("content", item.get("message")))
    return None


def list_feedback(content: object) -> list[str]:
    """Return the texts that the user typed when rejecting tool calls."""
    results = (part.get("content") for part in list_objects(content) if part.get("is_error"))
    rejections = (result for result in results if isinstance(result, str) and result.startswith(REJECTED))
    texts = (rejection.partition(_FEEDBACK)[2].strip() for rejection in rejections)
    return [text for text in texts if not text.startswith(_CLARIFICATION)]


def list_tool_calls(line: Mapping[str, Any]) -> list[tuple[str, str, Any]]:
    """Return the id, tool name and arguments of each call that a line starts. Codex's calls get no id."""
    payload = line.get("payload")
    if isinstance(payload, Mapping) and payload.get("type") in ("function_call", "custom_tool_call"):
        arguments = payload.get("input") or payload.get("arguments")
        if isinstance(arguments, str) and arguments.startswith("{"):
            with suppress(msgspec.DecodeError, RecursionError):
                arguments = msgspec.json.decode(arguments)
        return [("", get_text(payload, "name"), arguments)]
    calls = list_objects(line.get("toolCalls"))
    if (message := find_message(line)) and not message.aside:
        calls += [part for part in list_objects(message.content) if part.get("type") == "tool_use"]
    return [(get_text(call, "id"), get_text(call, "name"), call.get("input", call.get("args"))) for call in calls]


def count_rolled_back(line: Mapping[str, Any]) -> int:
    """Return the number of turns that a line of Codex takes back."""
    payload = line.get("payload")
    if not isinstance(payload, Mapping) or payload.get("type") != "thread_rolled_back":
        return 0
    count = payload.get("num_turns")
    return max(count, 0) if isinstance(count, int) else 0


def get_text(value: Mapping[str, Any], *keys: str) -> str:
    """Return the first of these fields that is a non-empty string."""
    return next((text for key in keys if isinstance(text := value.get(key), str) and text), "")


def list_objects(value: object) -> list[Mapping[str, Any]]:
    return [part for part in value if isinstance(part, Mapping)] if isinstance(value, list) else []
