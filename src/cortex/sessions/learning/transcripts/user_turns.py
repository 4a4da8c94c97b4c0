"""Reduction of a session to the turns that may be sent to a model, each screened and shortened."""

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from cortex.base import times, token_count
from cortex.base.sensitive.secret_text import remove_sensitive
from cortex.documents.formats.json_fields import join_text
from cortex.documents.formats.private_text import REQUEST_HEADING, split_private, strip_client_text
from cortex.errors import Invalid
from cortex.sessions.learning.model import UserTurn
from cortex.sessions.learning.transcripts.finding import TranscriptFile, TranscriptSearch
from cortex.sessions.learning.transcripts.pastes import (
    PromptPart,
    doubt_parts,
    mark_displayed_pastes,
    mark_paste_elements,
    split_prompt,
)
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
    list_written_files,
)
from cortex.sessions.transcripts.outcomes import extract_prose
from cortex.sessions.transcripts.screen import PRIVATE_CHARS_MAX, SessionScreen
from cortex.settings import Settings, off_switch
from cortex.settings.settings import get_default_project

# The prompts and answers of one session that are held in memory. The rest of the session is left out.
SESSION_TEXT_CHARS_MAX = 16 << 20
# The history and the transcript record a prompt within this time, unless it was queued.
_HISTORY_LAG_MS = 2_000

DIGEST_PROMPT_CHARS = 600
DIGEST_ANSWER_CHARS = 160
DIGEST_ANSWER_TOKENS = 40
PASTE_MARKER = "[pasted]"
# Doubtful text next to a paste is usually more of that paste.
_BESIDE_PASTE_CHARS = 240
_EDGE_PARTS = 6
_WORD_CHARS = 30
_CUT = "…"

# Gemini CLI puts files after this.
_REFERENCED_FILES = "--- Content from referenced files ---"
_LEADING_WRAPPERS = re.compile(r"\A(?:\s*<(skill|[a-z]+[_-][\w-]+)(?: [^<>]{0,500})?>.*?</\1>)+", re.DOTALL)
# Claude Code puts the message first for a skill or custom command, and the name first for a command of its own.
_CUSTOM_COMMAND = re.compile(r"\s*<command-message>[^<]*</command-message>\s*<command-name>/?([\w:.-]+)</command-name>")
_BARE_COMMAND = re.compile(r"\A/[\w:-]+\Z")
_IMAGE = re.compile(r"\[Image(?: #\d+|: [^\]\n]{1,500})\]")

_LEARN_PROMPT = re.compile(r"(?:\A\[?|<command-name>)[/$][\w:]*cortex[-:_]+learn\b")
_LEARN_COMMAND = re.compile(
    r"""(?:^|[;&|(]|\b(?:run|uvx|cmd"?:)| -m) *(?:\w+=\S* )*(?:["'][^"'\n]{0,300}[/\\]|["']|\S{0,300}[/\\])?"""
    r"""cortex(?:-memory)?(?:\.exe)?["']?(?: --?\w\S*(?: [^\s-]\S*)?){0,6} learn\b""",
    re.MULTILINE,
)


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
        if _runs_learn(step):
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
        if prompt.sender == "client" or _is_oversized(prompt) or _asks_to_learn(prompt.text):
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
        text, typed = _shorten_prompt(parts)
        prose = extract_prose(remove_sensitive(self.screen.read_prompt(answer, REMOVED)))
        answer = _shorten_answer(" ".join(prose.split()))
        return UserTurn(id=turn.id, former_id=former_id, at=at, prompt=text, typed=typed, answer=answer)

    def _split(self, prompt: Prompt, at: str) -> list[PromptPart]:
        own_words = prompt.own_words if prompt.is_reply or prompt.is_handover else prompt.text
        text = _strip_additions(self.screen.read_prompt(own_words, REMOVED))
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


def _shorten_prompt(parts: list[PromptPart]) -> tuple[str, tuple[str, ...]]:
    """Return the prompt as one line, and its typed pieces. Doubtful text gets the room that typed text leaves."""
    if len(parts) > 2 * _EDGE_PARTS + 1:
        middle = "".join(part.text or f" {PASTE_MARKER} " for part in parts[_EDGE_PARTS:-_EDGE_PARTS])
        parts = [*parts[:_EDGE_PARTS], PromptPart("doubtful", middle), *parts[-_EDGE_PARTS:]]
    texts = [" ".join(part.text.split()) for part in parts]
    pieces = [[PASTE_MARKER] for _ in parts]
    pastes = sum(part.kind == "pasted" for part in parts)
    room = DIGEST_PROMPT_CHARS - pastes * len(PASTE_MARKER) - 2 * (len(parts) - 1)
    for kind in ("typed", "doubtful"):
        waiting = sorted((len(texts[number]), number) for number, part in enumerate(parts) if part.kind == kind)
        for done, (length, number) in enumerate(waiting):
            share = min(length, room // (len(waiting) - done))
            pieces[number] = _keep_ends(texts[number], share)
            room -= share
        if pastes:
            room = min(room, _BESIDE_PASTE_CHARS)
    prompt = ""
    typed: list[str] = []
    for part, kept in zip(parts, pieces, strict=True):
        # Parts that touched in the prompt must touch here, so that a quote is exact.
        before = "" if part.text[:1].strip() else " "
        after = "" if part.text[-1:].strip() else " "
        prompt += before + f" {_CUT} ".join(kept) + after
        if part.kind == "typed":
            typed += filter(None, kept)
    return " ".join(prompt.split()), tuple(typed)


def _shorten_answer(answer: str) -> str:
    room = min(DIGEST_ANSWER_CHARS, len(token_count.cut(answer, DIGEST_ANSWER_TOKENS)))
    return answer if len(answer) <= room else _keep_start(answer, room - len(_CUT)) + _CUT


def _keep_ends(text: str, max_chars: int) -> list[str]:
    if len(text) <= max_chars:
        return [text]
    half = max(0, max_chars - len(f" {_CUT} ")) // 2
    return [_keep_start(text, half), _keep_start(text[::-1], half)[::-1]]


def _keep_start(text: str, max_chars: int) -> str:
    space = text.rfind(" ", max(0, max_chars - _WORD_CHARS), max_chars + 1)
    return text[: space if space >= 0 else max_chars]


def _strip_additions(text: str) -> str:
    """Return what the user entered, with a marker for each paste that the client wrapped."""
    # `strip_client_text` takes these elements for the whole prompt, even if they are part of a paste.
    text = mark_paste_elements(text).replace("<user_query>", "<user_query >")
    if not text.lstrip().startswith("<command-"):
        text = text.replace("<command-args>", "<command-args >")
    command = _CUSTOM_COMMAND.match(text)
    text = _BARE_COMMAND.sub("", _LEADING_WRAPPERS.sub("", strip_client_text(text)).strip())
    if command and not text:
        return f"/{command[1]}"
    text = REQUEST_HEADING().sub("", text.partition(_REFERENCED_FILES)[0])
    return _IMAGE.sub("", text).strip()


def _asks_to_learn(text: str) -> bool:
    return "learn" in text and _LEARN_PROMPT.search(text) is not None


def _runs_learn(call: ToolCall) -> bool:
    # Codex's script is the call's only argument, and so is a patch.
    script = "" if call.tool == "apply_patch" else call.arguments.get("")
    command = join_text(call.arguments.get("command", call.arguments.get("cmd", script)))
    return " learn" in command and _LEARN_COMMAND.search(command) is not None
