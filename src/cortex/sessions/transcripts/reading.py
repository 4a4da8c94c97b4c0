"""Reads a session's files with the adapter of its client, and groups their steps into turns.

Its text is raw. Only `sessions.opening` and `endings` may import it.
"""

from collections.abc import Callable
from contextlib import suppress
from operator import itemgetter
from pathlib import Path

from msgspec import structs

from cortex.documents.formats.json_fields import Line, get_text
from cortex.sessions.transcripts import lines
from cortex.sessions.transcripts.clients import ADAPTERS
from cortex.sessions.transcripts.clients.adapter import Adapter, ListFolder, SessionPart
from cortex.sessions.transcripts.files import list_folder, locate_transcript
from cortex.sessions.transcripts.model import (
    REMOVED,
    AgentAnswer,
    Branch,
    ClientNotice,
    ParsedSession,
    Prompt,
    ToolCall,
    ToolResult,
    TranscriptTurn,
    TurnStep,
    WrittenFiles,
)

# A session that the user closed at once has fewer lines. A longer file without a prompt has an unknown format.
_EMPTY_SESSION_LINES = 20
# The start of a long transcript that is read in detail, besides its end.
_HEAD_BYTES = 256 << 10
_DAMAGED_LINES_MAX = 100
_ANCESTORS_MAX = 100

# Returns the step to keep in place of this one, or None.
type StepFilter = Callable[[TurnStep], TurnStep | None]

_UNDONE = Branch(is_undone=True)
_ONLY_FILE = SessionPart(Path())


class SessionReader:
    """The state of reading one session. It holds the steps that `keep` returns until the end shows which survive.

    With `detail_bytes`, only the prompts are kept from the middle of a longer file. With `max_chars`, it stops once
    the prompts and answers are longer.
    """

    def __init__(
        self, keep: StepFilter = lambda step: step, *, detail_bytes: int | None = None, max_chars: int | None = None
    ) -> None:
        self.session = ParsedSession()
        self._keep = keep
        self._detail_bytes = detail_bytes
        self._max_chars = max_chars
        self._adapters = [adapter(self.session) for adapter in ADAPTERS.values()]
        self._steps: list[tuple[TurnStep, SessionPart]] = []
        # The number of steps before the first line that may be a prompt and could not be read.
        self._unread_at: int | None = None
        self._chars = 0
        self._lines = 0
        self._has_prompt = False
        # True if the session has content, which then needs a prompt.
        self._has_content = False

    def parse_line(self, line: Line, *, only_prompts: bool = False) -> list[TurnStep]:
        """Return the steps of the next line, without keeping them. With `only_prompts`, others may be missing."""
        session = self.session
        self._lines += 1
        session.time = get_text(line, "timestamp") or session.time
        session.began = session.began or get_text(line, "startTime") or session.time
        adapter = self._choose_adapter(line)
        if adapter is None:
            self._has_content = True
            return []
        steps = list(adapter.skim_line(line) if only_prompts else adapter.read_line(line))
        session.folder = session.folder or session.current_folder
        for step in steps:
            step.time = step.time or session.time
            if isinstance(step, Prompt):
                step.folder = session.current_folder
                self._has_prompt = True
            elif isinstance(step, AgentAnswer):
                self._has_content = True
        return steps

    def add_line(self, line: Line, where: str = "") -> list[TurnStep]:
        """Keep the steps of the next line, and return all of them."""
        steps = self.parse_line(line)
        for step in steps:
            self._add_step(step, where, _ONLY_FILE)
        return steps

    def add_files(self, files: list[SessionPart]) -> None:
        """Read a session's files. Raises one of `lines.READ_ERRORS`."""
        for file in files:
            if file.path is None:
                self.session.lacks_history = True
                continue
            self.session.id = ""  # only the last file has the session's own id and folder
            self.session.folder = ""
            self._add_file(file, file.path, name=f"{file.path.name}, " if len(files) > 1 else "")
            if file.inherited_from:
                self.session.parents.add(file.inherited_from)

    def add_ancestors(self, path: Path, list_entries: ListFolder = list_folder) -> None:
        """Read the prompts of the sessions that this one is a fork or a copy of. Raises one of `lines.READ_ERRORS`.

        A fork lacks their undone turns, but may have an answer that repeats a secret from one.
        """
        session = self.session
        seen = {"", session.id}
        while (parent := min(session.parents - seen, default=None)) and len(seen) <= _ANCESTORS_MAX:
            seen.add(parent)
            known = len(session.ancestors_prompts)
            for adapter in self._adapters:
                for file in adapter.find_session(path, parent, list_entries):
                    session.parents |= self._add_ancestor(file).parents
            session.lacks_ancestor |= len(session.ancestors_prompts) == known or len(seen) > _ANCESTORS_MAX
        for original in filter(None, (adapter.find_original(path) for adapter in self._adapters)):
            # The copy has all prompts, except for the replies in dialogs.
            with suppress(*lines.READ_ERRORS):
                if present := locate_transcript(original):
                    self._add_ancestor(present)
                    session.copied_from = str(present)

    def _add_ancestor(self, path: Path) -> ParsedSession:
        reader = SessionReader(lambda step: step if isinstance(step, Prompt) else None)
        reader.add_files([SessionPart(path)])
        ancestor = reader.finish()
        self.session.ancestors_prompts += [turn.prompt for turn in ancestor.turns if turn.prompt]
        if ancestor.has_unread_prompt:
            self._unread_at = 0
        return ancestor

    def add_subagent_changes(self, path: Path) -> None:
        """Add the files that each subagent changed to the turn that started it. Raises OSError."""
        for adapter in self._adapters:
            for change in adapter.list_subagent_changes(path, list_folder):
                earlier = [place for place, (step, _) in enumerate(self._steps) if step.time <= change.time]
                if change.paths and earlier:
                    step, file = self._steps[earlier[-1]]
                    change.branch = step.branch
                    self._steps.insert(earlier[-1] + 1, (change, file))

    def finish(self) -> ParsedSession:
        session = self.session
        for adapter in self._adapters:
            adapter.finish()
        session.is_recognized = self._has_prompt or not (self._has_content or self._lines > _EMPTY_SESSION_LINES)
        session.parents -= {"", session.id}
        self._withhold_after_unread()
        turn = None
        for step, file in self._sort_steps():
            if isinstance(step, Prompt | AgentAnswer) and not step.text.strip():
                continue
            is_undone = step.branch is not None and step.branch.is_undone
            prompt = step if isinstance(step, Prompt) else None
            name = file.path.name if file.path else ""
            if prompt or turn is None or (turn.is_undone, turn.file) != (is_undone, name):
                turn = TranscriptTurn(
                    prompt=prompt, steps=[], is_undone=is_undone, file=name, inherited_from=file.inherited_from
                )
                session.turns.append(turn)
            if prompt is None:
                turn.steps.append(step)
        return session

    def _withhold_after_unread(self) -> None:
        """The secrets and the private text of an unread prompt are unknown, so any later text may repeat them."""
        session = self.session
        session.has_unread_prompt = any(map(_is_omitted, session.ancestors_prompts))
        for number, (step, _) in enumerate(self._steps):
            session.has_unread_prompt |= number == self._unread_at or _is_omitted(step)
            if session.has_unread_prompt:
                _remove_agents_text(step, session)
        session.has_unread_prompt |= self._unread_at is not None
        if session.has_unread_prompt:
            session.title = ""

    def _sort_steps(self) -> list[tuple[TurnStep, SessionPart]]:
        """A step without a branch stays behind the one before it."""
        places = [0]
        for step, _ in self._steps:
            places.append(step.branch.place if step.branch else places[-1])
        return [entry for _, entry in sorted(zip(places[1:], self._steps, strict=True), key=itemgetter(0))]

    @property
    def has_messages(self) -> bool:
        return self._has_prompt or self._has_content

    def note_fault(self, record: lines.LineRecord) -> None:
        """Note a line that the caller does not pass to `add_line`."""
        self._has_content = True
        steps = SessionReader().parse_line(record.line) if record.line else []
        if self._unread_at is None and (record.may_be_prompt or any(isinstance(step, Prompt) for step in steps)):
            self._unread_at = len(self._steps)
        if not record.damaged_text:
            self.session.has_oversized_lines = True
        elif len(self.session.damaged_lines) < _DAMAGED_LINES_MAX:
            self.session.damaged_lines.append(record.damaged_text)

    def _choose_adapter(self, line: Line) -> Adapter | None:
        for adapter in self._adapters:
            if adapter.recognizes(line):
                return adapter
        return None

    def _add_file(self, file: SessionPart, path: Path, name: str) -> None:
        middle = range(0)
        if self._detail_bytes is not None:
            middle = range(_HEAD_BYTES, path.stat().st_size - self._detail_bytes)
        for record in lines.read_records(path, self._detail_bytes or lines.CHUNK_BYTES):
            if self._max_chars is not None and self._chars > self._max_chars:
                self.session.is_truncated = True
                return
            if record.line is None:
                self.note_fault(record)
                self._add_step(ClientNotice(kind="unreadable"), "", file)
                continue
            is_in_middle = record.offset in middle
            for step in self.parse_line(record.line, only_prompts=is_in_middle):
                if file.undone_from is not None and record.offset >= file.undone_from:
                    step.branch = _UNDONE
                if isinstance(step, Prompt) or not is_in_middle:
                    self._add_step(step, f"{name}line {record.number}", file)

    def _add_step(self, step: TurnStep, where: str, file: SessionPart) -> None:
        step.where = where
        if (kept := self._keep(step)) is not None:
            self._steps.append((kept, file))
            self._chars += len(kept.text) if isinstance(kept, Prompt | AgentAnswer) else 0


def _is_omitted(step: TurnStep) -> bool:
    if not isinstance(step, Prompt) or step.sender == "client" or lines.OMITTED not in step.text:
        return False
    return lines.OMITTED in f"{step.text}\n{step.own_words}".split("\n")


def _remove_agents_text(step: TurnStep, session: ParsedSession) -> None:
    match step:
        case AgentAnswer() if step.text:
            step.text = f" {REMOVED} "
            step.is_screened = True
        case Prompt() if step.is_reply or step.is_handover or step.sender == "client":
            session.ancestors_prompts.append(structs.replace(step))  # a question may be the cue for a password
            step.text = step.own_words
        case ToolCall():
            step.arguments = {}
        case ToolResult():
            step.output = ""
        case WrittenFiles():
            step.paths = []
