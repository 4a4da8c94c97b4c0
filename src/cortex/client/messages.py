"""Stores chat messages as the turns of a thread, in the form that dialogue search expects: `speaker: text`."""

import re
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from datetime import date
from itertools import islice
from typing import Any, Protocol, TypeAlias

from msgspec import structs

from cortex.base import limits, times
from cortex.base.request_base import Instant
from cortex.base.result import Result
from cortex.errors import CortexError, Invalid, TooLarge, Unavailable
from cortex.memory.application_data import MESSAGE_TYPE
from cortex.memory.model import StoredFact
from cortex.memory.search.dialogue_roles import classify_speaker
from cortex.ops import fields
from cortex.ops.client import older_errors
from cortex.ops.facts.write import NewFact, StoredFacts, StoreFacts

DEFAULT_THREAD = "chat"
# Search looks for a speaker only in this many characters.
SPEAKER_CHARS_MAX = 40
# Allows for a sender's clock that is ahead of ours.
CLOCK_SKEW_SECONDS = 300

_ROLES = {"user": "user", "human": "user", "assistant": "assistant", "ai": "assistant", "model": "assistant"}
# Instructions and tool output are not part of what the user and the assistant said to each other.
_SKIPPED_ROLES = ("system", "developer", "tool", "function")
_TEXT_PARTS = (None, "text", "input_text", "output_text")
# The endings of the types of those items in OpenAI's Responses API that are not messages.
_SKIPPED_ITEMS = ("reasoning", "_call", "_output", "_request", "_response", "_tools", "_reference", "compaction")
# A turn that is labelled with its role, and whose text begins with one or two words and a colon.
_INNER_LABEL = re.compile(r"(?P<role>user|assistant): (?P<name>[^\W\d_]{2,19}(?: [^\W\d_]{2,20})?): ")


class MessageObject(Protocol):
    """A message object of a model's SDK."""

    @property
    def content(self) -> Any:
        """A string, a list of parts, or None."""


ChatInput: TypeAlias = str | Mapping[str, Any] | MessageObject | Sequence[Any]


class SkippedMessage(Result, frozen=True):
    """A message that was not stored: its position in the input, and the reason."""

    index: int
    reason: str


class AddedMessages(Result, frozen=True, kw_only=True):
    """The stored turns, in order. `masked` has the positions of the messages in which a credential was replaced."""

    facts: list[StoredFact]
    skipped: list[SkippedMessage]
    masked: list[int]


async def add_messages(
    store: Callable[[StoreFacts], Awaitable[StoredFacts]],
    messages: ChatInput,
    *,
    thread: str | None,
    meta: dict[str, Any] | None,
    tags: list[str] | None,
    allow_secret: bool,
    project: str | None = None,
) -> AddedMessages:
    """Store the messages in one transaction. If one is invalid, none is stored and the error names it."""
    if meta is not None and (not isinstance(meta, Mapping) or "role" in meta):
        raise Invalid("invalid meta for messages", "pass a dictionary without the key 'role', which each message sets")
    thread = DEFAULT_THREAD if thread is None else thread
    turns: dict[int, NewFact] = {}
    skipped = []
    for index, message in enumerate(_list_messages(messages)):
        try:
            turn = _read_turn(message, meta or {}, thread=thread, tags=tags or [], project=project)
        except CortexError as error:
            error.message = f"messages[{index}]: {error.message}"
            raise
        if isinstance(turn, str):
            skipped.append(SkippedMessage(index, turn))
        else:
            turns[index] = turn
    if not turns:
        return AddedMessages(facts=[], skipped=skipped, masked=[])
    turns = _use_inner_names(turns)
    # An older server would not number the turns. It refuses the request, because it does not know `mask_secrets`.
    try:
        facts = (
            await store(StoreFacts(facts=list(turns.values()), allow_secret=allow_secret, mask_secrets=True))
        ).facts
    except Invalid as error:
        if not older_errors.rejects_name(error, "mask_secrets"):
            raise
        raise Unavailable("the server's version of Cortex cannot add messages", "upgrade the server") from None
    masked = [index for index, fact in zip(turns, facts, strict=True) if fact.content != turns[index].content]
    return AddedMessages(facts=facts, skipped=skipped, masked=masked)


def _list_messages(messages: object) -> list[object]:
    if isinstance(messages, str | bytes) or not isinstance(messages, Sequence | Iterator):
        return [messages]
    listed = list(islice(messages, limits.BATCH_FACTS_MAX + 1))
    if len(listed) > limits.BATCH_FACTS_MAX:
        raise TooLarge("too many messages", f"add at most {limits.BATCH_FACTS_MAX} at once")
    return listed


def _read_turn(message: object, meta: Mapping[str, Any], **shared: Any) -> NewFact | str:
    """Return the fact for a message, or the reason to skip it."""
    if isinstance(message, str):
        message = {"role": "user", "content": message}
    stated = _get_field(message, "role") or _get_field(message, "type")  # LangChain calls the role `type`
    if not isinstance(stated, str):
        raise Invalid(f"the {type(message).__name__} has no role", 'pass {"role": "user", "content": "…"} or a string')
    stated = stated.lower()
    if stated in _SKIPPED_ROLES or stated.endswith(_SKIPPED_ITEMS):
        return f"{stated} message"
    if (role := _ROLES.get(stated)) is None:
        raise Invalid(f"unknown role {stated[:40]!r}", "use 'user' or 'assistant', and put a person's name in `name`")
    if not (text := _read_text(message)):
        return "no text"
    content = f"{_read_speaker(message) or role}: {text}"
    fields.check_content(content)
    return NewFact(
        content=content, type=MESSAGE_TYPE, meta={**meta, "role": role}, valid_from=_read_time(message), **shared
    )


def _use_inner_names(turns: dict[int, NewFact]) -> dict[int, NewFact]:
    """Drop the role labels from a transcript, in which each message begins with the name of its side's speaker."""
    speakers = set()
    renamed = {}
    for index, turn in turns.items():
        label = _INNER_LABEL.match(turn.content)
        if label is None or not label["name"].istitle() or classify_speaker(label["name"]):
            return turns
        speakers.add((label["role"], label["name"]))
        renamed[index] = structs.replace(turn, content=turn.content[label.start("name") :])
    # A single "Note: …" is not a transcript, and neither is a reply that echoes it.
    names = set(dict(speakers).values())
    return renamed if len(speakers) == len(names) == 2 else turns


def _get_field(holder: object, name: str, default: object = None) -> Any:
    return holder.get(name, default) if isinstance(holder, Mapping) else getattr(holder, name, default)


def _read_text(message: object) -> str:
    """Join the text parts of a message. Images, files, reasoning, tool calls and tool results are left out."""
    content = _get_field(message, "content", ...)
    if content is ...:
        # Otherwise a misspelled field would lose every message without an error.
        if not any(_get_field(message, name) for name in ("tool_calls", "function_call", "refusal", "audio")):
            raise Invalid("the message has no content", "pass its text as `content`")
        return ""
    if content is None:
        return ""
    parts = content if isinstance(content, list | tuple) else [content]
    return "\n".join(filter(None, map(_read_part, parts))).strip()


def _read_part(part: object) -> str:
    if isinstance(part, str):
        return part
    if _get_field(part, "type") not in _TEXT_PARTS:
        return ""
    if not isinstance(text := _get_field(part, "text"), str):
        raise Invalid(f"invalid content of type {type(part).__name__}", "pass a string, or parts with type and text")
    return text


def _read_speaker(message: object) -> str:
    name = _get_field(message, "name") or ""
    if not isinstance(name, str):
        raise Invalid(f"invalid name of type {type(name).__name__}", "pass a string")
    return " ".join(name.replace(":", " ").split())[:SPEAKER_CHARS_MAX].rstrip()


def _read_time(message: object) -> Instant | None:
    """Return the time of a message, or None for now. It is never in the future, where search would not find it."""
    created_at = _get_field(message, "created_at")
    if created_at is None:
        return None
    now = times.now()
    latest = times.add_seconds(now, seconds=CLOCK_SKEW_SECONDS)
    at = None
    if isinstance(created_at, str | date):
        at = Instant.resolve(created_at if isinstance(created_at, str) else created_at.isoformat(), now)
    elif type(created_at) in (int, float) and 0 <= created_at * 1_000_000 <= times.to_micros(latest):
        at = times.from_micros(round(created_at * 1_000_000))
    if at is None or at > latest:
        raise Invalid(
            f"invalid created_at {created_at!r:.80}", "pass a past time: a datetime, RFC 3339 or Unix seconds"
        )
    return Instant(at) if at < now else None
