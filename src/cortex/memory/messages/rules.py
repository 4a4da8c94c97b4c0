"""The rules for stored messages: their speaker, day and identity, and what an edit does to them and to learned facts.

All of this state is in `meta`, so it is synced, exported and erased together with its fact.
"""

import hashlib
from collections.abc import Sequence
from contextlib import suppress
from datetime import date, timedelta
from typing import Any

import msgspec
from msgspec import structs

from cortex.base import times
from cortex.memory.facts.application_data import EDITED_AT, MESSAGE_ID, MESSAGE_TYPE
from cortex.memory.model import Fact
from cortex.memory.versions.replacements import REPLACED_BY, read_link

DEFAULT_THREAD = "chat"
ROLES = ("user", "assistant")
# Search looks for a speaker only in this many characters.
SPEAKER_CHARS_MAX = 40

# The `meta` key of a message with the sender's minutes ahead of UTC.
UTC_OFFSET = "cortex.utc_offset"
# The `meta` key of a learned fact that was retracted because its message changed.
WITHDRAWN = "cortex.withdrawn"
# That of one that outlives its message. The value is a digest of the thread, whose name may be erased too.
KEPT = "cortex.kept_from"
# A keep record is a hidden fact that `keep_learned` leaves for an erased message. It also keeps the learned facts that
# arrive later. Its key is this prefix and the message's id. Its `meta` has the message's KEPT, EDITED_AT and SENT_AT.
KEEP_RECORD_PREFIX = "kept "
SENT_AT = "cortex.sent_at"
# The caveat in the response to the retry of a forgotten message.
FORGOTTEN = "forgotten"


def is_message(fact: Fact) -> bool:
    return fact.thread is not None and (fact.meta or {}).get("role") in ROLES


def split_speaker(message: Fact) -> tuple[str, str]:
    """Return a message's speaker and text. Without a label, the speaker is its role."""
    speaker, colon, text = message.content.partition(": ")
    if colon and 0 < len(speaker) <= SPEAKER_CHARS_MAX and "\n" not in speaker:
        return speaker, text
    return str((message.meta or {}).get("role", "")), message.content


def compute_local_date(fact: Fact) -> date:
    """Return the sender's day of a message, or of a fact that was learned from one. The default zone is UTC."""
    moment = times.parse(fact.valid_from)
    with suppress(TypeError, OverflowError):  # a caller can put anything in `meta`
        moment += timedelta(minutes=(fact.meta or {}).get(UTC_OFFSET, 0))
    return moment.date()


def locate_in_time(fact: Fact) -> tuple[str, str, int]:
    return fact.valid_from, fact.thread or "", fact.seq or 0


def read_message_id(meta: str | None) -> str | None:
    """Return the caller's id from the JSON of a message's `meta`."""
    if not meta or MESSAGE_ID not in meta:
        return None
    message_id = msgspec.json.decode(meta).get(MESSAGE_ID)
    return message_id if isinstance(message_id, str) else None


def identify_message(project: str, thread: str | None, content: str, meta: str | None) -> bytes | None:
    """Return the value that a message shares with its retries, or None if it has no id."""
    if thread is None or meta is None or (message_id := read_message_id(meta)) is None:
        return None
    role = msgspec.json.decode(meta).get("role")
    # In a transcript, it depends on the rest of the batch whether a turn is labelled with its role.
    return msgspec.json.encode([project, thread, message_id, role, content.removeprefix(f"{role}: ")])


def complete_edit(before: Fact, after: Fact, now: str) -> Fact:
    """Keep a revised message's speaker, role, id and zone. A new text gets a time, which makes it unread again."""
    if not is_message(before) or after.thread is None:
        return after
    own = ("role", MESSAGE_ID, EDITED_AT, UTC_OFFSET)
    meta = dict(after.meta or {})
    for name, value in (before.meta or {}).items():
        if name in own:
            meta.setdefault(name, value)
    content = after.content
    speaker, text = split_speaker(before)
    if after.type == MESSAGE_TYPE and text != before.content and not content.startswith(f"{speaker}: "):
        role = meta["role"]
        label = role if speaker in ROLES else speaker
        content = f"{label}: " + content.removeprefix(f"{role}: ")
    if content != before.content:
        meta[EDITED_AT] = now
    return structs.replace(after, content=content, meta=meta)


def name_reading(original_id: str, message: Fact) -> str:
    """Return the name under which `learn` records that it has read this text of a message."""
    edited_at = (message.meta or {}).get(EDITED_AT)
    return f"{original_id} {edited_at}" if isinstance(edited_at, str) else original_id


def is_withdrawable(revisions: Sequence[Fact]) -> bool:
    """Check whether a learned fact still rests on its message. A corrected text is the caller's own statement."""
    return revisions[-1].retired_at is None and revisions[-1].content == revisions[0].content


def is_outdated(learned: Fact, message: Fact) -> bool:
    """Check whether a message was retracted, or has a later text than the one that a fact was learned from."""
    read, latest = (str((fact.meta or {}).get(EDITED_AT, "")) for fact in (learned, message))
    return message.retired_at is not None or read < latest


def digest_thread(thread: str) -> str:
    return hashlib.sha256(thread.encode()).hexdigest()[:16]


def undo_replacement(revisions: Sequence[Fact], withdrawn: Fact) -> Fact:
    """Return a replaced fact as it would be without its withdrawn successor, whose own successor then replaces it."""
    meta: dict[str, Any] = dict(revisions[-1].meta or {})
    del meta[REPLACED_BY]
    end = next((fact.valid_until for fact in reversed(revisions) if read_link(fact) is None), None)
    if link := read_link(withdrawn):
        meta[REPLACED_BY] = link
        replaced_at = max(str(withdrawn.valid_until), str(revisions[-1].valid_until))
        end = min(end or replaced_at, replaced_at)
    return structs.replace(revisions[-1], valid_until=end, meta=meta or None)


def add_flag(fact: Fact, name: str, *, value: object = True) -> Fact:
    return structs.replace(fact, meta={**(fact.meta or {}), name: value})
