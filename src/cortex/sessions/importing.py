"""The sessions of coding agents, imported as one thread of prompts and replies. Tool output is not retained."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import UTC
from pathlib import Path

from cortex.errors import Invalid
from cortex.importers import private_text
from cortex.importers.chats import codex_history, turns
from cortex.importers.chats.turns import ChatThread, ChatTurn
from cortex.importers.dates import DateReader
from cortex.importers.items import Entry, Passage, ReadOptions, Skip, SkippedEntry
from cortex.importers.json_fields import Line
from cortex.importers.records import json_records
from cortex.sessions.transcripts import lines, reading
from cortex.sessions.transcripts.model import (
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
from cortex.settings import off_switch

_ADDED_PROMPT = "# AGENTS.md instructions for "
_ASIDE = "a subagent's message, or text that the client added"
_SECRET = "a secret, which is replaced by a marker"  # noqa: S105  # nosec B105
_LACKS_HISTORY = "the session's earlier file is missing, so the answer may quote unknown private text"
_TURNED_OFF = "the setting `hooks` is off for this session"


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """Yield one item per message. The thread is named by session ID, so a re-import adds only new ones."""
    reader = reading.SessionReader(lambda step: step if isinstance(step, Prompt | AgentAnswer) else None)
    history: list[tuple[str, Line]] = []
    try:
        files = reading.list_files(path)
        if [file.path for file in files] == [path]:
            others = list(_read_records(reader, path, options, history))
        else:
            reader.add_files(files)
            others = _list_faults(reader.session)
        reader.add_ancestors(path)
    except ValueError as error:
        raise Invalid(f"cannot read the files of the session in {str(path)!r}: {error}", "restore them") from None
    session = reader.finish()
    if off_switch.excludes_session(session.id, session.parents, session.folder or reading.find_folder(path)):
        yield SkippedEntry("the whole file", _TURNED_OFF, loss=False, keys=("",))
        return
    dates = DateReader(options, zone=UTC)
    yield from _read_threads(session, name, options, dates)
    yield from others
    yield from codex_history.read_prompts(history, name, dates)
    yield from dates.list_notices()


def _read_records(
    reader: reading.SessionReader, path: Path, options: ReadOptions, history: list[tuple[str, Line]]
) -> Iterator[Entry]:
    """Pass a file to the reader, however it was saved. Yield an entry for each record that has no message."""
    is_damaged = False
    for record in json_records.read_values(path, options.encoding, ("messages", "items")):
        if isinstance(record, Skip):
            is_damaged |= record.loss
            yield record
        elif not isinstance(record.value, dict):
            yield Skip(record.where, "not a JSON object")
        elif codex_history.is_history_line(record.value):
            history.append((record.where, record.value))
        else:
            yield from _describe_steps(record.where, reader.add_line(record.value, record.where))
    if is_damaged and path.suffix == ".jsonl":  # an answer may quote the private text of a damaged line
        for damaged in lines.read_records(path):
            if damaged.line is None:
                reader.note_fault(damaged)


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


def _read_threads(session: ParsedSession, name: str, options: ReadOptions, dates: DateReader) -> Iterator[Entry]:
    """Yield the messages. Those that a fork has from its parent's files stay in the parent's thread."""
    screen = SessionScreen([session])
    threads: dict[str, list[ChatTurn | Entry]] = defaultdict(list)
    counts: Counter[str] = Counter()
    for turn in session.turns:
        for step in iter_steps([turn]):
            assert isinstance(step, Prompt | AgentAnswer), "the reader keeps only messages"
            entries = list(_read_message(step, screen, keeps_secrets=options.allow_secret))
            for message in entries:
                if isinstance(message, ChatTurn) and not message.is_inserted:
                    message.former_seq = counts[turn.file]
                    counts[turn.file] += 1
            skipped = Skip(step.where, turns.OTHER_BRANCH, loss=False)
            threads[turn.inherited_from or session.id] += [skipped] if turn.is_undone else entries
    # The client's model wrote the title, perhaps from private text or from a prompt that was taken back.
    title = None if screen.private_parts or screen.is_blind else screen.remove_secrets(session.title)
    for session_id, entries in threads.items():
        thread = ChatThread(f"session:{session_id}" if session_id else name, name, title, session.began or None)
        yield from turns.number_turns(entries, thread, dates)


def _read_message(
    step: Prompt | AgentAnswer, screen: SessionScreen, *, keeps_secrets: bool
) -> Iterator[ChatTurn | Entry]:
    message = ChatTurn(step.where, "assistant", step.text, step.time or None)
    if isinstance(step, Prompt):
        typed = private_text.strip_client_text(step.text)
        if not typed or typed.startswith(_ADDED_PROMPT):
            yield Skip(step.where, turns.PROGRAM_TEXT, loss=False)
            return
        message.speaker = "user"
        message.text, private = private_text.split_private(typed)
        message.is_inserted = step.is_goal or step.is_only_queued or (step.is_reply and step.own_words != step.text)
        if step.sender == "client":
            message.text = ""
            message.why_empty = turns.PROGRAM_TEXT
        elif private.strip():
            yield turns.report_private(step.where, typed)
    if not keeps_secrets and (screened := screen.remove_secrets(message.text)) != message.text:
        message.text = screened
        yield Skip(step.where, _SECRET, loss=False)
    is_agents_text = isinstance(step, AgentAnswer) or (step.is_reply and message.is_inserted) or step.is_handover
    if is_agents_text and screen.may_quote(message.text):
        message.text = screen.remove_quotes(message.text)
        yield Skip(step.where, _LACKS_HISTORY if screen.is_blind else turns.PRIVATE, loss=screen.is_blind)
    yield message
