"""Dialogues as plain text, as JSON message lists, or in ShareGPT format.

In text, a turn starts with `Speaker: utterance` or `[2026-03-01T10:00:00Z] Speaker: utterance`. Other lines, and all
indented lines, continue the previous turn. A speaker name starts with a letter and has at most five words. A JSON file
holds either messages or conversations that each have a list of messages.
"""

import itertools
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from cortex.base import limits
from cortex.documents.formats import files
from cortex.documents.formats.chats import turns
from cortex.documents.formats.chats.turns import ChatThread, ChatTurn, get_first
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Notice, Passage, ReadOptions, Skip, sanitize_label
from cortex.documents.formats.json_fields import join_text, list_objects
from cortex.documents.formats.records import json_records
from cortex.documents.formats.records.json_records import Record

_TURN = re.compile(
    r"(?:\[(?P<time>[^\]]{1,64})\] ?)?"
    r"(?P<speaker>[^\W\d_][^\s:\[\]]{0,63}(?: [^\s:\[\]]{1,64}){0,4}):(?:\s+(?P<said>.*))?",
    re.DOTALL,
)
_TIMES = ("timestamp", "created_at", "createdAt", "create_time", "date_unixtime", "date", "time", "ts")
_KNOWN_KEYS = frozenset({"id", *json_records.SPEAKERS, *json_records.UTTERANCES, *_TIMES})
_SHAREGPT_SPEAKERS = {"human": "user", "gpt": "assistant", "chatgpt": "assistant", "model": "assistant"}
_TOOLS = frozenset({"tool", "function", "function_call", "observation"})


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """Yield one item per turn. Threads are named after the file. Later conversations add `#2`, `#3`, etc."""
    dates = DateReader(options)
    head = files.read_text_head(path, options.encoding)
    if json_records.is_json(head) or path.suffix.lower() in {".json", ".jsonl"}:
        wrapped = (
            not json_records.scan_keys(head).inner.get("conversations", set()).isdisjoint(json_records.MESSAGE_LISTS)
        )
        records = json_records.read_values(path, options.encoding, ("conversations",) if wrapped else ())
        entries = _read_json(records, name, dates)
    else:
        entries = _read_text(path, options)
    yield from turns.number_turns(entries, ChatThread(name, name), dates)
    yield from dates.list_notices()


def _read_text(path: Path, options: ReadOptions) -> Iterator[ChatTurn | Entry]:
    turn: ChatTurn | None = None
    lines: list[str] = []
    chars = 0
    for number, line in files.read_text_lines(path, options.encoding):
        if line is None:
            yield Skip(f"line {number}", f"the line has more than {limits.IMPORT_LINE_BYTES_MAX} bytes")
        elif match := _TURN.fullmatch(line):
            if turn:
                turn.text = "\n".join(lines)
                yield turn
            turn = ChatTurn(f"line {number}", match["speaker"], "", match["time"])
            lines = [match["said"] or ""]
            chars = 0
        elif turn is None and line.strip():
            yield Skip(f"line {number}", "text before the first turn: a turn begins with `Speaker: `")
        elif chars <= limits.CONTENT_BYTES_MAX:  # a longer turn is rejected anyway
            lines.append(line.rstrip())
            chars += len(lines[-1]) + 1
    if turn:
        turn.text = "\n".join(lines)
        yield turn


def _read_json(records: Iterator[Record | Skip], name: str, dates: DateReader) -> Iterator[ChatTurn | Entry]:
    threads = itertools.chain([name], (f"{name}#{number}" for number in itertools.count(2)))
    for record in records:
        if isinstance(record, Skip):
            yield record
            continue
        value = record.value if isinstance(record.value, dict) else {"messages": record.value}
        messages = next((value[key] for key in json_records.MESSAGE_LISTS if isinstance(value.get(key), list)), None)
        if record.group == json_records.WRAPPER_REST or messages == []:
            yield Passage(record.where)
        elif messages is None:
            yield from _read_messages([(record.where, record.value)])
        else:
            if isinstance(value.get("system"), str) and value["system"].strip():
                messages = [{"role": "system", "content": value["system"]}, *messages]
            entries = _read_messages((f"{record.where}, message {n}", one) for n, one in enumerate(messages, start=1))
            conversation = ChatThread(next(threads), name, get_first(value, "title", "name"), get_first(value, *_TIMES))
            yield from turns.number_turns(entries, conversation, dates)


def _read_messages(messages: Iterable[tuple[str, Any]]) -> Iterator[ChatTurn | Entry]:
    for where, value in messages:
        turn = _read_message(where, value)
        yield turn
        parts = list_objects(get_first(value, *json_records.UTTERANCES)) if isinstance(turn, ChatTurn) else []
        if any("text" not in part for part in parts):
            yield Notice("attachments and tool calls in messages are not imported")
        for key in value if isinstance(turn, ChatTurn) else ():
            if key not in _KNOWN_KEYS and value[key]:
                yield Notice(f"the key {sanitize_label(key)[:40]!r} of a message is not imported")


def _read_message(where: str, value: Any) -> ChatTurn | Skip:
    if not isinstance(value, dict):
        return Skip(where, "not a JSON object")
    speaker = get_first(value, *json_records.SPEAKERS)
    content = get_first(value, *json_records.UTTERANCES)
    if isinstance(speaker, dict):
        speaker = get_first(speaker, "name", "role")
    if not isinstance(speaker, str):
        return Skip(where, "the message has no `role` or `speaker` string")
    text = join_text(content)
    if speaker in _TOOLS or (not text and value.get("tool_calls")):
        return Skip(where, turns.TOOL_USE, loss=False)
    if not text and list_objects(content):
        return Skip(where, "the message has only attachments or tool calls", loss=False)
    if not text and not isinstance(content, str | list):
        return Skip(where, "the message has no `content` or `text` string")
    if "value" in value or "parts" in value:
        speaker = _SHAREGPT_SPEAKERS.get(speaker.lower(), speaker)
    return ChatTurn(where, speaker, text, get_first(value, *_TIMES))
