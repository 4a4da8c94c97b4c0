"""What is derived from a revision and kept beside it: what happens to all of it when a revision comes, retires or goes.

Called in the transaction of the change. The text index is made at once; vectors, entities and links are only
queued, and made after the commit.
"""

from collections.abc import Callable, Sequence
from typing import Any

from cortex.db.connect import Tx, integer, value
from cortex.memory.graph import tables
from cortex.memory.search import dialogue_windows, near_duplicates
from cortex.memory.updates import tables as updates
from cortex.retrieval.index import full_text, vector_store

# Where more than one in so many revisions moves, the text index is made anew: taking a text out takes as long as
# putting so many in.
JOINED_ONE_IN = 20

EMBED_PASSAGES, EMBED_WINDOW, EXTRACT = 1, dialogue_windows.EMBED, 3
assert (EMBED_PASSAGES, EMBED_WINDOW) == (vector_store.PASSAGE, vector_store.WINDOW), "a task is named by what it makes"


def index_revision(tx: Tx, row_id: int, *, turn: bool) -> None:
    """A revision was inserted; `turn` says whether it stands in a thread."""
    full_text.add(tx, row_id)
    # A row at a time: for a statement of several rows SQLite makes a savepoint, at which FTS5 flushes its memory.
    tx.executemany("INSERT OR IGNORE INTO pending VALUES (?, ?)", [(EMBED_PASSAGES, row_id), (EXTRACT, row_id)])
    updates.add_revision(tx, row_id)
    if turn:
        dialogue_windows.add_turn(tx, row_id)


def index_revisions_after(tx: Tx, last_id: int) -> None:
    """As `index_revision`, for all revisions that were inserted after the row `last_id`."""
    for task in (EMBED_PASSAGES, EXTRACT):
        tx.execute("INSERT OR IGNORE INTO pending SELECT ?, id FROM revision WHERE id > ?", (task, last_id))
    updates.add_revisions_after(tx, last_id)
    full_text.add_after(tx, last_id)
    # With all turns in place each window is indexed once, and not again when the next turn comes.
    turns: list[Any] = tx.execute(
        "SELECT id FROM revision NOT INDEXED WHERE id > ? AND thread IS NOT NULL AND seq IS NOT NULL", (last_id,)
    ).fetchall()
    for (row_id,) in turns:
        dialogue_windows.add_turn(tx, row_id)


def store_extracted(tx: Tx, row_ids: Sequence[int], found: Sequence[tables.RevisionEntities]) -> None:
    """Keep what was found in these revisions after their commit: entities, and marks where they have none yet."""
    tables.store(tx, found)
    # A revision that was skipped because it had its entities may have lost them to a rebuild since.
    if skipped := sorted(set(row_ids) - {entities.revision_id for entities in found}):
        tables.derive(tx, skipped)
    near_duplicates.add_missing_marks(tx, row_ids)
    tx.executemany("DELETE FROM pending WHERE task = ? AND revision_id = ?", [(EXTRACT, row_id) for row_id in row_ids])


def queue_outdated_graph(tx: Tx) -> None:
    """Empty a graph that earlier rules made, and queue its facts to be read again."""
    if tables.is_outdated(tx):
        tx.execute("INSERT OR IGNORE INTO pending SELECT ?, id FROM revision WHERE retired_at IS NULL", (EXTRACT,))
        tables.clear(tx)
        vector_store.renew_epoch(tx)  # tells a mirror that derived data changed without a ledger entry


def retire_revision(tx: Tx, row_id: int) -> None:
    """A revision is believed no more. Text and vectors stay, for those who ask what was believed."""
    dialogue_windows.remove_turn(tx, row_id)
    near_duplicates.remove(tx, row_id)
    tables.remove(tx, row_id)
    vector_store.retire(tx, row_id)
    updates.retire_revision(tx, row_id)
    tx.execute("DELETE FROM pending WHERE task = ? AND revision_id = ?", (EXTRACT, row_id))


def move_revisions(tx: Tx, row_ids: Sequence[int], move: Callable[[], None]) -> None:
    """These revisions go to another project, which is what `move` does. Entities and marks follow after the commit.

    The text index holds the project of each row. Where many go, it is faster to make it anew than to take them out.
    """
    if len(row_ids) * JOINED_ONE_IN < integer(tx, "SELECT count(*) FROM revision"):
        _move_few(tx, row_ids, move)
    else:
        move()
        dialogue_windows.rebuild(tx)
        full_text.rebuild(tx)
    for row_id in row_ids:
        near_duplicates.remove(tx, row_id)
        tables.remove(tx, row_id)
        tx.execute("INSERT OR IGNORE INTO pending VALUES (?, ?)", (EXTRACT, row_id))
    if row_ids:
        updates.queue_range(tx, min(row_ids) - 1, max(row_ids))


def queue_revision(tx: Tx, row_id: int) -> None:
    """A revision is in another project, or is believed again: its entities and links are found after the commit."""
    tx.execute("INSERT OR IGNORE INTO pending VALUES (?, ?)", (EXTRACT, row_id))
    updates.queue_again(tx, [row_id])


def _move_few(tx: Tx, row_ids: Sequence[int], move: Callable[[], None]) -> None:
    indexed = [(row_id, full_text.FACTS) for row_id in row_ids]
    indexed += [(row_id, full_text.WINDOWS) for row_id in row_ids if dialogue_windows.has_window(tx, row_id)]
    for row_id, index in indexed:
        full_text.remove(tx, row_id, index)
    move()
    for row_id, index in indexed:
        full_text.add(tx, row_id, index)
    # Once all are there: they may stand between turns of a thread of the same name.
    for row_id in row_ids:
        if value(tx, "SELECT retired_at IS NULL FROM revision WHERE id = ?", (row_id,)):
            dialogue_windows.add_turn(tx, row_id)


def remove_revision(tx: Tx, row_id: int) -> None:
    """A revision's row is about to be deleted for good, and with it everything that was made from it."""
    dialogue_windows.remove_turn(tx, row_id)
    full_text.remove(tx, row_id)
    near_duplicates.remove(tx, row_id)
    tables.remove(tx, row_id)
    vector_store.remove(tx, row_id)
    updates.remove_revision(tx, row_id)
    tx.execute("DELETE FROM pending WHERE revision_id = ? AND task IN (?, ?, ?)",
               (row_id, EMBED_PASSAGES, EMBED_WINDOW, EXTRACT))  # fmt: skip


def rebuild(tx: Tx) -> int:
    """Make all of it anew but the vectors, and note which of those are missing. Returns the number of revisions.

    Vectors stay: they are made from texts that do not change. Their segments are packed anew.
    """
    dialogue_windows.rebuild(tx)
    full_text.rebuild(tx)
    near_duplicates.rebuild(tx)
    tx.execute("DELETE FROM vector_segment")
    tx.execute("DELETE FROM pending WHERE revision_id NOT IN (SELECT id FROM revision)")
    lost: list[Any] = tx.execute(
        "SELECT DISTINCT revision_id FROM vector WHERE revision_id NOT IN (SELECT id FROM revision)"
    ).fetchall()
    for (row_id,) in lost:
        vector_store.remove(tx, row_id)
    tx.executemany("DELETE FROM vector WHERE id = ?", [(row_id,) for row_id in vector_store.damaged_rows(tx)])
    tx.execute(
        "INSERT OR IGNORE INTO pending SELECT ?, id FROM revision WHERE id NOT IN"
        " (SELECT revision_id FROM vector WHERE kind = ?)",
        (EMBED_PASSAGES, vector_store.PASSAGE),
    )
    tx.execute(
        "INSERT OR IGNORE INTO pending SELECT ?, id FROM turn_window WHERE id NOT IN"
        " (SELECT revision_id FROM vector WHERE kind = ?)",
        (EMBED_WINDOW, vector_store.WINDOW),
    )
    updates.rebuild(tx)  # first, since it empties the table in which the graph records its version
    tables.rebuild(tx)
    tx.execute("DELETE FROM pending WHERE task = ?", (EXTRACT,))
    vector_store.renew_epoch(tx)
    return integer(tx, "SELECT count(*) FROM revision")
