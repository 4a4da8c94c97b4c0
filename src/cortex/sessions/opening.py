"""Opens an agent session without the text that must stay out of the memory. No other module reads whole sessions."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Protocol

from msgspec import structs

from cortex.base.sensitive.private_tags import has_unmatched_tag
from cortex.documents.formats.json_fields import Line
from cortex.documents.formats.private_text import compute_checksum, split_private
from cortex.errors import CortexError
from cortex.memory.erasure.forgotten_phrases import mask_value
from cortex.sessions import identity
from cortex.sessions.kept import recent_sessions
from cortex.sessions.kept.recent_sessions import RecentSession
from cortex.sessions.transcripts import files
from cortex.sessions.transcripts.clients.adapter import ListFolder
from cortex.sessions.transcripts.lines import READ_ERRORS, LineRecord
from cortex.sessions.transcripts.model import (
    REMOVED,
    AgentAnswer,
    ClientNotice,
    ParsedSession,
    Prompt,
    TranscriptTurn,
    TurnStep,
    iter_steps,
    parse_seconds,
)
from cortex.sessions.transcripts.reading import SessionReader, StepFilter
from cortex.sessions.transcripts.screen import SessionScreen
from cortex.sessions.withdrawn import Withdrawn, load_withdrawn
from cortex.settings import Settings, off_switch, project_detection, unkept
from cortex.settings.unkept import Period

# A transcript may have 100 MB, so the hooks take only the prompts from before its last part.
HOOK_TRANSCRIPT_BYTES_MAX = 16 << 20
# This stands for each private part of a prompt.
_PRIVATE_PART = "<private>…</private>"
# The fields of a step that have no text of the conversation.
_LABELS = frozenset({"time", "where", "key", "folder", "sender", "kind", "id", "call", "tool"})


class Detail(NamedTuple):
    """How much of a transcript a caller needs. See `SessionReader` for the limits."""

    keep: StepFilter = lambda step: step
    detail_bytes: int | None = None
    max_chars: int | None = None
    has_subagents: bool = False
    keeps_secrets: bool = False
    # True if the session's own hooks have checked the setting `hooks`. This process may have another environment.
    has_run_hooks: bool = False
    # True if the user chose the project, which may not be the one in which the session ran.
    may_change_project: bool = False


def _keep_message(step: TurnStep) -> TurnStep | None:
    return step if isinstance(step, Prompt | AgentAnswer) else None


MESSAGES = Detail(_keep_message)
WORK = Detail(detail_bytes=HOOK_TRANSCRIPT_BYTES_MAX, has_subagents=True, has_run_hooks=True)


class LineSink(Protocol):
    """The part of the reader that takes lines."""

    def add_line(self, line: Line, where: str = "") -> list[TurnStep]: ...
    def note_fault(self, record: LineRecord) -> None: ...


class ReportedTurn(NamedTuple):
    """The latest turn as a hook's event reported it. The client may keep no transcript, or be slow to write it."""

    prompt: str
    answer: str
    at: str


class OpenedSession(ParsedSession, kw_only=True):
    """A session whose withheld turns are empty, and whose prompts and answers are screened.

    A tool's input and output can be huge, so a caller passes the parts that it uses through `screen`.
    """

    screen: SessionScreen
    withdrawn: Withdrawn
    # True if it, or a session that it was forked from, ran with the hooks off or with --no-keep.
    is_off: bool = False


def open_session(
    settings: Settings,
    path: Path | None,
    detail: Detail = WORK,
    *,
    project: str,
    session_id: str = "",
    reported: ReportedTurn | None = None,
    list_entries: ListFolder = files.list_folder,
    feed: Callable[[LineSink], None] | None = None,
) -> OpenedSession:
    """Read a session, wherever its files are now. Raises one of `lines.READ_ERRORS`, or a CortexError.

    `feed` passes the lines to the reader, for a transcript that was saved in another form than its client's.
    """
    reader = SessionReader(detail.keep, detail_bytes=detail.detail_bytes, max_chars=detail.max_chars)
    # Clients send a transcript path even for sessions that they do not save.
    present = files.locate_transcript(path) if path else None
    if present is not None:
        if feed is None:
            reader.add_files(files.list_files(present, list_entries))
        else:
            feed(reader)
        reader.add_ancestors(present, list_entries)
        if detail.has_subagents:
            reader.add_subagent_changes(present)
    parsed = reader.finish()
    session_ids = list(filter(None, dict.fromkeys([session_id, parsed.id, *parsed.parents])))
    parsed.id = session_id or parsed.id
    if reported is not None:
        _add_reported(parsed, reported)
    parsed.lacks_history |= _lacks_sensitive_prompts(settings, parsed)
    identity.adopt_stored_keys(settings, parsed)
    _identify_turns(parsed)
    turn_ids = list(dict.fromkeys(turn.id for turn in parsed.turns if turn.id))
    began = min(map(_read_start, parsed.turns), default=0)
    folder = parsed.folder or (files.find_folder(present) if present else "")
    origin = ""
    if detail.may_change_project and Path(folder).is_absolute():
        origin = project_detection.detect(Path(folder), home=project_detection.find_user_home() or Path("/"))
    taken_back = load_withdrawn(settings, session_ids, project, turn_ids, began, origin)
    is_off = off_switch.is_marked(settings.home, session_ids) or unkept.is_marked(settings.home, session_ids)
    if not (is_off or detail.has_run_hooks):
        is_off = off_switch.find_origin(Path(folder) if Path(folder).is_absolute() else None) is not None
    _find_withheld(parsed, taken_back, unkept.list_pauses(settings.home), is_off=is_off)
    # The screen comes before any masking, because a forgotten phrase may be the only cue for a secret.
    session = OpenedSession(
        **structs.asdict(parsed), screen=SessionScreen([parsed]), withdrawn=taken_back, is_off=is_off
    )
    session.turns = [_clean_turn(turn, session, detail) for turn in parsed.turns]
    if any(turn.withheld for turn in session.turns) or session.screen.private_parts or session.screen.is_blind:
        session.title = ""  # the client's model may have written it from that text
    session.title = taken_back.mask(session.screen.remove_secrets(session.title), parse_seconds(session.began))
    return session


def open_recent(settings: Settings, entry: RecentSession) -> OpenedSession:
    """Open the work of a listed session. Raises OSError."""
    try:
        session = open_session(settings, Path(entry.transcript), project=entry.project, session_id=entry.session)
    except (ValueError, RecursionError, CortexError) as error:
        raise OSError(f"cannot read {entry.transcript}: {error}") from None
    if session.copied_from and not session.is_off:
        with suppress(*READ_ERRORS, CortexError):
            session.turns[:0] = _open_originals(settings, session, entry.project)
    return session


def _open_originals(settings: Settings, session: OpenedSession, project: str) -> list[TranscriptTurn]:
    """Return the turns that a session has copied from another client, with the exclusions of their own session."""
    original = open_session(settings, Path(session.copied_from), WORK._replace(has_run_hooks=False), project=project)
    if original.screen.is_blind:
        return []
    # The copies have their times in whole seconds.
    turns = (turn for turn in original.turns if not turn.withheld and int(_read_start(turn)) <= session.copied_until)
    return [structs.replace(turn, inherited_from=original.id) for turn in turns]


def _add_reported(session: ParsedSession, reported: ReportedTurn) -> None:
    """Add what the transcript lacks. A turn that it has stays in its place, because it may have been taken back."""
    steps = list(iter_steps(session.turns))
    if reported.prompt and not any(isinstance(step, Prompt) for step in steps):
        session.turns.append(TranscriptTurn(prompt=Prompt(text=reported.prompt, time=reported.at), steps=[]))
        session.is_reported = True
    answer = "" if session.has_unread_prompt else reported.answer.strip()
    if answer and not any(isinstance(step, AgentAnswer) and step.text.strip() == answer for step in steps):
        if not session.turns:
            session.turns.append(TranscriptTurn(prompt=None, steps=[]))
        session.turns[-1].steps.append(AgentAnswer(text=answer, time="" if steps else reported.at))


def _lacks_sensitive_prompts(settings: Settings, session: ParsedSession) -> bool:
    """Check whether the client has deleted a prompt in which the hooks saw a secret or private text."""
    entry = recent_sessions.find_session(recent_sessions.read_sessions(settings.home), session.id)
    if entry is None or not entry.sensitive_prompts:
        return False
    checksums = {compute_checksum(turn.prompt.text) for turn in session.turns if turn.prompt}
    return not checksums.issuperset(entry.sensitive_prompts)


def _identify_turns(session: ParsedSession) -> None:
    """Give each turn its id. What follows a notice of the client belongs to the turn before."""
    turn_id = ""
    for turn in session.turns:
        if turn.prompt is not None and identity.begins_turn(turn.prompt):
            turn_id = identity.identify_turn(turn.prompt)
        turn.id = turn_id


def _find_withheld(session: ParsedSession, taken_back: Withdrawn, pauses: list[Period], *, is_off: bool) -> None:
    beginnings: dict[str, TranscriptTurn] = {}
    inherited = {"", *map(identity.identify_turn, session.ancestors_prompts)}
    for turn in session.turns:
        first = beginnings.setdefault(turn.id, turn)
        is_added = not (session.lacks_ancestor or turn.inherited_from or turn.id in inherited)
        if is_off:
            turn.withheld = "off"
        elif taken_back.covers(turn.id, _read_start(first), is_added=is_added):
            turn.withheld = "forgotten"
        elif pauses and _is_paused(iter_steps([first, turn]), pauses):
            turn.withheld = "paused"
        elif turn.is_undone:
            turn.withheld = "rewound"


def _is_paused(steps: Iterable[TurnStep], pauses: list[Period]) -> bool:
    return unkept.overlaps((parse_seconds(step.time) for step in steps if step.time), pauses)


def _read_start(turn: TranscriptTurn) -> float:
    """Return the Unix time at which a turn began. An unknown one is 0, so that every withdrawal covers it."""
    return parse_seconds(next((step.time for step in iter_steps([turn]) if step.time), ""))


def _clean_turn(turn: TranscriptTurn, session: OpenedSession, detail: Detail) -> TranscriptTurn:
    if turn.withheld:
        unreadable = [step for step in turn.steps if isinstance(step, ClientNotice) and step.kind == "unreadable"]
        return structs.replace(turn, prompt=None, steps=list(unreadable), original=turn)
    steps = [_screen_step(step, session.screen, detail) for step in iter_steps([turn])]
    began = _read_start(turn)
    if session.withdrawn.has_phrases(began):
        steps = [_mask_step(step, lambda text: session.withdrawn.mask(text, began)) for step in steps]
    if steps and isinstance(prompt := steps[0], Prompt):
        return structs.replace(turn, prompt=prompt, steps=steps[1:])
    return structs.replace(turn, steps=steps)


def _screen_step(step: TurnStep, screen: SessionScreen, detail: Detail) -> TurnStep:
    remove_secrets = str if detail.keeps_secrets else screen.remove_secrets
    if isinstance(step, AgentAnswer):
        text = REMOVED if screen.is_blind else screen.mask_private(remove_secrets(step.text))
        return step if text == step.text else structs.replace(step, text=text, is_screened=True)
    if not isinstance(step, Prompt):
        return step
    public, private = split_private(step.text, _PRIVATE_PART)
    text = remove_secrets(public)
    own_words = remove_secrets(split_private(step.own_words, _PRIVATE_PART)[0])
    return structs.replace(
        step,
        text=text,
        own_words=own_words,
        private_chars=len(private.strip()),
        has_unmatched_tag=has_unmatched_tag(step.text),
        is_screened=text != public,
    )


def _mask_step(step: TurnStep, mask: Callable[[str], str]) -> TurnStep:
    texts = {name: value for name, value in structs.asdict(step).items() if name not in _LABELS}
    return structs.replace(step, **mask_value(texts, mask, is_own=False))
