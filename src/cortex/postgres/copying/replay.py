"""Appends a user's entries from the source to the chain in a working copy, and brings along their rows."""

from itertools import groupby
from typing import Any

from cortex.base import ids, limits, times
from cortex.base.system import random_bytes
from cortex.db.connect import Tx, query_integer, query_value
from cortex.documents.stored import file_parts, import_runs
from cortex.ledger import chain
from cortex.ledger.chain import EntryPosition
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.changes import derived_data, facts
from cortex.memory.index import vector_store
from cortex.memory.updates import tables as links
from cortex.postgres.tables import PROJECT_ID
from cortex.sync.replication.rule import MergeEntry

_KEPT_COLUMNS = (*FACT_FIELDS, "fact_id", "number", "actor", "salt", "grams")
_NEW_COLUMNS = ("project_id", "rev", "parent", "recorded_at", "log", "idx", "fingerprint")
_READ_REVISION = f"SELECT {', '.join(_KEPT_COLUMNS)} FROM revision WHERE rev = ?"
_INSERT_REVISION = (
    f"INSERT INTO revision ({', '.join(_KEPT_COLUMNS + _NEW_COLUMNS)})"
    f" VALUES ({', '.join('?' * len(_KEPT_COLUMNS + _NEW_COLUMNS))})"
)
_RETIRE = (
    "UPDATE revision SET retired_at = ?, retired_log = ?, retired_idx = ? WHERE rev = ? AND retired_at IS NULL"
    " RETURNING id"
)
# Row ids and `rev` differ between the two databases.
_SAME_REVISION = "revision_id = (SELECT id FROM revision WHERE fact_id = ? AND number = ?)"


def replay_entries(source: Tx, tx: Tx, project: str, entries: list[MergeEntry]) -> None:
    """Apply the entries with their original authors and times. The texts that the source has erased are skipped."""
    tx.execute("INSERT OR IGNORE INTO project (id, name) VALUES (?, ?)", (PROJECT_ID, project))
    appended = _append_entries(source, tx, project, entries)
    last_id = query_integer(tx, "SELECT ifnull(max(id), 0) FROM revision")
    for entry, parent, position in appended:
        if row := source.execute(_READ_REVISION, (entry.rev,)).fetchone():
            _insert_revision(tx, row, parent, position)
    if query_value(tx, "SELECT 1 FROM revision WHERE id > ?", (last_id,)):
        derived_data.index_revisions_after(tx, last_id)
    for entry, parent, position in appended:
        if entry.kind == "erase":
            _delete_revisions(tx, entry.subject)
        elif parent and (row_id := tx.execute(_RETIRE, (position.ts, position.log, position.idx, parent)).get):
            derived_data.retire_revision(tx, row_id)


def copy_vectors(source: Tx, tx: Tx, name: str, dimension: int) -> None:
    """Complete the pending tasks for which the source has intact vectors of this model."""
    embedder = vector_store.ensure_embedder(tx, name, dimension)
    query = (
        f"SELECT part_start, part_end, scale, codes, {vector_store.SOUND} FROM vector WHERE {_SAME_REVISION}"
        " AND kind = ? AND embedder_id = (SELECT id FROM embedder WHERE name = ?)"
    )
    kind = vector_store.PASSAGE
    tasks: Any = tx.execute(
        "SELECT id, fact_id, number FROM pending JOIN revision ON id = revision_id WHERE task = ?", (kind,)
    )
    parts = {}
    for row_id, fact_id, number in tasks:
        rows: list[Any] = source.execute(query, (dimension, fact_id, number, kind, name)).fetchall()
        if rows and all(row[-1] for row in rows):
            parts[row_id] = [row[:-1] for row in rows]
    vector_store.insert(tx, embedder, kind, parts)
    tx.executemany("DELETE FROM pending WHERE task = ? AND revision_id = ?", [(kind, row_id) for row_id in parts])


def copy_links(source: Tx, tx: Tx) -> None:
    """Take over the guesses about repeats and updates. Linking again could guess otherwise, and change a recall."""
    revisions: list[Any] = tx.execute(
        "SELECT id, fact_id, number FROM revision WHERE thread IS NULL OR key IS NOT NULL"
    ).fetchall()
    tx.execute("DELETE FROM fact_link; DELETE FROM fact_repeat; DELETE FROM link_queue")
    links.adopt_rules(tx)
    if links.has_old_links(source) or query_value(source, "SELECT 1 FROM link_progress WHERE name = 'unlinked_up_to'"):
        links.queue_again(tx, [row_id for row_id, *_ in revisions])
        return
    is_queued = f"SELECT 1 FROM link_queue WHERE task IN ({links.FRESH}, {links.BACKLOG}) AND {_SAME_REVISION}"
    links.queue_again(tx, [row[0] for row in revisions if query_value(source, is_queued, row[1:])])
    traits = source.executemany(f"SELECT ?, trait FROM revision_trait WHERE {_SAME_REVISION}", revisions)
    tx.executemany("INSERT OR REPLACE INTO revision_trait VALUES (?, ?)", traits)
    fact_ids = {(fact_id,) for _, fact_id, _ in revisions}
    repeats = source.executemany("SELECT * FROM fact_repeat WHERE fact_id = ?", fact_ids)
    tx.executemany("INSERT INTO fact_repeat VALUES (?, ?, ?)", repeats)
    updates = source.executemany("SELECT * FROM fact_link WHERE later = ?", fact_ids)
    tx.executemany("INSERT INTO fact_link VALUES (?, ?, ?, ?)", (row for row in updates if row[:1] in fact_ids))


def _append_entries(
    source: Tx, tx: Tx, project: str, entries: list[MergeEntry]
) -> list[tuple[MergeEntry, str | None, EntryPosition]]:
    """Return each entry with its new parent and position. A `rev` names its log, so every revision gets a new one."""
    state = chain.find_active_log(tx)
    assert state is not None, "the chain has started"
    log = chain.LogAppender(state)
    stored: Any = tx.execute("SELECT subject, rev FROM transactions WHERE rev IS NOT NULL ORDER BY idx")
    latest_revs: dict[str, str] = dict(stored)
    appended = []

    def identify_batch(entry: MergeEntry) -> tuple[str, str, bool]:
        return entry.ts, entry.actor, file_parts.is_import_entry(source, entry.log, entry.idx)

    for (ts, actor, is_import), batch in groupby(entries, identify_batch):
        log.begin(ts, actor)
        for entry in batch:
            if len(log.entries) == limits.LEDGER_BATCH_MAX - 1:  # an import needs one more entry
                log.split_batch()
            parent = latest_revs[entry.subject] if entry.kind in {"revise", "restore", "retract"} else None
            position = log.add(
                entry.kind,
                subject=entry.subject,
                project=project,
                digest=entry.digest,
                parent=parent,
                versioned=bool(entry.rev),
            )
            if position.rev is not None:
                latest_revs[entry.subject] = position.rev
            appended.append((entry, parent, position))
        if is_import:
            _record_import(tx, log, project)
        log.end()
    log.flush(tx)
    return appended


def _record_import(tx: Tx, log: chain.LogAppender, project: str) -> None:
    """End a batch as an import does. Otherwise the next import would take its changes for a person's decisions."""
    run = import_runs.ImportRun(
        id=ids.uuid7(times.to_micros(log.ts)), project=project, name="", format="copied", digest=b"",
        salt=random_bytes.take_random_block(), position=0, stored=0, duplicates=0, skipped=0, finished=True,
    )  # fmt: skip
    import_runs.advance(tx, log, run, ())


def _insert_revision(tx: Tx, row: tuple[Any, ...], parent: str | None, position: EntryPosition) -> None:
    kept = dict(zip(_KEPT_COLUMNS, row, strict=True))
    if parent is None:
        tx.execute(facts.INSERT_FACT, (kept["fact_id"], PROJECT_ID))
    duplicate_key = facts.compute_duplicate_key(
        PROJECT_ID, kept["type"], kept["key"], kept["thread"], kept["seq"], kept["content"]
    )
    new = (PROJECT_ID, position.rev, parent, position.ts, position.log, position.idx, duplicate_key)
    tx.execute(_INSERT_REVISION, row + new)


def _delete_revisions(tx: Tx, fact_id: str) -> None:
    rows: list[Any] = tx.execute("SELECT id FROM revision WHERE fact_id = ?", (fact_id,)).fetchall()
    for (row_id,) in rows:
        derived_data.remove_revision(tx, row_id)
    tx.execute("DELETE FROM revision WHERE fact_id = ?", (fact_id,))
