"""Upkeep of the data derived from a revision when the revision is inserted, retired or deleted.

These functions run in the transaction of the change. The full-text index is updated immediately. Vectors, entities and
links are only queued, and are computed after the commit.
"""

from collections.abc import Callable, Sequence
from typing import Any

from cortex.db.connect import Tx, query_integer, query_value
from cortex.memory.graph import tables
from cortex.memory.index import full_text, vector_store
from cortex.memory.model import RevisionContent
from cortex.memory.search import dialogue_windows, near_duplicates
from cortex.memory.updates import tables as updates
from cortex.sessions.kept import captured
from cortex.sessions.kept.turns import IS_NO_TURN

# Rebuild the full-text index if more than one in N revisions moves. Removing one text from the index costs as much as
# inserting N texts.
JOINED_ONE_IN = 20

# The tasks in the table `pending`. The first is numbered like its kind of vector.
EMBED_PASSAGES = vector_store.PASSAGE
EXTRACT = 3
# The turns of kept conversations are never queued, so they reach no embedder and no graph.
_QUEUE = f"INSERT OR IGNORE INTO pending SELECT ?, id FROM revision AS r WHERE {IS_NO_TURN} AND"


def index_revision(tx: Tx, row_id: int, *, turn: bool) -> None:
    """Index a newly inserted revision. `turn` is true if it is part of a thread."""
    if full_text.add(tx, row_id) is full_text.TURNS:
        return
    # Insert one row at a time. A multi-row statement opens a savepoint, which makes FTS5 flush its buffer.
    tx.executemany("INSERT OR IGNORE INTO pending VALUES (?, ?)", [(EMBED_PASSAGES, row_id), (EXTRACT, row_id)])
    updates.add_revision(tx, row_id)
    if turn:
        dialogue_windows.add_turn(tx, row_id)


def index_revisions_after(tx: Tx, last_id: int) -> None:
    for task in (EMBED_PASSAGES, EXTRACT):
        tx.execute(f"{_QUEUE} id > ?", (task, last_id))
    updates.add_revisions_after(tx, last_id)
    for index in (full_text.FACTS, full_text.TURNS):
        full_text.add_after(tx, last_id, index)
    # All turns are inserted by now. Each window is therefore indexed once, not again when the next turn arrives.
    turns: list[Any] = tx.execute(
        "SELECT id FROM revision NOT INDEXED WHERE id > ? AND thread IS NOT NULL AND seq IS NOT NULL", (last_id,)
    ).fetchall()
    for (row_id,) in turns:
        dialogue_windows.add_turn(tx, row_id)


def queue_unembedded(tx: Tx, fact_id: str) -> None:
    lacks_vectors = "NOT EXISTS (SELECT 1 FROM vector WHERE revision_id = r.id AND kind = ?1)"
    tx.execute(f"{_QUEUE} fact_id = ?2 AND {lacks_vectors}", (EMBED_PASSAGES, fact_id))


def store_extracted(tx: Tx, row_ids: Sequence[int], extracted: Sequence[tables.RevisionEntities]) -> None:
    tables.store(tx, extracted)
    # A revision is skipped if it already has entities. A rebuild may have removed them since that check.
    if skipped := sorted(set(row_ids) - {entities.revision_id for entities in extracted}):
        tables.derive(tx, skipped)
    near_duplicates.add_missing_minhashes(tx, row_ids)
    tx.execute(
        "DELETE FROM pending WHERE task = ? AND revision_id IN (SELECT value FROM json_each(?))",
        (EXTRACT, str(list(row_ids))),
    )


def queue_outdated_graph(tx: Tx) -> None:
    """If the graph was built with older rules, clear it and queue all current facts for extraction."""
    if tables.is_outdated(tx):
        tx.execute(f"{_QUEUE} retired_at IS NULL", (EXTRACT,))
        tables.clear(tx)
        vector_store.renew_epoch(tx)  # tell the in-memory indexes about this change, which has no ledger entry


def retire_revision(tx: Tx, row_id: int, *, keeps_entities: bool = False) -> None:
    """Update the indexes for a revision that is no longer current. Text and vectors stay, for history queries.

    If it `keeps_entities`, the caller must `pass_on` these to the next revision.
    """
    dialogue_windows.remove_turn(tx, row_id)
    near_duplicates.remove(tx, row_id)
    if not keeps_entities:
        tables.remove(tx, row_id)
    vector_store.retire(tx, row_id)
    updates.retire_revision(tx, row_id)
    updates.mark_headers(tx, row_id - 1, row_id)
    tx.execute("DELETE FROM pending WHERE task = ? AND revision_id = ?", (EXTRACT, row_id))


def can_pass_on(tx: Tx, row_id: int, new: RevisionContent) -> bool:
    """Check whether `new` only ends a revision whose entities are extracted. A candidate's depend on its dates."""
    if new.valid_until is None or captured.CANDIDATE_TAG in new.tags:
        return False
    query = (
        "SELECT 1 FROM revision WHERE id = ?1 AND (content, tags, meta) IS (?2, ?3, ?4)"
        f" AND NOT EXISTS (SELECT 1 FROM pending WHERE task = {EXTRACT} AND revision_id = ?1)"
    )
    return query_value(tx, query, (row_id, new.content, new.tags, new.meta)) is not None


def pass_on(tx: Tx, retired_id: int, row_id: int) -> None:
    """Give a revision the entities and vectors of the one before, instead of computing them again."""
    tables.move(tx, retired_id, row_id)
    done = [(EXTRACT, row_id)]
    if vector_store.copy_passages(tx, retired_id, row_id):
        done.append((EMBED_PASSAGES, row_id))
    tx.executemany("DELETE FROM pending WHERE task = ? AND revision_id = ?", done)


def move_revisions(tx: Tx, row_ids: Sequence[int], move: Callable[[], None]) -> None:
    """Update the indexes while `move` moves these revisions to another project.

    Entities and fingerprints are updated after the commit. The full-text index stores each row's project, so it is
    rebuilt if many rows move.
    """
    if len(row_ids) * JOINED_ONE_IN < query_integer(tx, "SELECT count(*) FROM revision"):
        _move_few(tx, row_ids, move)
    else:
        move()
        dialogue_windows.rebuild(tx)
        full_text.rebuild(tx)
    for row_id in row_ids:
        near_duplicates.remove(tx, row_id)
        tables.remove(tx, row_id)
        tx.execute(f"{_QUEUE} id = ?", (EXTRACT, row_id))
    if row_ids:
        updates.queue_range(tx, min(row_ids) - 1, max(row_ids))


def queue_revision(tx: Tx, row_id: int) -> None:
    tx.execute(f"{_QUEUE} id = ?", (EXTRACT, row_id))
    updates.queue_again(tx, [row_id])


def _move_few(tx: Tx, row_ids: Sequence[int], move: Callable[[], None]) -> None:
    indexed = [(row_id, full_text.FACTS) for row_id in row_ids]
    indexed += [(row_id, full_text.WINDOWS) for row_id in row_ids if dialogue_windows.has_window(tx, row_id)]
    for row_id, index in indexed:
        full_text.remove(tx, row_id, index)
    move()
    for row_id, index in indexed:
        full_text.add(tx, row_id, index)
    # Add the turns only after all have moved. They may interleave with a thread of the same name in the new project.
    for row_id in row_ids:
        if query_value(tx, "SELECT retired_at IS NULL FROM revision WHERE id = ?", (row_id,)):
            dialogue_windows.add_turn(tx, row_id)


def remove_revision(tx: Tx, row_id: int) -> None:
    dialogue_windows.remove_turn(tx, row_id)
    full_text.remove(tx, row_id)
    near_duplicates.remove(tx, row_id)
    tables.remove(tx, row_id)
    vector_store.remove(tx, row_id)
    tx.execute("DELETE FROM turn_vector WHERE revision_id = ?", (row_id,))
    updates.remove_revision(tx, row_id)
    tx.execute("DELETE FROM pending WHERE revision_id = ? AND task IN (?, ?)", (row_id, EMBED_PASSAGES, EXTRACT))


def rebuild(tx: Tx) -> int:
    """Rebuild all derived data except vectors, and queue missing vectors. Return the number of revisions.

    Vectors stay valid because revision texts never change. Their segments are packed again.
    """
    dialogue_windows.rebuild(tx)
    full_text.rebuild(tx)
    near_duplicates.rebuild(tx)
    tx.execute("DELETE FROM entry WHERE (fact_id, revision_id) NOT IN (SELECT fact_id, id FROM revision)")
    tx.execute("INSERT OR REPLACE INTO entry SELECT * FROM named_entry")
    tx.execute("DELETE FROM vector_segment")
    tx.execute("DELETE FROM pending WHERE revision_id NOT IN (SELECT id FROM revision)")
    lost: list[Any] = tx.execute(
        "SELECT DISTINCT revision_id FROM vector WHERE revision_id NOT IN (SELECT id FROM revision)"
    ).fetchall()
    for (row_id,) in lost:
        vector_store.remove(tx, row_id)
    tx.executemany("DELETE FROM vector WHERE id = ?", [(row_id,) for row_id in vector_store.find_damaged_rows(tx)])
    tx.execute(
        f"{_QUEUE} id NOT IN (SELECT revision_id FROM vector WHERE kind = ?)",
        (EMBED_PASSAGES, vector_store.PASSAGE),
    )
    updates.rebuild(tx)  # do this first: it empties the table that holds the graph's version
    tables.rebuild(tx)
    tx.execute("DELETE FROM pending WHERE task = ?", (EXTRACT,))
    vector_store.renew_epoch(tx)
    return query_integer(tx, "SELECT count(*) FROM revision")
