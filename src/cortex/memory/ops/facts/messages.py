"""Stores chat messages as the turns of a thread, in the form that dialogue search expects: `speaker: text`."""

import re
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime, timedelta
from typing import Any

from msgspec import structs

from cortex.base import times
from cortex.base.request_base import Instant
from cortex.base.result import Result
from cortex.errors import Invalid
from cortex.memory.facts.application_data import MESSAGE_ID, MESSAGE_TYPE
from cortex.memory.gate.labels import has_state
from cortex.memory.messages import rules
from cortex.memory.messages.shapes import ChatInput, name_message, to_plain
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.write import NewFact, StoredFacts, StoreFacts
from cortex.memory.search.speakers import classify_speaker
from cortex.ops import fields

# A turn that is labelled with its role, and whose text begins with one or two words and a colon.
_INNER_LABEL = re.compile(r"(?P<role>user|assistant): (?P<name>[^\W\d_]{2,19}(?: [^\W\d_]{2,20})?): ")


class SkippedMessage(Result, frozen=True):
    """A message that was not stored: its position in the input, and the reason."""

    index: int
    reason: str


class AddedMessages(Result, frozen=True, kw_only=True):
    """The stored turns, in order. `masked` has the positions of the messages in which a credential was replaced.

    A retry returns the stored message as it is now, with `duplicate` set. If that was forgotten, the retry is skipped.
    """

    facts: list[StoredFact]
    skipped: list[SkippedMessage]
    masked: list[int]
    notes: list[str] = []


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
    if meta is not None and (not isinstance(meta, Mapping) or "role" in meta or MESSAGE_ID in meta):
        raise Invalid(
            "invalid meta for messages",
            f"pass a dictionary without the keys 'role' and {MESSAGE_ID!r}, which each message sets",
        )
    thread = rules.DEFAULT_THREAD if thread is None else thread
    turns, skipped = _build_turns(to_plain(messages), meta or {}, thread=thread, tags=tags or [], project=project)
    added = AddedMessages(facts=[], skipped=skipped, masked=[])
    if not turns:
        return added
    has_ids = any(MESSAGE_ID in (turn.meta or ()) for turn in turns.values())
    request = StoreFacts(facts=list(turns.values()), allow_secret=allow_secret, mask_secrets=True, skip_retries=has_ids)
    stored = await store(request)
    for index, fact in zip(turns, stored.facts, strict=True):
        if has_state(fact, "forgotten"):
            skipped.append(SkippedMessage(index, rules.FORGOTTEN))
            continue
        added.facts.append(fact)
        if fact.content != turns[index].content and not fact.duplicate:
            added.masked.append(index)
    skipped.sort(key=lambda message: message.index)
    return added


def _build_turns(
    messages: list[dict[str, str]], meta: Mapping[str, Any], **shared: Any
) -> tuple[dict[int, NewFact], list[SkippedMessage]]:
    """Return the facts for plain messages by position, and the reasons to skip the others."""
    turns = {}
    skipped = []
    offset = None  # an undated reply is in the zone of its question
    for index, message in enumerate(messages):
        role = message["role"]
        if not message["content"]:
            skipped.append(SkippedMessage(index, "no text" if role in rules.ROLES else f"{role} message"))
            continue
        content = f"{message.get('name', role)}: {message['content']}"
        with name_message(index):
            fields.check_content(content)
        valid_from = None
        if "created_at" in message:
            moment = datetime.fromisoformat(message["created_at"])
            offset = moment.utcoffset()
            if (at := times.to_stored(moment)) < times.now():  # search would not find a message in the future
                valid_from = Instant(at)
        own = {**meta, "role": role}
        if "id" in message:
            own[MESSAGE_ID] = message["id"]
        if offset:
            own[rules.UTC_OFFSET] = offset // timedelta(minutes=1)
        turns[index] = NewFact(content=content, type=MESSAGE_TYPE, meta=own, valid_from=valid_from, **shared)
    return _use_inner_names(turns), skipped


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
