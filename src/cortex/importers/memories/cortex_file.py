"""Another Cortex file: its facts with all their revisions, read as `cortex export --history` would write them.

Only columns that every schema has are needed, so the file is neither migrated nor otherwise changed.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import apsw
import msgspec

from cortex.errors import Invalid
from cortex.importers.items import Entry, ReadOptions, Skip
from cortex.importers.memories import sqlite_tables
from cortex.importers.records import exported_facts, record_items
from cortex.importers.records.json_records import Record
from cortex.ledger import mark_entries
from cortex.ledger.fact_fields import FACT_FIELDS

_COPIED = (*FACT_FIELDS, "recorded_at", "retired_at", "actor")
# Each fact stands where its last revision does: among equal dates, that order decides which value a slot has.
_HISTORY_ORDER = "ORDER BY max(rev) OVER (PARTITION BY fact_id), retired_at IS NULL, number"


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """One item a fact, with its earlier revisions."""
    del name, options
    with sqlite_tables.open_snapshot(path) as connection:
        schema = sqlite_tables.read_schema(connection)
        if missing := {*_COPIED, "fact_id", "project_id", "rev", "number"} - schema.get("revision", set()):
            raise Invalid(
                f"{str(path)!r} is no Cortex file that this version reads: it lacks the column revision.{min(missing)}",
                "run `cortex export --all-projects --history` with the version that made it",
            )
        yield from record_items.read_items(lambda: _read_revisions(connection), ReadOptions())
        for fact_id, _ in sqlite_tables.read_pairs(connection, "fact", "id", "id", "WHERE erased_at IS NOT NULL"):
            yield Skip(_name_fact(fact_id), "it was forgotten", loss=False)
        if list(sqlite_tables.read_table(connection, "vote_tally", "LIMIT 1")):
            yield exported_facts.VOTES_STAY


def _read_revisions(connection: apsw.Connection) -> Iterator[Record | Skip]:
    projects = dict(sqlite_tables.read_pairs(connection, "project", "id", "name"))
    pinned = _read_pinned(connection)
    for record in sqlite_tables.read_table(connection, "revision", _HISTORY_ORDER):
        if isinstance(record, Skip):
            yield record
            continue
        row = record.value
        own = {"id": row["fact_id"], "project": projects.get(str(row["project_id"]))}
        if row["fact_id"] in pinned and row["retired_at"] is None:
            row = row | {"meta": _add_pin(row["meta"])}
        yield Record(_name_fact(row["fact_id"]), own | {name: row[name] for name in _COPIED})


def _read_pinned(connection: apsw.Connection) -> set[object]:
    if not {"subject", "kind", "digest"} <= sqlite_tables.read_schema(connection).get("transactions", set()):
        return set()
    return {fact_id for (fact_id,) in connection.execute(mark_entries.select_marked_sql(mark_entries.PIN))}


def _add_pin(meta: Any) -> Any:
    try:
        return msgspec.json.decode(meta or "{}", type=dict[str, Any]) | {mark_entries.PIN_EXPORT_KEY: True}
    except (msgspec.DecodeError, TypeError):
        return meta  # it is reported when the record is read


def _name_fact(fact_id: object) -> str:
    return f"fact {ascii(str(fact_id)[-8:])[1:-1]}"
