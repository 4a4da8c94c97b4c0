"""claude-mem: the observations, session summaries and prompts of its JSON export and of `claude-mem.db`."""

from collections.abc import Iterator
from datetime import UTC
from pathlib import Path
from typing import Any

from cortex.base import limits
from cortex.documents.formats import files
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Passage, ReadOptions, Skip, check_item
from cortex.documents.formats.memories import sqlite_tables
from cortex.documents.formats.records import json_records, record_ids
from cortex.documents.formats.records.json_records import Record, decode_cell
from cortex.documents.formats.records.record_ids import IdentifiedItem
from cortex.documents.formats.records.record_items import split_tags

_LISTS = ("observations", "summaries", "prompts", "sessions")
_TABLES = ("observations", "session_summaries", "user_prompts")
_GROUPS = dict(zip(_TABLES, _LISTS, strict=False))
_OBSERVATION = ("title", "subtitle", "narrative", "text")
_SUMMARY = ("request", "investigated", "learned", "completed", "next_steps", "notes")
_TYPES = {"decision": "decision", "bugfix": "error"}


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """Yield one item per observation, summary and prompt. Project names are bare folder names, so they become tags."""
    return record_ids.assign_keys(lambda: _read_entries(path, name, options), name)


def _read_entries(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    dates = DateReader(options, zone=UTC)
    for record in _read_records(path, options):
        if isinstance(record, Skip):
            yield record
        elif record.group == "sessions":
            yield Passage(record.where)
        else:
            yield _build_item(record, name, dates)
    yield from dates.list_notices()


def _read_records(path: Path, options: ReadOptions) -> Iterator[Record | Skip]:
    if not files.is_sqlite(path):
        yield from json_records.read(path, options.encoding, _LISTS)
        return
    with sqlite_tables.open_snapshot(path) as connection:
        for table in _TABLES:
            yield from sqlite_tables.read_table(connection, table)


def _build_item(record: Record, source: str, dates: DateReader) -> Entry:
    rest = {key: value for key, value in record.value.items() if value not in (None, "", "[]", [])}
    fields: dict[str, Any] = {"type": "episode"}
    if "prompt_text" in rest:
        lines = [f"user: {rest.pop('prompt_text')}"]
        session = rest.get("content_session_id", rest.get("claude_session_id"))
        if session and isinstance(rest.get("prompt_number"), int):
            fields |= {"thread": f"claude-mem:{session}", "seq": rest["prompt_number"]}
    elif rest.keys() & _SUMMARY:
        lines = [f"{key.replace('_', ' ').capitalize()}: {rest.pop(key)}" for key in _SUMMARY if key in rest]
    else:
        facts = decode_cell(rest.pop("facts", []))
        lines = [str(rest.pop(key)) for key in _OBSERVATION if key in rest]
        lines += [f"- {fact}" for fact in (facts if isinstance(facts, list) else [facts])]
        fields = {"type": _TYPES.get(str(rest.get("type")), "knowledge"), "confidence": "inferred"}
    tags = [tag for key in ("project", "type", "concepts") for tag in split_tags(rest.get(key)) or ()]
    return check_item(
        IdentifiedItem(
            content="\n".join(dict.fromkeys(lines)),
            where=record.where,
            # A model writes the concepts, and some are whole sentences. Those too long for a tag stay in meta.
            tags=tuple(dict.fromkeys(tag for tag in tags if tag.isprintable() and len(tag) <= limits.TAG_CHARS_MAX))[
                : limits.TAGS_MAX
            ],
            source=source,
            meta={"claude-mem": {key: decode_cell(value) for key, value in rest.items()}},
            valid_from=dates.read_if_possible(rest.get("created_at", rest.get("created_at_epoch"))),
            record_id=None if "thread" in fields else record_ids.read_id(rest.get("id")),
            group=_GROUPS.get(record.group or "", record.group),
            **fields,
        )
    )
