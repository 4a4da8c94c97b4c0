"""Reader for OpenMemory's exports (`memories.json`, `memories.jsonl`), API responses and `openmemory.db`."""

from collections.abc import Iterator
from datetime import UTC
from pathlib import Path

from cortex.documents.formats import files
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, ReadOptions, Skip
from cortex.documents.formats.memories import sqlite_tables
from cortex.documents.formats.memories.memory_items import build_memory, note_single_user
from cortex.documents.formats.records import json_records, record_ids
from cortex.documents.formats.records.json_records import Record

_MEMORIES = ("memories", "items", "results")
# The lists and tables that memories refer to by id.
_LOOKUPS = ("categories", "memory_categories", "users")


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    return record_ids.assign_keys(lambda: _read_entries(path, name, options), name)


def _read_entries(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    dates = DateReader(options, zone=UTC)
    for record in note_single_user(read_memories(path, options)):
        yield build_memory(record, name, "mem0", dates) if isinstance(record, Record) else record
    yield from dates.list_notices()


def read_memories(path: Path, options: ReadOptions) -> Iterator[Record | Skip]:
    """Yield the memories, with the names of their users and categories in place of internal ids."""
    names, users, links = _read_lookups(path, options)
    for record in _read_records(path, options):
        if isinstance(record, Skip):
            yield record
        elif record.group not in _LOOKUPS:
            if user := users.get(str(record.value.get("user_id"))):
                record.value["user_id"] = user
            ids = record.value.pop("category_ids", None) or links.get(str(record.value.get("id")))
            if isinstance(ids, list):
                record.value.setdefault("categories", [names.get(str(one)) for one in ids])
            yield record


def _read_lookups(
    path: Path, options: ReadOptions
) -> tuple[dict[str, object], dict[str, object], dict[str, list[object]]]:
    """Return the names of the categories and users by their ids, and the category ids of each memory."""
    names: dict[str, object] = {}
    users: dict[str, object] = {}
    links: dict[str, list[object]] = {}
    for record in _read_records(path, options):
        if isinstance(record, Record) and record.group == "categories":
            names[str(record.value.get("id"))] = record.value.get("name")
        elif isinstance(record, Record) and record.group == "users":
            users[str(record.value.get("id"))] = record.value.get("user_id")
        elif isinstance(record, Record) and record.group == "memory_categories":
            links.setdefault(str(record.value.get("memory_id")), []).append(record.value.get("category_id"))
    return names, users, links


def _read_records(path: Path, options: ReadOptions) -> Iterator[Record | Skip]:
    if files.is_sqlite(path):
        with sqlite_tables.open_snapshot(path) as connection:
            for table in (*_LOOKUPS, "memories"):
                yield from sqlite_tables.read_table(connection, table)
    else:
        # A single memory has a list named `categories` too.
        single = "content" in json_records.scan_keys(files.read_text_head(path, options.encoding)).outer
        yield from json_records.read(path, options.encoding, () if single else (*_MEMORIES, *_LOOKUPS))
