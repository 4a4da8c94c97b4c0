"""Detection of facts that the model already has, because they came from its own conversation."""

import math
import os
from functools import cached_property
from pathlib import Path

import msgspec

from cortex.base import ids
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.system.files import read_up_to
from cortex.hooks.events import Event
from cortex.hooks.sessions import Session
from cortex.integrations import clients
from cortex.memory.gate import labels
from cortex.memory.model import Fact
from cortex.memory.recall import ranks
from cortex.sessions.kept import captured, kept_sessions, turns

# At most this much of the end of a transcript is searched. A context is smaller, unless it has many images.
CONTEXT_BYTES_MAX = 16 << 20
PHRASES_MAX = 6
PHRASE_BYTES_MIN = 15

# Captured text has lost its markup and line breaks, and a transcript escapes punctuation. Words that only spaces
# separate are the same in both. A capital letter, or one of a script without case, may have begun a line.
_PHRASE = compile_lazily(r"\w(?:\w| (?![A-Z\W\u0e00-\uabff])){0,21}")


class Conversation:
    """The part of an agent session since its last compaction, including what it inherited by a resume or fork."""

    def __init__(self, event: Event, state: Session) -> None:
        self._event = event
        self._state = state

    def _has_captured(self, fact: Fact) -> bool:
        """Check whether a fact was captured under this session's id, and no compaction can have dropped its text."""
        if fact.id in self._state.stated and (fact.revision == 1 or self._has_text(fact.content)):
            return True
        if self._state.is_compacted or not self._event.session:
            return False
        origin = fact.key if ranks.is_episode(fact) else (fact.meta or {}).get(captured.SESSION_KEY)
        return origin == kept_sessions.make_session_key(self._event.session)

    def was_shown(self, *checksums: int) -> bool:
        """Check whether a hook has shown the text with one of these checksums."""
        return any(checksum in self._state.told for checksum in checksums)

    def starts_with(self, fact: Fact) -> bool:
        """Check whether a resumed or forked session already has a fact of its briefing."""
        if self._has_captured(fact):
            return True
        if fact.pinned or not kept_sessions.is_saved_session(fact.type, fact.key):
            return False
        if self._event.source == "fork":
            return True  # The event does not name the parent. The parent's briefing outlined the earlier sessions.
        # A client may also report a fork as the resume of a new session id.
        last_line = fact.content.rpartition("\n")[2]
        return not self._state.told and self._quotes(last_line)

    def contains(self, fact: Fact, passage: str) -> bool:
        """Check whether the passage was said in this conversation, stored from it, or returned to it by a tool."""
        if fact.verdict != "none" or fact.objection is not None:
            return False  # The votes may be news.
        if self._has_captured(fact):
            return True
        is_as_stated = captured.RULE_TAG in fact.tags and (fact.revision == 1 or self._has_text(fact.content))
        if ranks.is_unconfirmed(fact) or is_as_stated:
            return self._quotes(passage)
        doubts = set(fact.states) - labels.SCOPES - {"included"}
        if doubts or any(anchor.is_outdated for anchor in fact.anchors):
            return False
        # Gemini CLI's transcript does not show which tool results are still in its model's context.
        if self._event.host == "gemini" and fact.actor != clients.get_agent_name("gemini"):
            return False
        # An agent reads a section in its file, which has no ids.
        if not (ranks.is_document_part(fact) or self._has_text(ids.shorten_id(fact.id))):
            return False
        # A revision may have changed a single word.
        return self._quotes(passage) if fact.revision == 1 else self._has_text(fact.content)

    def has_turn(self, fact: Fact) -> bool:
        """Check whether a kept turn, or the end of an episode, was said in this conversation or inherited by it."""
        if fact.type != turns.TYPE:
            return self._has_captured(fact) or self._quotes(fact.content.rpartition("\n")[2])
        answer = turns.read_text(fact).answer
        return bool(answer) and self._quotes(answer)

    def has_line(self, fact: Fact) -> bool:
        """Check whether an inherited briefing or tool result has a fact. A line may abridge the fact's text."""
        is_changed = fact.revision > 1 and not self._has_text(fact.content)
        return self._has_text(ids.shorten_id(fact.id)) and not is_changed

    def _quotes(self, passage: str) -> bool:
        """Check whether the transcript has at least half of a passage, judging by a sample of its phrases."""
        if not self._transcript:
            return False
        phrases = _PHRASE().findall(passage)
        phrases = [phrase for phrase in phrases if len(phrase.encode()) >= PHRASE_BYTES_MIN] or [passage]
        sample = phrases[:: math.ceil(len(phrases) / PHRASES_MAX)]
        return 2 * sum(map(self._has_text, sample)) >= len(sample)

    def _has_text(self, text: str) -> bool:
        encoded = msgspec.json.encode(text)[1:-1]
        if encoded in self._transcript:
            return True
        if text.isascii():
            return False
        escaped = "".join(char if char.isascii() else f"\\u{ord(char):04x}" for char in encoded.decode())
        return escaped.encode() in self._transcript

    @cached_property
    def _transcript(self) -> bytes:
        path = Path(self._event.transcript)
        if not (os.access(path, os.R_OK) and path.is_file()):
            return b""
        with path.open("rb") as file:
            file.seek(max(self._state.context_start, path.stat().st_size - CONTEXT_BYTES_MAX))
            return read_up_to(file, CONTEXT_BYTES_MAX)
