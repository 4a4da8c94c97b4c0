"""Conversion of one transcript into turns. Each turn is screened and shortened as soon as it is read."""

import hashlib
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from cortex.base import times
from cortex.errors import Invalid
from cortex.importers.chats.turns import get_object, join_text
from cortex.importers.transcripts.messages import TranscriptMessage, count_rolled_back, find_message, get_text
from cortex.importers.transcripts.secret_text import remove_sensitive
from cortex.learning.model import UserTurn
from cortex.learning.transcripts import user_text
from cortex.learning.transcripts.finding import UNRECOGNIZED, TranscriptFile, name_provider
from cortex.learning.transcripts.paste_records import mark_displayed_pastes
from cortex.learning.transcripts.pastes import PromptPart, doubt_parts, split_prompt
from cortex.learning.transcripts.project_folders import ProjectFolders
from cortex.learning.transcripts.screening import SessionScreen
from cortex.learning.transcripts.shortening import shorten_answer, shorten_prompt
from cortex.learning.transcripts.streaming import OMITTED, Line, LineFault, read_lines

REWOUND_PROMPTS_MAX = 200
# A shorter id may be a counter, which other sessions use too.
_UNIQUE_ID_CHARS = 16
# A session that the user closed at once has fewer lines. A longer file without a prompt has an unknown format.
_EMPTY_SESSION_LINES = 20
# Scripts and other agents also start clients without a window. Only a short line is then taken to be the user's.
_HEADLESS_TYPED_CHARS = 200
# The history and the transcript record a prompt within this time, unless it was queued.
_HISTORY_LAG_MS = 2_000


class _Checkpoint(NamedTuple):
    """A prompt that the user can go back to, and the number of turns before it."""

    key: str
    parent: str
    turns: int


class SessionReader:
    """The state of reading one transcript. `is_wanted` takes a turn's id and time."""

    def __init__(
        self,
        file: TranscriptFile,
        project: ProjectFolders,
        pastes: Sequence[tuple[int, str]],
        is_wanted: Callable[[str, str], bool],
        secrets: Mapping[str, str],
    ) -> None:
        self.id = file.path.stem if file.client == "claude-code" else ""
        self.faults: set[LineFault] = set()
        self.providers: set[str] = set()
        self.screen = SessionScreen(secrets)
        self._file = file
        self._project = project
        self._pastes = pastes
        self._is_wanted = is_wanted
        self._queue = user_text.PromptQueue()
        self._turns: dict[str, UserTurn] = {}
        self._checkpoints: deque[_Checkpoint] = deque(maxlen=REWOUND_PROMPTS_MAX)
        # The turn that is being answered, and its latest answer.
        self._current = ""
        self._answer = ""
        self._folder = str(file.folder)
        self._time = file.began
        self._codex_session = ""
        self._codex_turn = ""
        self._codex_prompts = 0
        self._is_headless = False
        self._is_subagent = False
        self._has_prompts = False
        self._has_answers = False

    def read(self, max_turns: int) -> list[UserTurn]:
        """Return the wanted turns. Raises one of READ_ERRORS."""
        count = 0
        for line in read_lines(self._file.path):
            count += 1
            if isinstance(line, LineFault):
                self._add_fault(line)
            else:
                self._read_context(line)
                self._add_line(line)
            if self._is_subagent:
                return []
            if len(self._turns) > max_turns and self.id:
                break
            if len(self._turns) > max_turns + 1:
                self._turns.popitem()  # an older Gemini CLI's session id is only known at the end
        self._finish_turn()
        is_empty = not (self._has_answers or self.faults) and count <= _EMPTY_SESSION_LINES
        if not (self.id and (self._has_prompts or is_empty)):
            raise ValueError(UNRECOGNIZED)
        return list(self._turns.values())

    def _add_fault(self, fault: LineFault) -> None:
        self._finish_turn()
        self.faults.add(fault)
        self.screen.hides_answers = True  # the unread text may be private

    def _read_context(self, line: Line) -> None:
        kind = line.get("type")
        payload = get_object(line, "payload")
        header = payload if kind in ("session_meta", "turn_context") else line
        self._folder = get_text(header, "cwd") or self._folder
        self._time = get_text(line, "timestamp") or self._time
        if provider := name_provider(line):
            self.providers.add(provider)
        if kind == "session_meta":
            self._codex_session = get_text(payload, "id")
            self._is_subagent = not get_object(payload, "source").keys().isdisjoint(("subagent", "internal"))
            self._is_headless = payload.get("source") in ("exec", "mcp")
            # A fork may only refer to its parent, whose private text is then unknown.
            self.screen.hides_answers |= bool(payload.get("forked_from_id"))
        elif "entrypoint" in line:
            self._is_headless = line["entrypoint"] == "sdk-cli"
        elif "projectHash" in line:
            self._is_subagent = line.get("kind") == "subagent"
        self.id = self.id or self._codex_session or get_text(line, "sessionId")
        if payload.get("type") == "task_started":
            self._codex_turn = get_text(payload, "turn_id")
            self._codex_prompts = 0

    def _add_line(self, line: Line) -> None:
        message = find_message(line)
        if message is None:
            self._apply_change(line)
        elif message.role == "user":
            self._has_prompts |= not message.raw
            if not (message.raw or line.get("isSidechain")):
                self._add_prompt(line, message)
            return
        elif not message.aside:
            self._has_answers = True
            for queued in self._queue.take_delivered():
                self._add_line(queued)
            self._answer = join_text(message.content).strip(OMITTED) or self._answer
        if self._current and user_text.runs_learn(line):
            self._turns.pop(self._current, None)

    def _apply_change(self, line: Line) -> None:
        if line.get("type") == "queue-operation":
            self._queue.apply(line)
        elif key := get_text(line, "$rewindTo"):
            self._rewind([point for point in self._checkpoints if point.key == key])
        elif count := count_rolled_back(line):
            self._rewind(list(self._checkpoints)[-count:])

    def _rewind(self, points: list[_Checkpoint]) -> None:
        """Drop the first of these prompts, which the user took back, and all later ones."""
        if not points:
            return
        while points[0] in self._checkpoints:
            self._checkpoints.pop()
        while len(self._turns) > points[0].turns:
            self._turns.popitem()

    def _add_prompt(self, line: Line, message: TranscriptMessage) -> None:
        text = user_text.read_user_text(line, message)
        if not text:
            return
        self._queue.discard(text)
        if user_text.is_handover(line, text) and not self._checkpoints:
            self.screen.hides_answers = True  # it may carry private text of another session
        if message.aside:
            return
        self._finish_turn()
        if OMITTED in text.split("\n"):
            self._add_fault(LineFault.TOO_LARGE)
            return
        screened = self.screen.read_prompt(text)
        if user_text.is_from_client(line, text):
            return
        at = self._read_time(line)
        key = self._choose_key(line, at)
        # An edited prompt of Claude Code has the same parent as the one that it replaces.
        parent = "" if "toolUseResult" in line else get_text(line, "parentUuid")
        if parent:
            self._rewind([point for point in self._checkpoints if point.parent == parent and point.key != key])
        self._checkpoints.append(_Checkpoint(get_text(line, "id") or key, parent, len(self._turns)))
        turn_id = hashlib.sha256(f"{self._file.client} {key}".encode()).hexdigest()[:16]
        if turn_id in self._turns or not self._is_wanted(turn_id, at) or user_text.asks_to_learn(text):
            return
        if self._project.has_left(self._file.folder, Path(self._folder)):
            return
        parts = self._split(user_text.strip_additions(line, screened), at)
        if any(character.isalpha() for part in parts for character in part.text):
            prompt, typed = shorten_prompt(parts)
            self._turns[turn_id] = UserTurn(id=turn_id, at=at, prompt=prompt, typed=typed)
            self._current = turn_id

    def _read_time(self, line: Line) -> str:
        try:
            return times.to_stored(get_text(line, "timestamp") or self._time)
        except Invalid:
            raise ValueError("a prompt has no valid time") from None

    def _choose_key(self, line: Line, at: str) -> str:
        """Return a name for a prompt that copies of it share. Codex gives copied lines a new time."""
        self._codex_prompts += 1
        if len(self._codex_turn) >= _UNIQUE_ID_CHARS:
            return f"{self._codex_turn} {self._codex_prompts}"
        item = get_object(get_object(line, "payload"), "item")
        key = get_text(line, "uuid") or get_text(line, "id") or get_text(item, "id")
        if len(key) >= _UNIQUE_ID_CHARS:
            return key
        if self._codex_session:
            return f"{self._codex_session} {at} {self._codex_prompts}"
        return f"{key} {at}"

    def _split(self, text: str, at: str) -> list[PromptPart]:
        at_ms = times.to_micros(at) // 1_000
        # A placeholder alone would match any prompt, so it counts only at its own time.
        displays = [
            display
            for time_ms, display in self._pastes
            if abs(time_ms - at_ms) <= _HISTORY_LAG_MS or not (display.startswith("[") and display.endswith("]"))
        ]
        parts = split_prompt(mark_displayed_pastes(text, displays))
        if self._is_headless and ("\n" in text or len(text) > _HEADLESS_TYPED_CHARS):
            parts = doubt_parts(parts)
        return [part._replace(text=self.screen.remove_quotes(remove_sensitive(part.text))) for part in parts]

    def _finish_turn(self) -> None:
        if turn := self._turns.get(self._current):
            self._turns[turn.id] = replace(turn, answer=shorten_answer(self.screen.read_answer(self._answer)))
        self._current = ""
        self._answer = ""
