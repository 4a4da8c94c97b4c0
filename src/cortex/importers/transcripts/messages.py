"""Find the message in a line of a transcript of Claude Code, Cursor, Codex or Gemini CLI. None promises its form."""

from collections.abc import Mapping
from typing import Any, NamedTuple

# How Claude Code's stand-in for a prompt begins when the user stops it.
INTERRUPTED = "[Request interrupted"

# Claude Code also has a `message` in other lines, such as its copies of API requests, which repeat prompts and context.
_SPEAKER_KINDS = frozenset({"user", "assistant", "gemini", "model"})

_CODEX_ROLES = {
    "UserMessage": "user",
    "user_message": "user",
    "AgentMessage": "assistant",
    "agent_message": "assistant",
}


class TranscriptMessage(NamedTuple):
    """Who speaks, and a text or a list of parts.

    An `aside` is of a subagent or of the program itself. Codex writes each message as it was shown and again `raw`,
    as the model got it; raw prompts include what Codex added.
    """

    role: str
    content: object
    aside: bool = False
    raw: bool = False


def find_message(line: Mapping[str, Any]) -> TranscriptMessage | None:
    """The message of a line; None for a line of another kind."""
    message, payload, kind = line.get("message"), line.get("payload"), str(line.get("type", line.get("role")))
    if isinstance(payload, Mapping):
        return _find_codex_message(payload)
    if isinstance(attachment := line.get("attachment"), Mapping) and attachment.get("type") == "queued_command":
        return _read_queued_prompt(attachment, is_sidechain=bool(line.get("isSidechain")))
    if isinstance(message, Mapping):
        if kind not in _SPEAKER_KINDS:
            return None
        aside = any(map(line.get, ("isSidechain", "isMeta", "isCompactSummary", "isApiErrorMessage")))
        return TranscriptMessage("user" if kind == "user" else "assistant", message.get("content"), aside=aside)
    if kind in _SPEAKER_KINDS:
        # Gemini CLI has `displayContent` where it put the text of files into a prompt.
        content = next(filter(None, map(line.get, ("displayContent", "content", "text", "message"))), None)
        return TranscriptMessage("user" if kind == "user" else "assistant", content)
    return _find_codex_message(line)  # its first versions wrote no envelope


def _read_queued_prompt(queued: Mapping[str, Any], *, is_sidechain: bool) -> TranscriptMessage:
    """Claude Code writes what the user types while it is working as an attachment, as it does with notifications."""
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


def list_objects(value: object) -> list[Mapping[str, Any]]:
    """The objects of a list; none for any other value."""
    return [part for part in value if isinstance(part, Mapping)] if isinstance(value, list) else []
