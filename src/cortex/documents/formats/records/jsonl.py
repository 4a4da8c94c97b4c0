"""Notes in JSON or JSON Lines, including the output of `cortex export`."""

import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from msgspec import structs

from cortex.documents.formats import files
from cortex.documents.formats.items import Entry, ReadOptions, Skip
from cortex.documents.formats.records import columns, json_records, nested_notes, record_items
from cortex.documents.formats.records.json_records import Record


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    is_lines = name.lower().endswith((".jsonl", ".ndjson")) or path.suffix.lower() in {".jsonl", ".ndjson"}
    # Only one object after another can be a log, in which a later record replaces an earlier one.
    is_array = files.read_text_head(path, options.encoding).lstrip().startswith("[")
    kind: record_items.FileKind = "json" if is_array else "jsonl"
    return record_items.read_items(lambda: _read_records(path, options, is_lines), options, name, kind=kind)


def _read_records(path: Path, options: ReadOptions, is_lines: bool) -> Iterator[Record | Entry]:
    head = files.read_text_head(path, options.encoding)
    keys = json_records.scan_keys(head)
    listed = head.lstrip().startswith("[") or any(map(columns.is_note_key, keys.outer - keys.lists))
    records = json_records.read_values(path, options.encoding, () if listed else columns.NOTE_LISTS)
    first = list(itertools.islice(records, 2))
    for record in itertools.chain(first, records):
        if isinstance(record, Skip):
            yield record
        elif record.group == json_records.WRAPPER_REST:
            yield from nested_notes.find_in_group(record.where, record.value, options, wraps=True)
        elif isinstance(record.value, str):
            yield Record(record.where, {"content": record.value})
        elif not isinstance(record.value, dict):
            yield Skip(record.where, "the value is neither a JSON object nor a string")
        elif len(first) == 1 and record.value and not (listed or (is_lines and _has_text(record.value, options))):
            # A flat line is one record, like an object in a list, and not a file of settings.
            is_record = is_lines and not any(isinstance(inner, dict | list) for inner in record.value.values())
            yield from nested_notes.find_notes(record.where, record.value, options, depth=int(is_record))
        else:
            yield structs.replace(record, value=nested_notes.flatten_tracker_record(record.value))


def _has_text(value: dict[str, Any], options: ReadOptions) -> bool:
    matched = columns.match_columns(tuple(value), options.columns)
    return any(isinstance(value[name], str) for field in ("title", "content") for name in matched.get(field, ()))
