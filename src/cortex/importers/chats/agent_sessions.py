"""Transcripts of Claude Code, Codex and Gemini CLI, imported as one thread of prompts and replies.

A later line can undo earlier ones, so all turns are collected before any is yielded. Tool output is not retained.
"""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC
from pathlib import Path
from typing import Any

from cortex.importers.chats import codex_history, turns
from cortex.importers.chats.turns import ChatThread, ChatTurn, get_first, get_object
from cortex.importers.dates import DateReader
from cortex.importers.items import Entry, Passage, ReadOptions, Skip
from cortex.importers.records import json_records
from cortex.importers.transcripts import messages, private_text
from cortex.importers.transcripts.messages import TranscriptMessage, list_objects

_ADDED_PROMPT = "# AGENTS.md instructions for "


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """Yield one item per turn. The thread is named by session ID, so a re-import adds only new turns."""
    session = _Session()
    history = []
    for record in json_records.read_values(path, options.encoding, ("messages", "items")):
        if isinstance(record, Skip):
            yield record
        elif isinstance(record.value, dict) and codex_history.is_history_line(record.value):
            history.append((record.where, record.value))
        elif isinstance(record.value, dict):
            session.add_line(record.where, record.value)
        else:
            yield Skip(record.where, "not a JSON object")
    dates = DateReader(options, zone=UTC)
    conversation = ChatThread(
        f"session:{session.id}" if session.id else name, name, session.choose_title(), session.started
    )
    yield from turns.number_turns(session.finish(), conversation, dates)
    yield from codex_history.read_prompts(history, name, dates)
    yield from dates.list_notices()


class _Session:
    """The entries read so far from a transcript. The lookup tables refer to entries by position."""

    def __init__(self) -> None:
        self.id: object = None
        self._title: object = None
        self.started: object = None
        self._entries: list[ChatTurn | Skip | Passage] = []
        self._by_id: dict[str, int] = {}
        self._parents: dict[int, int] = {}
        self._raw: set[int] = set()
        self._private: list[str] = []

    def add_line(self, where: str, line: Mapping[str, Any]) -> None:
        header = get_object(line, "payload") if line.get("type") == "session_meta" else {}
        self.id = self.id or line.get("sessionId") or header.get("id")
        self.started = self.started or get_first(line, "startTime", "timestamp")
        if isinstance(title := get_first(line, "customTitle", "aiTitle", "summary"), str):
            self._title = title
        self._apply_changes(where, line)
        message = messages.find_message(line)
        if message is None:
            kind = str(get_object(line, "payload").get("type", line.get("type")))
            self._add_entry(line, Skip(where, turns.TOOL_USE, loss=False) if "call" in kind else Passage(where))
            return
        position = self._add_entry(line, self._read_message(where, message, line.get("timestamp")))
        if message.raw:
            self._raw.add(position)

    def choose_title(self) -> object:
        """Return the session's title. Omit it if the session has private text, which the title might quote."""
        return None if self._private else self._title

    def finish(self) -> Iterator[ChatTurn | Entry]:
        self._drop_replaced_prompts()
        self._drop_copies()
        prompts = (turn.text for _, turn in self._list_turns("user") if self._private)
        private = private_text.PrivateWords(self._private, prompts)
        for entry in self._entries:
            if (
                self._private
                and isinstance(entry, ChatTurn)
                and entry.speaker != "user"
                and private.occur_in(entry.text)
            ):
                entry.text = private.remove_sentences(entry.text)
                yield Skip(entry.where, turns.PRIVATE, loss=False)
            yield entry

    def _add_entry(self, line: Mapping[str, Any], entry: ChatTurn | Skip | Passage) -> int:
        """Add an entry and return its position. Gemini CLI repeats a message under the same ID when it changes."""
        position = len(self._entries)
        self._entries.append(entry)
        if (parent := self._by_id.get(str(line.get("parentUuid")))) is not None:
            self._parents[position] = parent
        known_as = line.get("uuid") or (line.get("id") if line.get("type") in ("user", "gemini") else None)
        first = self._by_id.setdefault(str(known_as), position) if known_as else position
        if first != position and not isinstance(entry, Passage):
            self._entries[first], self._entries[position] = entry, Passage(entry.where)
        return first

    def _read_message(self, where: str, message: TranscriptMessage, time: object) -> ChatTurn | Skip:
        text = turns.join_text([*messages.list_feedback(message.content), turns.join_text(message.content)])
        if message.aside:
            return Skip(where, "a subagent's message, or text that the client added", loss=False)
        if any("image" in str(part.get("type")) for part in list_objects(message.content)):
            self._entries.append(Skip(where, turns.ATTACHMENT, loss=False))
        if not text.strip():
            return Skip(where, turns.TOOL_USE, loss=False)
        if message.role == "user":
            typed = private_text.strip_client_text(text)
            text, private = private_text.split_private(typed)
            if private.strip():
                self._private.append(private)
                self._entries.append(turns.report_private(where, typed))
            elif not text or text.startswith(_ADDED_PROMPT):
                return Skip(where, turns.PROGRAM_TEXT, loss=False)
        return ChatTurn(where, message.role, text.strip(), time)

    def _apply_changes(self, where: str, line: Mapping[str, Any]) -> None:
        patch = get_object(line, "$patch")
        start = self._by_id.get(str(line.get("$rewindTo")))
        if count := messages.count_rolled_back(line):
            self._drop_copies()
            start = next((position for position, _ in self._list_turns("user")[-count:]), None)
        if start is not None:
            self._drop(range(start, len(self._entries)))
        if isinstance(removed := patch.get("removeIds"), list):
            self._drop(self._by_id[key] for key in map(str, removed) if key in self._by_id)
        for update in (patch, *list_objects(patch.get("updates"))):
            position = self._by_id.get(str(update.get("id")))
            if position is not None and "content" in update and isinstance(old := self._entries[position], ChatTurn):
                changed = TranscriptMessage(old.speaker, update["content"])
                self._entries[position] = self._read_message(where, changed, old.time)
        for message in list_objects(get_object(line, "$set").get("messages")):
            self.add_line(where, message)

    def _drop_replaced_prompts(self) -> None:
        """Drop prompts that an edit replaced, and their replies. In Claude Code, both versions share a parent."""
        prompts = [position for position, _ in self._list_turns("user") if position in self._parents]
        replaced = set(prompts) - set({self._parents[position]: position for position in prompts}.values())
        for position, parent in self._parents.items():
            if parent in replaced:
                replaced.add(position)
        self._drop(replaced)

    def _drop_copies(self) -> None:
        """Drop duplicates, since Codex writes each message in two formats."""
        has_shown_prompts = any(position not in self._raw for position, _ in self._list_turns("user"))
        last = None
        for position, turn in self._list_turns("user", "assistant"):
            raw = position in self._raw
            if (raw and turn.speaker == "user" and has_shown_prompts) or last == (turn.speaker, turn.text, not raw):
                self._entries[position] = Passage(turn.where)
            else:
                last = turn.speaker, turn.text, raw

    def _drop(self, positions: Iterable[int]) -> None:
        for position in positions:
            if isinstance(turn := self._entries[position], ChatTurn):
                self._entries[position] = Skip(turn.where, turns.OTHER_BRANCH, loss=False)

    def _list_turns(self, *speakers: str) -> list[tuple[int, ChatTurn]]:
        return [
            (n, turn) for n, turn in enumerate(self._entries) if isinstance(turn, ChatTurn) and turn.speaker in speakers
        ]
