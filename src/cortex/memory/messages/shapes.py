"""Reads the chat messages of the models' SDKs, as objects or as JSON, into one plain form."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import date
from itertools import islice
from typing import Any, Protocol

from cortex.base import limits, times
from cortex.errors import CortexError, Invalid, TooLarge
from cortex.memory.messages.rules import SPEAKER_CHARS_MAX

# Allows for a sender's clock that is ahead of ours.
CLOCK_SKEW_SECONDS = 300

_ROLES = {"user": "user", "human": "user", "assistant": "assistant", "ai": "assistant", "model": "assistant"}
# Instructions and tool output are not part of what the user and the assistant said to each other.
_SKIPPED_ROLES = ("system", "developer", "tool", "function")
# The endings of the types of those items in OpenAI's Responses API that are not messages.
_SKIPPED_ITEMS = ("reasoning", "_call", "_output", "_request", "_response", "_tools", "_reference", "compaction")
_TEXT_PARTS = ("text", "input_text", "output_text")
_AUDIO_PARTS = ("audio", "input_audio", "output_audio")
# Gemini's parts and Bedrock's blocks have no type. These fields hold text one level down.
_NESTED_TEXTS = {"audio_transcription": "text", "guard_content": "text", "citations_content": "content"}
# These hold nothing that was said. A part with no known field is refused, or a misspelling would lose its text.
_OTHER_FIELDS = (
    "inline_data", "file_data", "function_call", "function_response", "executable_code", "code_execution_result",
    "thought_signature", "tool_call", "tool_response", "image", "document", "video", "audio", "tool_use", "tool_result",
    "cache_point", "reasoning_content", "search_result", "tool_addition", "tool_removal",
)  # fmt: skip
# The OpenAI Agents SDK gives this id to every reply of a model that has no ids.
_PLACEHOLDER_ID = "__fake_id__"


class MessageObject(Protocol):
    """A message object of a model's SDK."""

    @property
    def content(self) -> Any:
        """A string, a list of parts, or None."""


class MessageWithParts(Protocol):
    """A message object of Gemini's SDK."""

    @property
    def parts(self) -> Any:
        """A list of parts, or None."""


type ChatInput = str | Mapping[str, Any] | MessageObject | MessageWithParts | Sequence[Any]


def to_plain(messages: ChatInput) -> list[dict[str, str]]:
    """Return each message's `role` and `content`, and its `name`, `id` and `created_at` if it has them.

    A message that is not to be stored keeps its position, but has no content. The result is a valid input.
    """
    plain: list[dict[str, str]] = []
    first_chunk = None
    for index, listed in enumerate(_list_messages(messages)):
        with name_message(index):
            message = _unwrap(listed)
            turn = _read_message(message)
        if not str(_get_field(message, "type")).endswith("MessageChunk"):
            first_chunk = None
        elif first_chunk and all(first_chunk.get(name) == turn.get(name) for name in ("role", "id")):
            first_chunk["content"] += turn["content"]
            turn["content"] = ""
        else:
            first_chunk = turn
        plain.append(turn)
    return [turn | {"content": turn["content"].strip()} for turn in plain]


@contextmanager
def name_message(index: int) -> Iterator[None]:
    """Add a message's position to an error."""
    try:
        yield
    except CortexError as error:
        error.message = f"messages[{index}]: {error.message}"
        raise


def _list_messages(messages: object) -> list[object]:
    if isinstance(messages, str | bytes) or not isinstance(messages, Sequence | Iterator):
        return [messages]
    listed = list(islice(messages, limits.BATCH_FACTS_MAX + 1))
    if len(listed) > limits.BATCH_FACTS_MAX:
        raise TooLarge("too many messages", f"add at most {limits.BATCH_FACTS_MAX} at once")
    match messages:  # a list of two strings is two messages, even if the first is "Developer"
        case tuple([str(role), str() | list()]) if role.lower() in (*_ROLES, *_SKIPPED_ROLES):
            return [listed]
    return listed


def _unwrap(message: object) -> object:
    """Expand a string, a pair, and the two forms in which LangChain serializes a message."""
    match message:
        case str():
            return {"role": "user", "content": message}
        case [str(role), content] if not hasattr(message, "role"):
            return {"role": role, "content": content}
        case {"type": kind, "data": {"content": _} as inner} if not _get_field(message, "role"):
            return {"type": kind, **inner}
        case {"lc": 1, "id": [*_, str(class_name)], "kwargs": dict(inner)}:
            return {**inner, "type": class_name.removesuffix("Message")}
    return message


def _read_message(message: object) -> dict[str, str]:
    role = _read_role(message)
    if role not in _ROLES:
        return {"role": role, "content": ""}
    details = {"name": _read_speaker(message), "id": _read_id(message), "created_at": _read_time(message)}
    return {"role": role, "content": _read_text(message)} | {name: text for name, text in details.items() if text}


def _get_field(holder: object, name: str, default: object = None) -> Any:
    """Return an attribute or an item. JSON may spell its name in camel case."""
    if not isinstance(holder, Mapping):
        return getattr(holder, name, default)
    if name not in holder and "_" in name:
        name = re.sub(r"_(.)", lambda letter: letter[1].upper(), name)
    return holder.get(name, default)


def _read_role(message: object) -> str:
    stated = _get_field(message, "role") or _get_field(message, "type")  # LangChain calls the role `type`
    if stated is None and _get_field(message, "parts") is not None:
        return "user"  # Gemini's default
    if not isinstance(stated, str):
        raise Invalid(f"the {type(message).__name__} has no role", 'pass {"role": "user", "content": "…"} or a string')
    stated = stated.lower().removesuffix("messagechunk")
    if stated in _SKIPPED_ROLES or stated.endswith(_SKIPPED_ITEMS):
        return stated
    if stated not in _ROLES:
        raise Invalid(f"unknown role {stated[:40]!r}", "use 'user' or 'assistant', and put a person's name in `name`")
    return _ROLES[stated]


def _read_text(message: object) -> str:
    """Join a message's texts and transcripts. Images, files, reasoning, tool calls and tool results are left out."""
    audio = _get_field(message, "audio") or _get_field(_get_field(message, "additional_kwargs"), "audio")
    contents = [content for name in ("content", "parts") if (content := _get_field(message, name, ...)) is not ...]
    if not (contents or audio or any(_get_field(message, name) for name in ("tool_calls", "function_call", "refusal"))):
        # Otherwise a misspelled field would lose every message without an error.
        raise Invalid("the message has no content", "pass its text as `content`")
    return next(filter(None, map(_join_parts, contents)), "") or _read_transcript(audio)


def _join_parts(content: object, *, is_nested: bool = False) -> str:
    if content is None:
        return ""
    parts = content if isinstance(content, list | tuple) else [content]
    return "\n".join(filter(None, (_read_part(part, is_nested=is_nested) for part in parts)))


def _read_part(part: object, *, is_nested: bool) -> str:
    if isinstance(part, str):
        return part
    kind = _get_field(part, "type")
    if kind in _AUDIO_PARTS:
        return _read_transcript(part)
    if kind not in (None, *_TEXT_PARTS) or _get_field(part, "thought"):
        return ""
    if isinstance(text := _get_field(part, "text"), str):
        return text
    if kind is None and not is_nested:
        for outer, inner in _NESTED_TEXTS.items():
            if (holder := _get_field(part, outer)) is not None:
                return _join_parts(_get_field(holder, inner), is_nested=True)
        if any(_get_field(part, name) is not None for name in _OTHER_FIELDS):
            return ""
    raise Invalid(f"invalid content of type {type(part).__name__}", "pass a string, or parts with type and text")


def _read_transcript(audio: object) -> str:
    transcript = _get_field(audio, "transcript")
    return transcript if isinstance(transcript, str) else ""


def _read_speaker(message: object) -> str:
    name = _get_field(message, "name") or ""
    if not isinstance(name, str):
        raise Invalid(f"invalid name of type {type(name).__name__}", "pass a string")
    words = name.replace(":", " ").split(maxsplit=SPEAKER_CHARS_MAX)
    return " ".join(words)[:SPEAKER_CHARS_MAX].rstrip()


def _read_id(message: object) -> str:
    stated = _get_field(message, "id")
    return "" if stated in (None, _PLACEHOLDER_ID) else str(stated)


def _read_time(message: object) -> str:
    """Return the time of a message in RFC 3339, with the sender's offset."""
    created_at = _get_field(message, "created_at")
    if created_at is None:
        return ""
    now = times.now()
    latest = times.parse(times.add_seconds(now, seconds=CLOCK_SKEW_SECONDS))
    at = None
    if isinstance(created_at, str | date):
        at = times.read_zoned(created_at if isinstance(created_at, str) else created_at.isoformat(), now)
    elif type(created_at) in (int, float) and 0 <= created_at <= latest.timestamp():
        at = times.parse(times.from_micros(round(created_at * 1_000_000)))
    if at is None or at > latest:
        raise Invalid(
            f"invalid created_at {created_at!r:.80}", "pass a past time: a datetime, RFC 3339 or Unix seconds"
        )
    return at.isoformat()
