"""The sessions of coding agents, imported as one thread of prompts and replies. Tool output is not retained."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import UTC
from pathlib import Path

from msgspec import structs

from cortex import settings
from cortex.base.system.invocation import get_current_folder
from cortex.documents.formats import private_text
from cortex.documents.formats.chats import codex_history, turns
from cortex.documents.formats.chats.turns import ChatThread, ChatTurn
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Passage, ReadOptions, Skip, SkippedEntry
from cortex.documents.formats.json_fields import Line
from cortex.documents.formats.records import json_records
from cortex.errors import Invalid
from cortex.sessions.kept.kept_sessions import FORGOTTEN
from cortex.sessions.learned.messages import LEARNED_FROM
from cortex.sessions.opening import MESSAGES, LineSink, OpenedSession, open_session
from cortex.sessions.transcripts import files, lines
from cortex.sessions.transcripts.model import (
    REMOVED,
    AgentAnswer,
    ClientNotice,
    ParsedSession,
    Prompt,
    ToolCall,
    ToolResult,
    TurnStep,
    iter_steps,
)
from cortex.sessions.transcripts.screen import SessionScreen
from cortex.settings import Settings

_ADDED_PROMPT = "# AGENTS.md instructions for "
_ASIDE = "a subagent's message, or text that the client added"
_SECRET = "a secret, which is replaced by a marker"  # noqa: S105  # nosec B105
_LACKS_HISTORY = "the session's earlier file is missing, so the answer may quote unknown private text"
_UNREAD_PROMPT = "a prompt could not be read, so they may quote unknown private text"
_WITHHELD = {"forgotten": "the turn was forgotten", "paused": "the memory was paused during this turn"}
_TURNED_OFF = "the setting `hooks` is off for this session"


def read(path: Path, name: str, options: ReadOptions, config: Settings | None) -> Iterator[Entry]:
    """Yield one item per message. The thread is named by session ID, so a re-import adds only new ones."""
    history: list[tuple[str, Line]] = []
    others: list[Entry] = []
    config = config or settings.load(flags={}, cwd=get_current_folder())
    try:
        is_split = [file.path for file in files.list_files(path)] != [path]
        session = open_session(
            config,
            path,
            MESSAGES._replace(keeps_secrets=options.allow_secret, may_change_project=True),
            project=settings.get_default_project(config, get_current_folder()),
            feed=None if is_split else lambda reader: others.extend(_read_records(reader, path, options, history)),
        )
    except ValueError as error:
        raise Invalid(f"cannot read the files of the session in {str(path)!r}: {error}", "restore them") from None
    if session.is_off:
        yield SkippedEntry("the whole file", _TURNED_OFF, loss=False, keys=("",))
        return
    if is_split:
        others = _list_faults(session)
    dates = DateReader(options, zone=UTC)
    yield from _read_threads(session, name, dates)
    yield from others
    if session.has_unread_prompt:
        yield Skip("the later answers", _UNREAD_PROMPT)
    yield from codex_history.read_prompts(history, name, dates)
    yield from dates.list_notices()


def _read_records(
    reader: LineSink, path: Path, options: ReadOptions, history: list[tuple[str, Line]]
) -> Iterator[Entry]:
    """Pass a file to the reader, however it was saved. Yield an entry for each record that has no message."""
    raw_records = lines.read_records(path) if path.suffix == ".jsonl" else iter(())
    for record in json_records.read_values(path, options.encoding, ("messages", "items")):
        if isinstance(record, Skip):
            faults = (raw for raw in raw_records if f"line {raw.number}" == record.where)
            if record.loss and (fault := next(faults, None)):  # an answer may quote its private text
                reader.note_fault(fault)
            yield record
        elif not isinstance(record.value, dict):
            yield Skip(record.where, "not a JSON object")
        elif codex_history.is_history_line(record.value):
            history.append((record.where, record.value))
        else:
            yield from _describe_steps(record.where, reader.add_line(record.value, record.where))


def _describe_steps(where: str, steps: list[TurnStep]) -> Iterator[Entry]:
    if any(isinstance(step, Prompt) and step.has_image for step in steps):
        yield Skip(where, turns.ATTACHMENT, loss=False)
    if any(isinstance(step, Prompt | AgentAnswer) and step.text.strip() for step in steps):
        return
    if any(isinstance(step, AgentAnswer | ToolCall | ToolResult) for step in steps):
        yield Skip(where, turns.TOOL_USE, loss=False)
    elif any(isinstance(step, ClientNotice) and step.kind == "aside" for step in steps):
        yield Skip(where, _ASIDE, loss=False)
    else:
        yield Passage(where)


def _list_faults(session: ParsedSession) -> list[Entry]:
    if session.damaged_lines or session.has_oversized_lines:
        return [Skip("the session's files", "some lines are not valid JSON, or are too long")]
    return []


def _read_threads(session: OpenedSession, name: str, dates: DateReader) -> Iterator[Entry]:
    """Yield the messages. Those that a fork has from its parent's files stay in the parent's thread."""
    screen = session.screen
    threads: dict[str, list[ChatTurn | Entry]] = defaultdict(list)
    counts: Counter[str] = Counter()
    for turn in session.turns:
        for step in iter_steps([turn.original or turn]):
            assert isinstance(step, Prompt | AgentAnswer), "the reader keeps only messages"
            entries = list(_read_message(step, screen))
            for message in entries:
                if isinstance(message, ChatTurn):
                    message.meta = {LEARNED_FROM: turn.id} if turn.id else {}
                if isinstance(message, ChatTurn) and not message.is_inserted:
                    message.former_seq = counts[turn.file]
                    counts[turn.file] += 1
            skipped = Skip(step.where, _WITHHELD.get(turn.withheld, turns.OTHER_BRANCH), loss=False)
            if turn.withheld:
                # An empty message keeps its number, so that forgetting a turn does not renumber the later ones.
                messages = (one for one in entries if isinstance(one, ChatTurn) and not turn.is_undone)
                entries = [structs.replace(one, text="", why_empty=skipped.reason) for one in messages] or [skipped]
            threads[turn.inherited_from or session.id] += entries
    for session_id, entries in threads.items():
        thread = ChatThread(f"session:{session_id}" if session_id else name, name, session.title, session.began or None)
        yield from turns.number_turns(entries, thread, dates)


def _read_message(step: Prompt | AgentAnswer, screen: SessionScreen) -> Iterator[ChatTurn | Entry]:
    message = ChatTurn(step.where, "assistant", step.text, step.time or None)
    if isinstance(step, Prompt):
        typed = private_text.strip_client_text(step.text)
        if not typed or typed.startswith(_ADDED_PROMPT):
            yield Skip(step.where, turns.PROGRAM_TEXT, loss=False)
            return
        message.speaker = "user"
        message.text = private_text.split_private(typed)[0]
        message.is_inserted = step.is_goal or step.is_only_queued or (step.is_reply and step.own_words != step.text)
        if step.sender == "client":
            message.text = ""
            message.why_empty = turns.PROGRAM_TEXT
        elif step.private_chars:
            yield turns.report_private(step.where, has_unmatched_tag=step.has_unmatched_tag)
    if step.is_screened and REMOVED not in step.text:
        yield Skip(step.where, _SECRET, loss=False)
    is_agents_text = isinstance(step, AgentAnswer) or (step.is_reply and message.is_inserted) or step.is_handover
    if is_agents_text and (screen.may_quote(message.text) or (step.is_screened and REMOVED in step.text)):
        message.text = screen.remove_quotes(message.text.replace(f" {REMOVED} ", " "))
        yield Skip(step.where, _LACKS_HISTORY if screen.is_blind else turns.PRIVATE, loss=screen.is_blind)
    if FORGOTTEN in message.text and not message.text.replace(FORGOTTEN, "").strip():
        message.text = ""
        message.why_empty = _WITHHELD["forgotten"]
    yield message
