"""Classification of a session's last turn. It reads only the end of the transcript, to keep the start hook fast."""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Literal, NamedTuple, TypeAlias

import msgspec

from cortex.base.surrogates import replace_lone_surrogates
from cortex.importers.transcripts.messages import INTERRUPTED, REJECTED, find_message, get_text, list_objects

ENDING_BYTES = 256 << 10

# What a line shows. A "text" of the model may be its answer or a remark before a tool call. A "long" line did not fit.
EndingKind: TypeAlias = Literal["answer", "text", "prompt", "work", "interruption", "error", "long"]

# The events of Codex, Copilot CLI, Gemini CLI and Cursor that need no further look.
_KINDS: Mapping[str, EndingKind] = {
    "function_call": "work",
    "function_call_output": "work",
    "custom_tool_call": "work",
    "custom_tool_call_output": "work",
    "CommandExecution": "work",
    "FileChange": "work",
    "tool.execution_start": "work",
    "tool.execution_complete": "work",
    "user.message": "prompt",
    "turn_aborted": "interruption",
    "abort": "interruption",
    "error": "error",
    "session.error": "error",
}
_CURSOR_STATUSES: Mapping[str, EndingKind] = {"error": "error", "aborted": "interruption"}
# Gemini CLI records every notice that it shows, including those of its own commands. Only the text tells them apart.
_GEMINI_ERROR = "[API Error"
_GEMINI_INTERRUPTIONS = ("Request cancelled.", "User cancelled the request.")


class SessionEnding(NamedTuple):
    """The last line that matters. `error` is the client's message, such as that of a usage limit."""

    kind: EndingKind
    error: str = ""


def read_ending(path: str) -> SessionEnding:
    """Raises OSError. A turn that the user interrupted before any work does not count."""
    is_interrupted = False
    for ending in _iter_endings(path):
        if ending.kind == "interruption":
            is_interrupted = True
        elif not is_interrupted:
            return ending
        elif ending.kind == "prompt":
            break
        elif ending.kind in ("work", "long"):
            return SessionEnding("interruption")
    return SessionEnding("answer")


def _iter_endings(path: str) -> Iterator[SessionEnding]:
    """Yield what each line shows, from the last one backwards."""
    with open(path, "rb") as file:  # noqa: PTH123
        start = max(0, file.seek(0, os.SEEK_END) - ENDING_BYTES)
        file.seek(start)
        tail = file.read(ENDING_BYTES)
    end = len(tail)
    while end > 0:
        before = tail.rfind(b"\n", 0, end)
        ending = None
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):  # the line is incomplete
            line = msgspec.json.decode(replace_lone_surrogates(tail[before + 1 : end]))
            ending = _judge_line(line) if isinstance(line, Mapping) else None
        if ending is not None:
            yield ending
        end = before
    if start:
        yield SessionEnding("long")


def _judge_line(line: Mapping[str, Any]) -> SessionEnding | None:
    if line.get("isSidechain") or line.get("agentId"):  # a subagent's line
        return None
    event = _find_event(line)
    name = get_text(event, "type") or get_text(line, "type")
    if name == "task_complete":  # Codex also completes a turn that failed.
        if event.get("last_agent_message") and not event.get("error"):
            return SessionEnding("answer")
        return SessionEnding("error", _read_error(event)) if event.get("error") else None
    if name == "turn_ended":
        return SessionEnding(_CURSOR_STATUSES.get(get_text(line, "status"), "answer"), _read_error(line))
    if name in ("info", "error") and (notice := get_text(line, "content")):
        return _judge_notice(notice)
    if name == "assistant.message":
        return SessionEnding("work" if event.get("toolRequests") else "answer")
    if name in _KINDS:
        return SessionEnding(_KINDS[name], _read_error(event) if _KINDS[name] == "error" else "")
    message = find_message(line)
    if message is None or message.raw:
        return None
    parts = list_objects(message.content)
    text = message.content if isinstance(message.content, str) else "".join(get_text(part, "text") for part in parts)
    if message.aside:
        return SessionEnding("error", text) if line.get("isApiErrorMessage") else None
    if message.role == "user":
        return _judge_user_message(text, parts)
    reason = get_text(event, "stop_reason", "phase")
    if not text or reason in ("tool_use", "commentary") or line.get("toolCalls") or _has_part(parts, "tool_use"):
        return SessionEnding("work")
    return SessionEnding("answer" if reason in ("end_turn", "final_answer") else "text")


def _find_event(line: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the object that a client's line wraps, or else the line."""
    event = line
    for name in ("payload", "item", "data", "message"):
        if isinstance(inner := event.get(name), Mapping):
            event = inner
    return event


def _judge_notice(notice: str) -> SessionEnding | None:
    if notice.startswith(_GEMINI_ERROR):
        return SessionEnding("error", notice)
    return SessionEnding("interruption") if notice in _GEMINI_INTERRUPTIONS else None


def _judge_user_message(text: str, parts: list[Mapping[str, Any]]) -> SessionEnding | None:
    if text.lstrip().startswith(INTERRUPTED) or any(get_text(part, "content").startswith(REJECTED) for part in parts):
        return SessionEnding("interruption")
    if _has_part(parts, "tool_result"):
        return SessionEnding("work")
    # A client records its own commands and their output as elements.
    is_markup = text.lstrip().startswith("<") and text.rstrip().endswith(">")
    return SessionEnding("prompt") if text and not is_markup else None


def _has_part(parts: list[Mapping[str, Any]], kind: str) -> bool:
    return any(part.get("type") == kind for part in parts)


def _read_error(event: Mapping[str, Any]) -> str:
    error = event.get("error")
    return get_text(error if isinstance(error, Mapping) else event, "message", "error")
