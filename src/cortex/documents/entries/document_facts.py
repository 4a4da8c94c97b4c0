"""The facts that belong to an imported file.

A section names its file in its fact key, and any other entry in `meta`. Facts without either are found through the
ledger entries of the file's import runs. They come from Cortex exports, which are stored unchanged, or from imports by
earlier versions.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched
from typing import Any, NamedTuple

import msgspec

from cortex.db.connect import Tx
from cortex.documents.formats import document_names
from cortex.ledger.mark_entries import ENTRY_GONE
from cortex.memory.facts import entry_marks, file_parts, lookup, marks
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact

# The end of the `format` of a run whose file had no final line break.
OPEN_ENDED = "+open"

_IDS_PER_QUERY = 1_000
_PROJECT = "(SELECT id FROM project WHERE name = :project)"
# Exported Markdown has ids of its own, and `import_edits` merges it.
_RUNS = (
    "SELECT i.name, i.format, i.digest, i.stored, i.finished_at, i.log, t.batch, i.idx, t.actor FROM import_run AS i"
    f" CROSS JOIN transactions AS t ON t.log = i.log AND t.idx = i.idx WHERE i.project_id = {_PROJECT}"
    " AND (:name IS NULL OR i.name = :name)"
    " AND i.stored > 0 AND i.name <> '' AND i.format NOT LIKE 'cortex-markdown:%'"
)
# A run that only ends facts has read no file, and has no digest.
_FORMATS = (
    f"SELECT name, format FROM import_run WHERE project_id = {_PROJECT} AND (stored > 0 OR length(digest) > 0)"
    " ORDER BY started_at, idx"
)
_STORED_SINCE = (
    "SELECT r.fact_id, r.idx, r.recorded_at, r.actor, r.source, r.key,"
    f""" instr(r.meta, '"{file_parts.META_KEY}"') FROM revision AS r INDEXED BY revision_entry"""
    " WHERE r.log = ? AND r.idx >= ? AND r.number = 1 ORDER BY r.idx"
)
_MARKED = (
    f"SELECT r.fact_id, {file_parts.FILES}, r.key, iif(r.key IS NULL, NULL, r.content) FROM revision AS r"
    f""" WHERE r.project_id = {_PROJECT} AND instr(r.meta, '"{file_parts.META_KEY}"') ORDER BY r.id"""
)
_SECTIONS = (
    f"SELECT r.fact_id, r.key, r.source FROM revision AS r WHERE r.project_id = {_PROJECT}"
    " AND r.key >= :name || '#' AND r.key < :name || '$'"
)
_BY_IDS = (
    "FROM json_each(:ids) AS j CROSS JOIN revision AS r INDEXED BY sqlite_autoindex_revision_2 ON r.fact_id = j.value"
    " CROSS JOIN project AS p ON p.id = r.project_id WHERE r.retired_at IS NULL"
)
_BATCHES = (
    f"SELECT t.log, t.batch, ({file_parts.build_is_import_sql('r.log', 'r.idx')}), t.kind FROM revision AS r"
    " CROSS JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx WHERE r.fact_id = ? ORDER BY r.number"
)


class _Run(NamedTuple):
    """An import run. Its first batch of facts has the ledger positions from `first` up to its own entry at `idx`."""

    name: str
    format: str
    digest: bytes
    stored: int
    finished_at: str | None
    log: int
    first: int
    idx: int
    actor: str


class DocumentIndex:
    """The facts of a project's files. No SQL index covers them, so one scan serves all the files of an import.

    With `only_name`, the index serves only that file, and is cheaper to build.
    """

    def __init__(self, project: str, only_name: str | None = None) -> None:
        self._only_name = only_name
        self._project = project
        self._runs: dict[str, list[_Run]] | None = None
        self._formats: dict[str, str] | None = None
        self._marked: dict[str, dict[str, None]] | None = None
        self._records: dict[int, str] = {}
        self._arrivals: dict[str, int] | None = None
        self._arrived: dict[int, list[str]] = defaultdict(list)

    def read_arrivals(self, tx: Tx) -> dict[str, int]:
        """Return the project's part of `entry_marks.read_arrivals`."""
        if self._arrivals is None:
            self._arrivals = {}
            query = f"SELECT 1 FROM fact WHERE id = :id AND project_id = {_PROJECT}"
            for fact_id, place in entry_marks.read_arrivals(tx).items():
                if tx.execute(query, {"id": fact_id, "project": self._project}).fetchall():
                    self._arrivals[fact_id] = place
                    self._arrived[place].append(fact_id)
        return self._arrivals

    def list_arrived(self, tx: Tx, name: str) -> list[str]:
        """Return the dismissed facts of other files whose entries were last seen in this one."""
        return self._arrived.get(entry_marks.hash_document(name), []) if self.read_arrivals(tx) else []

    def list_last_seen(self, tx: Tx, name: str) -> list[str]:
        """Like `list_ids`, but count a dismissed fact towards the file that its entry has moved to."""
        arrivals = self.read_arrivals(tx)
        return [one for one in self.list_ids(tx, name) if one not in arrivals] + self.list_arrived(tx, name)

    def list_ids(self, tx: Tx, name: str, *, is_note: bool = False) -> list[str]:
        """Return the ids of a file's facts, including ended and retracted ones.

        If the file `is_note`, its entries are sections. The scan is then needed only if it once had another format.
        """
        rows: Any = tx.execute(_SECTIONS, {"project": self._project, "name": name})
        ids = [fact_id for fact_id, key, source in rows if document_names.find_document(key, source) == name]
        stored = [row for run in self._read_runs(tx).get(name, ()) for row in _list_stored(tx, run)]
        if not is_note or any(is_marked for _, is_marked in stored):
            ids += self._read_marked(tx).get(name, ())
        ids += [fact_id for fact_id, is_marked in stored if not is_marked]
        return list(dict.fromkeys(ids))

    def list_names(self, tx: Tx) -> set[str]:
        """Return the names of the files that may have facts other than sections."""
        return {*self._read_marked(tx), *self._read_runs(tx)}

    def find_last_format(self, tx: Tx, name: str) -> str | None:
        """Return the `format` of the last run that stored facts from a file."""
        runs = self._read_runs(tx).get(name)
        return max(runs, key=lambda run: (run.log, run.idx)).format if runs else None

    def find_reader(self, tx: Tx, name: str) -> str | None:
        """Return the name of the format in which a file was last read, even if that stored nothing."""
        if self._formats is None:
            rows: Any = tx.execute(_FORMATS, {"project": self._project})
            self._formats = {document: form.partition(":")[0] for document, form in rows}
        return self._formats.get(name)

    def find_record(self, tx: Tx, key_ending: str, content: str) -> str | None:
        """Return the key of a fact that any file has under this record id, with this text."""
        self._read_marked(tx)
        return self._records.get(hash((key_ending, content)))

    def list_stored_from(self, tx: Tx, name: str, digest: bytes) -> set[str]:
        """Return the ids of the facts that were stored when the file had this digest."""
        runs = (run for run in self._read_runs(tx).get(name, ()) if run.digest == digest)
        return {fact_id for run in runs for fact_id, _ in _list_stored(tx, run)}

    def _read_runs(self, tx: Tx) -> dict[str, list[_Run]]:
        if self._runs is None:
            self._runs = defaultdict(list)
            rows: Any = tx.execute(_RUNS, {"project": self._project, "name": self._only_name})
            for run in map(_Run._make, rows):
                self._runs[run.name].append(run)
        return self._runs

    def _read_marked(self, tx: Tx) -> dict[str, dict[str, None]]:
        if self._marked is None:
            # The last revision with provenance counts, because a user who replaces `meta` drops it by accident.
            latest: dict[str, list[str]] = {}
            decoded: dict[str, list[str]] = {}
            rows: Any = tx.execute(_MARKED, {"project": self._project})
            for fact_id, files, key, content in rows:
                if files not in decoded:
                    provenance = {file_parts.META_KEY: {"files": msgspec.json.decode(files or "[]")}}
                    decoded[files] = file_parts.list_files(provenance)
                names = latest[fact_id] = decoded[files]
                if key and names and key.startswith(f"{names[0]}#"):
                    self._records[hash((key.removeprefix(names[0]), content))] = key
            self._marked = defaultdict(dict)
            for fact_id, names in latest.items():
                for name in names:
                    self._marked[name][fact_id] = None
        return self._marked


def _list_stored(tx: Tx, run: _Run) -> list[tuple[str, bool]]:
    """Return the facts other than sections that a run stored, and whether each has provenance in `meta`.

    Only a run's first batch has a ledger entry. Its author's facts up to the end of the run are its other batches,
    provided that their number fits. If it does not, something else was stored meanwhile, and the source must fit.
    """
    rows: list[Any] = []
    cursor: Any = tx.execute(_STORED_SINCE, (run.log, run.first))
    for row in cursor:
        if row[1] > run.idx and (run.finished_at is None or row[2] > run.finished_at):
            break
        if row[1] > run.idx and len(rows) >= run.stored and rows[-1][1] < run.idx:
            break
        if row[3] == run.actor:
            rows.append(row)
    cursor.close()
    if len(rows) > run.stored:
        rows = [row for row in rows if row[1] < run.idx or run.name in {row[4], str(row[4]).rpartition(":")[0]}]
    return [(row[0], bool(row[6])) for row in rows if document_names.find_document(row[5], row[4]) != run.name]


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
    times: dict[str, dict[str, str]] = defaultdict(dict)
    rows: Any = tx.execute(
        f"SELECT r.fact_id, r.key, r.source, r.recorded_at FROM revision AS r WHERE r.project_id = {_PROJECT}"
        f" AND r.key >= '' AND instr(r.key, '#') > 1 AND {visible}",
        {**bindings, "project": project},
    )
    for fact_id, key, source, recorded_at in rows:
        if name := document_names.find_document(key, source):
            times[name][fact_id] = recorded_at
    index = DocumentIndex(project)
    columns = (
        f"r.fact_id, r.recorded_at, p.name, {file_parts.FILES} IS NULL"
        " AND ifnull(r.meta -> '$.imported.recorded_at', r.meta -> '$.cortex4') IS NOT NULL"
    )
    for name in index.list_names(tx):
        for row in select_by_ids(tx, columns, index.list_ids(tx, name), now, EVERYWHERE):
            is_current, fact_id, recorded_at, place, is_exported = row
            if is_current and place == project and not is_exported:
                times[name][fact_id] = recorded_at
    outlived = entry_marks.list_marked(tx, ENTRY_GONE)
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
