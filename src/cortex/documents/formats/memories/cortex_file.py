"""The facts and revisions of another Cortex database, read as `cortex export --history` would write them.

The reader needs only columns that every schema version has, so the source is never migrated or changed.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import apsw
import msgspec

from cortex.documents.formats.items import Entry, Notice, ReadOptions, Skip
from cortex.documents.formats.memories import sqlite_tables
from cortex.documents.formats.records import exported_facts, record_items
from cortex.documents.formats.records.json_records import Record
from cortex.errors import Invalid
from cortex.ledger import carried_decisions, mark_entries
from cortex.ledger.carried_decisions import FactDecisions
from cortex.ledger.fact_fields import FACT_FIELDS

_COPIED = (*FACT_FIELDS, "recorded_at", "retired_at", "actor")
# Order facts by their last revision. If dates tie, this order decides which fact is current for a key.
_HISTORY_ORDER = "ORDER BY max(rev) OVER (PARTITION BY fact_id), retired_at IS NULL, number"


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    del options
    with sqlite_tables.open_snapshot(path) as connection:
        schema = sqlite_tables.read_schema(connection)
        if missing := {*_COPIED, "fact_id", "project_id", "rev", "number"} - schema.get("revision", set()):
            raise Invalid(
                f"{str(path)!r} is not a Cortex database that this version can read: it lacks the column "
                f"revision.{min(missing)}",
                "run `cortex export --all-projects --history` with the version that made it",
            )
        yield from record_items.read_items(lambda: _read_revisions(connection), ReadOptions(), name, kind="json")
        for fact_id, _ in sqlite_tables.read_pairs(connection, "fact", "id", "id", "WHERE erased_at IS NOT NULL"):
            yield Skip(_name_fact(fact_id), "it was forgotten", loss=False)
        if list(sqlite_tables.read_table(connection, "vote_tally", "LIMIT 1")):
            yield exported_facts.VOTES_STAY
    if Path(f"{path}.private").exists():
        yield Notice(
            f"its personal and private facts are in {path.name}.private: import that file with --private --all-projects"
        )


def _read_revisions(connection: apsw.Connection) -> Iterator[Record | Skip]:
    projects = dict(sqlite_tables.read_pairs(connection, "project", "id", "name"))
    pinned, decisions = _read_marks(connection)
    for record in sqlite_tables.read_table(connection, "revision", _HISTORY_ORDER):
        if isinstance(record, Skip):
            yield record
            continue
        row = record.value
        own = {"id": row["fact_id"], "project": projects.get(str(row["project_id"]))}
        if row["retired_at"] is None:
            decided = decisions.get(str(row["fact_id"])[-mark_entries.ENDING_DIGITS :])
            row = row | {"meta": _add_marks(row["meta"], decided, is_pinned=row["fact_id"] in pinned)}
        yield Record(_name_fact(row["fact_id"]), own | {name: row[name] for name in _COPIED})


def _read_marks(connection: apsw.Connection) -> tuple[set[object], dict[str, FactDecisions]]:
    if not {"subject", "kind", "digest"} <= sqlite_tables.read_schema(connection).get("transactions", set()):
        return set(), {}
    pinned = connection.execute(mark_entries.select_marked_sql(mark_entries.PIN))
    return {fact_id for (fact_id,) in pinned}, carried_decisions.read_decisions(connection)


def _add_marks(meta: Any, decided: FactDecisions | None, *, is_pinned: bool) -> Any:
    if decided is None and not is_pinned and mark_entries.REVIEW_EXPORT_KEY not in str(meta):
        return meta
    try:
        stored = msgspec.json.decode(meta or "{}", type=dict[str, Any])
    except msgspec.DecodeError, TypeError, RecursionError:
        return meta  # the error is reported later, when the record is read
    return carried_decisions.add_to_meta(stored | {mark_entries.PIN_EXPORT_KEY: True} if is_pinned else stored, decided)


def _name_fact(fact_id: object) -> str:
    return f"fact {ascii(str(fact_id)[-8:])[1:-1]}"
