"""Reader for mem0's API responses, exports and `history.db`."""

from collections.abc import Iterator
from pathlib import Path

from cortex.documents.formats import files
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Item, Notice, ReadOptions, Skip, check_item
from cortex.documents.formats.memories import sqlite_tables
from cortex.documents.formats.memories.memory_items import build_memory, note_single_user
from cortex.documents.formats.records import json_records, record_ids
from cortex.documents.formats.records.json_records import Record

NO_USERS = "mem0's history.db does not say which user a memory belongs to"

_WRAPPERS = ("results", "memories", "relations")


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    return record_ids.assign_keys(lambda: _read_entries(path, name, options), name)


def read_records(path: Path, options: ReadOptions) -> Iterator[Record | Skip]:
    return _read_history(path) if files.is_sqlite(path) else json_records.read(path, options.encoding, _WRAPPERS)


def _read_entries(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    dates = DateReader(options)
    if files.is_sqlite(path):
        yield Notice(f"{NO_USERS}, so all users are merged; a JSON export keeps them apart")
    for record in note_single_user(read_records(path, options)):
        if not isinstance(record, Record):
            yield record
        elif record.group == "relations":
            yield _build_relation(record, name)
        else:
            yield build_memory(record, name, "mem0", dates)
    yield from dates.list_notices()


def _read_history(path: Path) -> Iterator[Record | Skip]:
    """Yield the final state of each memory. The history table has one row per change."""
    with sqlite_tables.open_snapshot(path) as connection:
        last_change = dict(sqlite_tables.read_pairs(connection, "history", "memory_id", "id"))
        for record in sqlite_tables.read_table(connection, "history"):
            if isinstance(record, Skip):
                yield record
            elif last_change[str(record.value.get("memory_id"))] != str(record.value.get("id")):
                yield Skip(record.where, "the memory was changed or deleted later", loss=False)
            else:
                row = record.value
                row.update(id=row.pop("memory_id", None), memory=row.pop("new_memory", None), old_memory=None)
                yield record


def _build_relation(record: Record, source: str) -> Item | Skip:
    value = record.value
    ends = {
        "from": value.get("source"),
        "type": value.get("relationship", value.get("relation")),
        "to": value.get("destination", value.get("target")),
    }
    for key, end in ends.items():
        if not isinstance(end, str) or not end.strip():
            return Skip(record.where, f"the relation has no text for its {key!r} end")
    content = f"{ends['from']} {ends['type']} {ends['to']}"
    return check_item(Item(content=content, where=record.where, source=source, meta={"relation": ends}))
