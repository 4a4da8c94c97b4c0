"""Notes in JSON or JSON Lines, including the output of `cortex export`."""

import itertools
from collections.abc import Iterator
from pathlib import Path

from cortex.importers import files
from cortex.importers.items import Entry, ReadOptions, Skip
from cortex.importers.records import columns, json_keys, json_records, nested_notes, record_items
from cortex.importers.records.json_records import Record


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    del name
    return record_items.read_items(lambda: _read_records(path, options), options)


def _read_records(path: Path, options: ReadOptions) -> Iterator[Record | Entry]:
    head = files.read_text_head(path, options.encoding)
    keys = json_keys.scan_keys(head)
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
        elif len(first) == 1 and record.value and not listed:
            yield from nested_notes.find_notes(record.where, record.value, options)
        else:
            yield record
