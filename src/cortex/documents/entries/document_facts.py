"""The facts that belong to an imported file, as the table `entry` lists them."""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched
from typing import Any, NamedTuple

import msgspec

from cortex.db.connect import Tx
from cortex.documents.stored import file_parts
from cortex.ledger.mark_entries import ENTRY_GONE
from cortex.memory.facts import lookup, marks
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact

# The end of the `format` of a run whose file had no final line break.
OPEN_ENDED = "+open"

_IDS_PER_QUERY = 1_000
_PROJECT = "(SELECT id FROM project WHERE name = :project)"
# A fact belongs to the documents of its last revision that names any. A user may drop them with the `meta`.
_ENTRIES = (
    f"FROM entry AS e WHERE e.project_id = {_PROJECT}"
    " AND e.revision_id = (SELECT max(revision_id) FROM entry WHERE fact_id = e.fact_id)"
)
# A run that only ends facts has read no file, and has no digest.
_FORMATS = (
    f"SELECT name, format, stored FROM import_run WHERE project_id = {_PROJECT} AND (stored > 0 OR length(digest) > 0)"
    " ORDER BY started_at, idx"
)
_RECORDS = (
    "SELECT substr(r.key, length(e.document) + 1), r.content, r.key FROM entry AS e CROSS JOIN revision AS r"
    f" ON r.id = e.revision_id WHERE e.project_id = {_PROJECT} AND instr(r.key, e.document || '#') = 1"
    f""" AND instr(r.meta, '"{file_parts.META_KEY}"') ORDER BY r.id"""
)
_STORED_FROM = (
    "SELECT e.fact_id FROM import_run AS i CROSS JOIN entry AS e ON e.project_id = i.project_id AND e.document = i.name"
    " CROSS JOIN revision AS r ON r.id = e.revision_id AND r.recorded_at BETWEEN i.started_at AND i.finished_at"
    f" WHERE i.project_id = {_PROJECT} AND i.name = :name AND i.digest = :digest AND r.number = 1"
)
_FIRST_ENTRY = (
    "SELECT e.hash, r.valid_until, r.valid_from, r.recorded_at FROM entry AS e CROSS JOIN revision AS r"
    " ON r.id = e.revision_id WHERE e.fact_id = ? AND r.number = 1"
)
_ARRIVED = f"SELECT id FROM fact WHERE id IN ({marks.select_marked_sql(ENTRY_GONE)}) AND project_id = {_PROJECT}"
_BY_IDS = (
    "FROM json_each(:ids) AS j CROSS JOIN revision AS r INDEXED BY sqlite_autoindex_revision_2 ON r.fact_id = j.value"
    " CROSS JOIN project AS p ON p.id = r.project_id WHERE r.retired_at IS NULL"
)
_BATCHES = (
    f"SELECT t.log, t.batch, ({file_parts.build_is_import_sql('r.log', 'r.idx')}), t.kind FROM revision AS r"
    " CROSS JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx WHERE r.fact_id = ? ORDER BY r.number"
)


class FirstEntry(NamedTuple):
    """An entry as it was read when its fact was stored."""

    hash: int
    valid_until: str | None
    valid_from: str
    recorded_at: str


class DocumentIndex:
    """The facts and the earlier imports of a project's files. One object serves all the files of an import."""

    def __init__(self, project: str) -> None:
        self._project = project
        self._runs: dict[str, list[tuple[str, int]]] | None = None
        self._records: dict[int, str] | None = None
        self._arrivals: dict[str, int] | None = None

    def list_ids(self, tx: Tx, name: str) -> list[str]:
        """Return the ids of a file's facts, oldest first, including ended and retracted ones."""
        query = f"SELECT e.fact_id {_ENTRIES} AND e.document = :name ORDER BY e.revision_id"
        return [str(fact_id) for (fact_id,) in tx.execute(query, {"project": self._project, "name": name})]

    def list_arrived(self, tx: Tx, name: str) -> list[str]:
        """Return the dismissed facts of other files whose entries were last seen in this one."""
        if self._arrivals is None:
            rows: list[Any] = tx.execute(_ARRIVED, {"project": self._project}).fetchall()
            self._arrivals = {fact_id: marks.read_stored(tx, ENTRY_GONE, fact_id) for (fact_id,) in rows}
        place = hash_document(name)
        return [fact_id for fact_id, last_place in self._arrivals.items() if last_place == place]

    def list_names(self, tx: Tx) -> set[str]:
        return {str(name) for (name,) in tx.execute(f"SELECT e.document {_ENTRIES}", {"project": self._project})}

    def find_last_format(self, tx: Tx, name: str) -> str | None:
        """Return the `format` of the last run that stored facts from a file."""
        return next((form for form, stored in reversed(self._list_runs(tx, name)) if stored), None)

    def find_reader(self, tx: Tx, name: str) -> str | None:
        """Return the name of the format in which a file was last read, even if that stored nothing."""
        return next((form.partition(":")[0] for form, _ in reversed(self._list_runs(tx, name))), None)

    def find_record(self, tx: Tx, key_ending: str, content: str) -> str | None:
        """Return the key of a fact that any file has under this record id, with this text."""
        if self._records is None:
            rows: Any = tx.execute(_RECORDS, {"project": self._project})
            self._records = {hash((ending, text)): key for ending, text, key in rows}
        return self._records.get(hash((key_ending, content)))

    def list_stored_from(self, tx: Tx, name: str, digest: bytes) -> set[str]:
        """Return the ids of the facts that were stored when the file had this digest."""
        rows = tx.execute(_STORED_FROM, {"project": self._project, "name": name, "digest": digest})
        return {str(fact_id) for (fact_id,) in rows}

    def _list_runs(self, tx: Tx, name: str) -> list[tuple[str, int]]:
        if self._runs is None:
            self._runs = defaultdict(list)
            rows: Any = tx.execute(_FORMATS, {"project": self._project})
            for document, form, stored in rows:
                self._runs[document].append((form, stored))
        return self._runs.get(name, [])


def hash_document(name: str) -> int:
    """Return the value of the mark ENTRY_GONE for an entry that has moved to this file. It is never 0 or 1."""
    return int(file_parts.hash_text(name), 16) | 2


def read_first_entry(tx: Tx, fact_id: str) -> FirstEntry | None:
    rows: list[Any] = tx.execute(_FIRST_ENTRY, (fact_id,)).fetchall()
    return FirstEntry(*rows[0]) if rows else None


def select_by_ids(tx: Tx, columns: str, ids: Iterable[str], now: str, reach: ProjectAccess) -> Iterator[Any]:
    """Yield the columns of each accessible fact that is not retracted. The first is true if the fact is current."""
    visible, bindings = TimeView(now).to_sql()
    within, patterns = reach.to_sql("p.name") if reach.limited else ("1", {})
    for some in batched(ids, _IDS_PER_QUERY):
        values = {**bindings, **patterns, "ids": msgspec.json.encode(some).decode()}
        yield from tx.execute(f"SELECT {visible}, {columns} {_BY_IDS} AND {within}", values).fetchall()


def read_facts(tx: Tx, ids: Iterable[str], now: str, reach: ProjectAccess) -> list[tuple[bool, Fact]]:
    """Return the accessible facts that are not retracted, and whether each is current."""
    return [(bool(row[0]), lookup.decode_fact(row[1:])) for row in select_by_ids(tx, lookup.COLUMNS, ids, now, reach)]


def has_present_entry(tx: Tx, ids: Iterable[str], now: str) -> bool:
    """Check whether one of the facts is current, and has not outlived its entry."""
    rows = select_by_ids(tx, marks.build_is_marked_sql(ENTRY_GONE), ids, now, EVERYWHERE)
    return any(is_current and not is_gone for is_current, is_gone in rows)


def count_documents(tx: Tx, project: str, now: str) -> dict[str, tuple[int, str]]:
    """Map a project's documents to their number of current facts and the time of their last change.

    Cortex exports are not listed. They move facts to a new home, so deleting the file must not end them.
    """
    visible, bindings = TimeView(now).to_sql()
    is_exported = f"{file_parts.FILES} IS NULL AND ifnull(r.meta -> '$.imported.recorded_at', r.meta -> '$.cortex4')"
    rows: Any = tx.execute(
        f"SELECT own.document, r.fact_id, r.recorded_at FROM (SELECT e.* {_ENTRIES}) AS own CROSS JOIN revision AS r"
        f" INDEXED BY sqlite_autoindex_revision_2 ON r.fact_id = own.fact_id AND r.project_id = own.project_id"
        f" WHERE {visible} AND (instr(r.key, own.document || '#') = 1 OR NOT ({is_exported} IS NOT NULL))",
        {**bindings, "project": project},
    )
    times: dict[str, dict[str, str]] = defaultdict(dict)
    for name, fact_id, recorded_at in rows:
        times[name][fact_id] = recorded_at
    outlived = file_parts.list_marked(tx, ENTRY_GONE)
    present = (name for name in sorted(times) if not outlived.issuperset(times[name]))
    return {name: (len(times[name]), max(times[name].values())) for name in present}


def list_user_edits(tx: Tx, history: Sequence[Fact], *, restored: bool = True) -> list[tuple[Fact, Fact]]:
    """Return the revisions before and after each change that an import did not make.

    An import that writes several revisions at once only restores a user's changes. These count if `restored` is true.
    """
    if len(history) < 2:
        return []
    batches: list[Any] = tx.execute(_BATCHES, (history[0].id,)).fetchall()
    return [
        (before, after)
        for (before, after), (earlier, later) in zip(
            itertools.pairwise(history), itertools.pairwise(batches), strict=False
        )
        if later[3] != "restore"
        if not later[2] or (restored and earlier[:2] == later[:2])
    ]
