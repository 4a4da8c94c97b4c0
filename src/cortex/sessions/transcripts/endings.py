"""Questions about the two ends of a transcript. They read only a small part of it, and none of its text is stored."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from typing import Literal, NamedTuple

from cortex.sessions.transcripts import lines
from cortex.sessions.transcripts.clients import ADAPTERS
from cortex.sessions.transcripts.clients.adapter import SessionPart
from cortex.sessions.transcripts.files import UNRECOGNIZED, locate_transcript
from cortex.sessions.transcripts.model import (
    AgentAnswer,
    ClientNotice,
    ParsedSession,
    Prompt,
    ToolCall,
    ToolResult,
    TurnStep,
)
from cortex.sessions.transcripts.reading import SessionReader

ENDING_BYTES = 256 << 10
# The lines before a prompt in which its parent is expected. If it is not there, the prompt may follow a rewind.
_BEFORE_PROMPT_BYTES = 64 << 10
_BEFORE_PROMPT_LINES = 30

# What a line shows. A "text" of the model may be its answer or a remark before a tool call. A "long" line did not fit.
type EndingKind = Literal["answer", "text", "prompt", "work", "interruption", "error", "long"]

_ANSWER_KINDS: dict[str, EndingKind] = {"final": "answer", "remark": "work", "unknown": "text"}
_NOTICE_KINDS: dict[str, EndingKind] = {"completion": "answer", "error": "error", "interruption": "interruption"}


class SessionEnding(NamedTuple):
    """The last line that matters, with its time and folder if it has them.

    `error` is the client's message, such as that of a usage limit.
    """

    kind: EndingKind
    error: str = ""
    time: str = ""
    folder: str = ""


def read_ending(path: Path) -> SessionEnding:
    """Raises OSError. A turn that the user interrupted before any work does not count."""
    interruption = None
    for ending in _iter_endings(path):
        if ending.kind == "interruption":
            interruption = interruption or ending
        elif interruption is None:
            return ending
        elif ending.kind == "prompt":
            break
        elif ending.kind in ("work", "long"):
            return interruption
    return SessionEnding("answer")


def _iter_endings(path: Path) -> Iterator[SessionEnding]:
    """Yield what each line shows, from the last one backwards."""
    for line in lines.read_window(path, -ENDING_BYTES, ENDING_BYTES, backwards=True):
        reader = SessionReader()
        steps = [] if line.get("agentId") else reader.parse_line(line)
        if kinds := [(kind, step) for step in steps if (kind := _judge_step(step))]:
            kind, step = next((pair for pair in kinds if pair[0] == "interruption"), kinds[-1])
            error = step.text if isinstance(step, ClientNotice) else ""
            yield SessionEnding(kind, error, step.time, reader.session.current_folder)
    if path.stat().st_size > ENDING_BYTES:
        yield SessionEnding("long")


def _judge_step(step: TurnStep) -> EndingKind | None:
    if isinstance(step, ClientNotice):
        return _NOTICE_KINDS.get(step.kind)
    if isinstance(step, AgentAnswer):
        return _ANSWER_KINDS[step.kind]
    if isinstance(step, Prompt):
        # A client records its own commands and their output as elements.
        is_markup = step.text.lstrip().startswith("<") and step.text.rstrip().endswith(">")
        return None if step.is_reply or is_markup or not step.text else "prompt"
    return "interruption" if isinstance(step, ToolResult) and step.is_rejected else "work"


def may_have_rewound(path: Path, offsets: list[int]) -> bool:
    """Check whether the user may have gone back before sending one of some prompts.

    `offsets` are the transcript's sizes at their hooks, which run before the client writes the prompt.
    """
    with suppress(OSError):  # the client keeps no transcript
        if offsets and (present := locate_transcript(path)):
            return any(_follows_rewind(present, offset) for offset in offsets)
    return False


def _follows_rewind(path: Path, offset: int) -> bool:
    start = max(0, offset - _BEFORE_PROMPT_BYTES)
    before = islice(lines.read_window(path, start, offset - start, backwards=True), _BEFORE_PROMPT_LINES)
    reader = SessionReader()
    for line in reversed(list(before)):
        if any(isinstance(step, Prompt) for step in reader.add_line(line)):
            reader.session.has_gap = False  # an earlier check covered this prompt
    has_prompt = False
    for line in lines.read_window(path, offset, ENDING_BYTES):
        steps = reader.add_line(line)
        has_prompt = has_prompt or any(isinstance(step, Prompt) for step in steps)
        if has_prompt and any(isinstance(step, AgentAnswer | ToolCall) for step in steps):
            break
    session = reader.finish()
    return session.has_gap or any(turn.is_undone for turn in session.turns)


def read_latest(path: Path, max_bytes: int = _BEFORE_PROMPT_BYTES) -> ParsedSession:
    """Read a transcript's first line and its last `max_bytes`. Raises OSError."""
    reader = SessionReader()
    first = islice(lines.read_window(path, 0, ENDING_BYTES), path.stat().st_size > max_bytes)
    for line in chain(first, lines.read_window(path, -max_bytes, max_bytes)):
        reader.add_line(line)
    return reader.finish()


def is_scripted_run(client: str, transcript: str, environ: Mapping[str, str]) -> bool:
    """Check whether a script sent the prompt whose hook is running. Some clients give no sign of it."""
    if client not in ADAPTERS:
        return False
    if (is_scripted := ADAPTERS[client].is_scripted_run(environ)) is not None:
        return is_scripted
    with suppress(OSError):  # the client keeps no transcript
        return read_latest(Path(transcript)).is_scripted
    return False


def read_header(path: Path, *, needs_folder: bool = True) -> ParsedSession | None:
    """Read a transcript up to the folder in which it began. Return None if it holds no conversation.

    Raises one of `lines.READ_ERRORS`, also for an unknown format.
    """
    reader = SessionReader()
    for record in lines.read_records(path):
        if record.line is None:
            reader.note_fault(record)
            continue
        reader.parse_line(record.line)
        if reader.session.folder or not needs_folder:
            return reader.session
    if reader.has_messages:
        raise ValueError(UNRECOGNIZED)
    return None


def is_unrecognized(path: Path) -> bool:
    """Check whether a transcript has content, but no prompt that an adapter can read."""
    reader = SessionReader()
    with suppress(*lines.READ_ERRORS):
        for record in lines.read_records(path):
            if record.line is None:
                reader.note_fault(record)
            elif any(isinstance(step, Prompt) for step in reader.parse_line(record.line)):
                break
    return not reader.finish().is_recognized


def read_provider(paths: list[Path]) -> str:
    """Return the latest provider that these files of a session name. Raises one of `lines.READ_ERRORS`."""
    reader = SessionReader(lambda _step: None)
    for path in paths:
        reader.add_files([SessionPart(path)])
    return reader.session.provider
