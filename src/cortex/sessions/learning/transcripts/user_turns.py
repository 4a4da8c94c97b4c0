"""Reduction of a session to the turns that may be sent to a model, each screened and shortened."""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from cortex.base import times
from cortex.base.sensitive.secret_text import remove_sensitive
from cortex.documents.formats.private_text import split_private
from cortex.errors import Invalid
from cortex.sessions.learning.model import UserTurn
from cortex.sessions.learning.transcripts import user_text
from cortex.sessions.learning.transcripts.finding import TranscriptFile, TranscriptSearch
from cortex.sessions.learning.transcripts.paste_records import mark_displayed_pastes
from cortex.sessions.learning.transcripts.pastes import PromptPart, doubt_parts, split_prompt
from cortex.sessions.learning.transcripts.shortening import shorten_answer, shorten_prompt
from cortex.sessions.opening import Detail, OpenedSession, open_session
from cortex.sessions.transcripts.files import UNRECOGNIZED
from cortex.sessions.transcripts.lines import OMITTED
from cortex.sessions.transcripts.model import (
    REMOVED,
    AgentAnswer,
    ClientNotice,
    Prompt,
    ToolCall,
    TranscriptTurn,
    TurnStep,
    WrittenFiles,
)
from cortex.sessions.transcripts.outcomes import extract_prose
from cortex.sessions.transcripts.screen import PRIVATE_CHARS_MAX, SessionScreen
from cortex.sessions.transcripts.tool_calls import list_written_files
from cortex.settings import Settings, off_switch
from cortex.settings.settings import get_default_project

# The prompts and answers of one session that are held in memory. The rest of the session is left out.
SESSION_TEXT_CHARS_MAX = 16 << 20
# The history and the transcript record a prompt within this time, unless it was queued.
_HISTORY_LAG_MS = 2_000


def read_session(
    settings: Settings, file: TranscriptFile, search: TranscriptSearch, keep: Callable[[TurnStep], TurnStep | None]
) -> OpenedSession:
    """Open a session with the steps that `keep` returns. Raises one of READ_ERRORS, or a CortexError."""
    session = open_session(
        settings,
        file.path,
        Detail(keep, max_chars=SESSION_TEXT_CHARS_MAX),
        project=get_default_project(settings, file.folder),
        # A file that was moved or copied is resumed under its name.
        session_id=file.path.stem if file.client == "claude-code" else "",
        list_entries=search.list_folder,
    )
    session.is_off = session.is_off or off_switch.find_origin(file.folder) is not None
    if not (session.is_subagent or (session.id and session.is_recognized)):
        raise ValueError(UNRECOGNIZED)
    return session


def reduce_step(step: TurnStep) -> TurnStep | None:
    """Keep the messages, the names of written files, and a trace of the calls that run `cortex learn`."""
    if isinstance(step, ToolCall):
        if user_text.runs_learn(step):
            return ToolCall(id=step.id, tool=step.tool, arguments={}, branch=step.branch)
        paths = list_written_files(step.tool, step.arguments)
        return WrittenFiles(paths=paths, branch=step.branch) if paths else None
    if isinstance(step, ClientNotice):
        return step if step.kind == "unreadable" else None
    return step if isinstance(step, Prompt | AgentAnswer | WrittenFiles) else None


class TurnDigester:
    """The state of digesting one session. `is_wanted` takes a turn's ids and its time."""

    def __init__(
        self,
        session: OpenedSession,
        file: TranscriptFile,
        search: TranscriptSearch,
        pastes: Sequence[tuple[int, str]],
        is_wanted: Callable[[Sequence[str], str], bool],
        secrets: Mapping[str, str],
    ) -> None:
        self.screen = SessionScreen(known_secrets=secrets)
        self.screen.add_screen(session.screen)
        self.has_oversized_messages = session.has_oversized_lines
        self.has_too_much_private_text = False
        self._session = session
        self._file = file
        self._search = search
        self._pastes = pastes
        self._is_wanted = is_wanted
        self._private_chars = sum(len(split_private(prompt.text)[1].strip()) for prompt in session.ancestors_prompts)
        self._written: list[Path] = []
        self._ids: set[str] = set()
        # An agent can paraphrase or translate private text, so no answer is safe once it may have seen any.
        self._hides_answers = session.has_foreign_context or self.screen.is_blind or self.screen.secrets.is_incomplete
        self._hides_answers |= self._private_chars > 0

    def iter_turns(self) -> Iterator[UserTurn]:
        """Yield the surviving turns that are wanted. Raises ValueError."""
        has_prompt = False
        for turn in _join_chosen_options(self._session.turns):
            if seen := (turn.original or turn).prompt:
                self._note_prompt(seen, is_first=not has_prompt)
                has_prompt = has_prompt or seen.sender != "client"
            if self.has_too_much_private_text:
                return
            folder = Path(turn.prompt.folder if turn.prompt else "")
            self._written += [
                folder / path for step in turn.steps if isinstance(step, WrittenFiles) for path in step.paths
            ]
            answer = self._find_answer(turn)
            if turn.prompt is not None and (digest := self._digest(turn, turn.prompt, answer)):
                self._ids.add(digest.id)
                yield digest

    def _note_prompt(self, prompt: Prompt, *, is_first: bool) -> None:
        private_chars = prompt.private_chars or len(split_private(prompt.text)[1].strip())
        self._private_chars += private_chars
        self.has_too_much_private_text = self._private_chars > PRIVATE_CHARS_MAX
        is_oversized = _is_oversized(prompt)
        self.has_oversized_messages |= is_oversized
        # A first prompt that an agent wrote may carry private text of another session.
        self._hides_answers |= private_chars > 0 or is_oversized or (is_first and prompt.is_handover)

    def _find_answer(self, turn: TranscriptTurn) -> str:
        """Return the last answer that the agent gave before it may have seen private text."""
        answer = ""
        for step in turn.steps:
            if isinstance(step, ClientNotice):  # the unreadable line may be private
                self._hides_answers = True
            elif isinstance(step, AgentAnswer) and not self._hides_answers:
                answer = step.text.strip(OMITTED) or answer
        return answer

    def _digest(self, turn: TranscriptTurn, prompt: Prompt, answer: str) -> UserTurn | None:
        if prompt.sender == "client" or _is_oversized(prompt) or user_text.asks_to_learn(prompt.text):
            return None
        try:
            at = times.to_stored(prompt.time or self._file.began)
        except Invalid:
            raise ValueError("a prompt has no valid time") from None
        former_id = hashlib.sha256(f"{self._file.client} {prompt.key}".encode()).hexdigest()[:16]
        runs_learn = any(isinstance(step, ToolCall) for step in turn.steps)
        if not turn.id or turn.id in self._ids or not self._is_wanted((turn.id, former_id), at) or runs_learn:
            return None
        if prompt.folder and self._search.project.has_moved(self._file.folder, Path(prompt.folder), self._written):
            return None
        parts = self._split(prompt, at)
        if not any(character.isalpha() for part in parts for character in part.text):
            return None
        text, typed = shorten_prompt(parts)
        prose = extract_prose(remove_sensitive(self.screen.read_prompt(answer, REMOVED)))
        answer = shorten_answer(" ".join(prose.split()))
        return UserTurn(id=turn.id, former_id=former_id, at=at, prompt=text, typed=typed, answer=answer)

    def _split(self, prompt: Prompt, at: str) -> list[PromptPart]:
        own_words = prompt.own_words if prompt.is_reply or prompt.is_handover else prompt.text
        text = user_text.strip_additions(self.screen.read_prompt(own_words, REMOVED))
        at_ms = times.to_micros(at) // 1_000
        # A placeholder alone would match any prompt, so it counts only at its own time.
        displays = [
            display
            for time_ms, display in self._pastes
            if abs(time_ms - at_ms) <= _HISTORY_LAG_MS or not (display.startswith("[") and display.endswith("]"))
        ]
        parts = split_prompt(mark_displayed_pastes(text, displays))
        if prompt.sender == "script" and not self._search.is_attended:  # it waits for the review
            parts = doubt_parts(parts)
        parts = [part._replace(text=remove_sensitive(part.text)) for part in parts]
        if self._private_chars:
            parts = [part._replace(text=self.screen.mask_repetitions(part.text)) for part in parts]
        return parts


def _join_chosen_options(turns: list[TranscriptTurn]) -> list[TranscriptTurn]:
    """Make a reply part of the turn before it, if the user only chose among the agent's options."""
    joined: list[TranscriptTurn] = []
    for turn in turns:
        is_choice = turn.prompt is not None and turn.prompt.is_reply and not turn.prompt.own_words
        if is_choice and joined and not joined[-1].withheld:
            joined[-1] = replace(joined[-1], steps=[*joined[-1].steps, *turn.steps])
        else:
            joined.append(turn)
    return joined


def _is_oversized(prompt: Prompt) -> bool:
    return OMITTED in prompt.text.split("\n")
