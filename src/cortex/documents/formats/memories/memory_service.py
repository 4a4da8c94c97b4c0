"""mcp-memory-service: its JSON export and its `sqlite_vec.db`."""

from collections.abc import Iterator
from datetime import UTC
from pathlib import Path

from cortex.documents.formats import files
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, ReadOptions, Skip
from cortex.documents.formats.memories import sqlite_tables
from cortex.documents.formats.memories.memory_items import build_memory
from cortex.documents.formats.records import json_records, record_ids
from cortex.documents.formats.records.json_records import Record


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    return record_ids.assign_keys(lambda: _read_entries(path, name, options), name)


def _read_entries(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    dates = DateReader(options, zone=UTC)
    for record in _read_records(path, options):
        yield record if isinstance(record, Skip) else build_memory(record, name, "mcp-memory-service", dates)
    yield from dates.list_notices()


def _read_records(path: Path, options: ReadOptions) -> Iterator[Record | Skip]:
    if not files.is_sqlite(path):
        yield from json_records.read(path, options.encoding, ("memories", "results", "items"))
        return
    with sqlite_tables.open_snapshot(path) as connection:
        yield from sqlite_tables.read_table(connection, "memories")
        if list(sqlite_tables.read_table(connection, "memory_graph", "LIMIT 1")):
            yield Skip("table memory_graph", "associations that the program computed", loss=False)
