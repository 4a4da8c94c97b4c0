"""The work that follows a commit, in small rounds: entities of new revisions, then vectors of passages and windows.

A round reads what is pending, does the slow part outside any transaction, and writes what came of it. What changed
meanwhile is left out, and is pending again or gone: rounds of several processes may overlap.
"""

import json
import random
from collections.abc import Collection, Sequence
from contextlib import closing
from typing import Any

from cortex.base import limits
from cortex.db.connect import Tx, integer, value
from cortex.db.database import Database
from cortex.errors import Conflict
from cortex.memory import change_versions
from cortex.memory.background.embed_batch import EmbedTask, TextSpan, Vectored
from cortex.memory.changes import derived_data
from cortex.memory.changes.derived_data import EMBED_PASSAGES, EMBED_WINDOW, EXTRACT
from cortex.memory.graph import tables
from cortex.memory.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.search import dialogue_windows, passages
from cortex.memory.updates import tables as updates
from cortex.memory.updates import weights
from cortex.retrieval.index import vector_store

PENDING_LOOKED = 1_000
EXTRACT_BATCH_BYTES = 64 << 10
# A round takes no further text of one task once it has this many characters.
ROUND_CHARS = 1 << 20


def count_pending(tx: Tx, reach: ProjectAccess = EVERYWHERE) -> int:
    """How many facts in reach are to be embedded still, alone or with their neighbours."""
    return _pending(tx, (EMBED_PASSAGES, EMBED_WINDOW), reach)


def has_few_pending(tx: Tx) -> bool:
    """Whether one batch holds all that is to be embedded."""
    return _pending(tx, (EMBED_PASSAGES, EMBED_WINDOW), EVERYWHERE, limits.EMBED_BATCH + 1) <= limits.EMBED_BATCH


def count_pending_in(tx: Tx, projects: tuple[str, ...] | None, reach: ProjectAccess) -> tuple[int, bool]:
    """How many facts of these projects (None: all in reach) are to be embedded still, and whether it is just these.

    Where more than PENDING_LOOKED are waiting, they are not looked at one by one: then all in reach are counted,
    up to PENDING_COUNTED_MAX.
    """
    total = _pending(tx, (EMBED_PASSAGES, EMBED_WINDOW), reach, limits.PENDING_COUNTED_MAX)
    if projects is None or not 0 < total <= PENDING_LOOKED:
        return total, projects is None or total == 0
    return integer(
        tx,
        "SELECT count(DISTINCT w.revision_id) FROM pending AS w CROSS JOIN revision AS r ON r.id = w.revision_id"
        " CROSS JOIN project AS p ON p.id = r.project_id WHERE w.task IN (?, ?)"
        " AND p.name IN (SELECT value FROM json_each(?))",
        (EMBED_PASSAGES, EMBED_WINDOW, json.dumps(projects)),
    ), True


def count_missed(tx: Tx) -> int:
    """How many revisions have neither vectors nor are to be embedded: none, unless the file was altered."""
    return integer(
        tx,
        "SELECT count(*) FROM revision AS r WHERE NOT EXISTS"
        " (SELECT 1 FROM vector AS v WHERE v.revision_id = r.id AND v.kind = ?1)"
        " AND NOT EXISTS (SELECT 1 FROM pending AS p WHERE p.task = ?1 AND p.revision_id = r.id)",
        (EMBED_PASSAGES,),
    )


def count_unread(tx: Tx, reach: ProjectAccess = EVERYWHERE) -> int:
    """How many revisions in reach are to be searched for entities still."""
    return _pending(tx, (EXTRACT,), reach)


def _pending(tx: Tx, tasks: tuple[int, ...], reach: ProjectAccess, most: int = -1) -> int:
    within, patterns = reach.condition("p.name")
    inside = (
        " AND EXISTS (SELECT 1 FROM revision AS r JOIN project AS p ON p.id = r.project_id"
        f" WHERE r.id = revision_id AND {within})"
        if reach.limited
        else ""
    )
    # With ORDER BY the sorted runs are merged, and the limit ends the reading; DISTINCT would build a table of all.
    runs = " UNION ".join(f"SELECT revision_id FROM pending WHERE task = {task}{inside}" for task in tasks)
    return integer(tx, f"SELECT count(*) FROM ({runs} ORDER BY 1 LIMIT :most)", {**patterns, "most": most})


def other_embedder(tx: Tx, name: str, dimension: int | None) -> str | None:
    """The embedder that made the vectors of this file, where it is another than `name`, or gave another dimension."""
    found = value(
        tx,
        "SELECT name FROM embedder AS e WHERE (name <> ? OR dimension <> ?)"
        " AND EXISTS (SELECT 1 FROM vector AS v WHERE v.embedder_id = e.id)",
        (name, dimension),
    )
    return None if found is None else str(found)


def embedder_of_vectors(tx: Tx) -> str | None:
    """The embedder that made the vectors of this file; None where there are none."""
    found = value(tx, "SELECT name FROM embedder WHERE id IN (SELECT embedder_id FROM vector LIMIT 1)")
    return None if found is None else str(found)


async def renew_outdated_graph(database: Database) -> None:
    """Have all entities found again if earlier rules found them."""
    if await database.read(tables.is_outdated):
        await database.write(derived_data.queue_outdated_graph)


async def extract_entities(database: Database, most: int = limits.EXTRACT_BATCH) -> int:
    """Find the entities of `most` revisions or fewer. Returns how many revisions that were."""

    def read(tx: Tx) -> list[int]:
        rows: list[Any] = tx.execute(
            "SELECT p.revision_id, octet_length(r.content) FROM pending AS p LEFT JOIN revision AS r"
            " ON r.id = p.revision_id WHERE p.task = ? ORDER BY p.revision_id LIMIT ?",
            (EXTRACT, most),
        ).fetchall()
        chosen: list[int] = []
        size = 0
        for row_id, length in rows:
            if chosen and size + (length or 0) > EXTRACT_BATCH_BYTES:
                break
            chosen.append(row_id)
            size += length or 0
        return chosen

    chosen = await database.read(read)
    if chosen:
        found = await database.read(lambda tx: tables.find_entities(tx, chosen))
        await database.write(lambda tx: derived_data.store_extracted(tx, chosen, found))
    return len(chosen)


def next_batch(
    tx: Tx, but: Collection[tuple[int, int]] = (), *, bytes_max: int | None = None, most: int = limits.EMBED_BATCH
) -> list[EmbedTask]:
    """Some of what is to be embedded: the newest, or where much is pending any, so that processes share the work.

    `but` are tasks and revisions that are left out, and so are contents of more than `bytes_max`. There are at
    most `most` of each task.
    """
    chosen: list[EmbedTask] = []
    for task in (EMBED_PASSAGES, EMBED_WINDOW):
        span: Any = tx.execute(_SPAN, (task,)).fetchone()
        low, high = span
        if high is None:
            continue
        much = high - low > 4 * limits.EMBED_BATCH
        pivot = random.randint(low, high) if much and random.random() < _SHARE else high  # noqa: S311
        left_out = json.dumps([row_id for other, row_id in but if other == task])
        rows: Any = tx.execute(_NEXT, (task, pivot, left_out, bytes_max, most))
        chars = 0
        with closing(rows):
            for row_id, content, rev in rows:
                chosen.append(_make_task(tx, task, row_id, content, rev))
                if (chars := chars + len(content)) >= ROUND_CHARS:
                    break
    return chosen


_NEXT = (
    "SELECT p.revision_id, r.content, r.rev FROM pending AS p JOIN revision AS r ON r.id = p.revision_id"
    " WHERE p.task = ?1 AND p.revision_id <= ?2 AND p.revision_id NOT IN (SELECT value FROM json_each(?3))"
    " AND (?4 IS NULL OR octet_length(r.content) <= ?4) ORDER BY p.revision_id DESC LIMIT ?5"
)
# Asked for in one SELECT, min and max would read the whole backlog.
_SPAN = (
    "SELECT (SELECT min(revision_id) FROM pending WHERE task = ?1),"
    " (SELECT max(revision_id) FROM pending WHERE task = ?1)"
)
# How often a process that has much to embed begins elsewhere than with the newest.
_SHARE = 0.75


def _make_task(tx: Tx, task: int, row_id: int, content: str, rev: str) -> EmbedTask:
    if task == EMBED_PASSAGES:
        parts = [TextSpan(passages.text(content, span), *span) for span in passages.passages(content)]
        return EmbedTask(task, row_id, tuple(parts), rev)
    whole = dialogue_windows.embedded_text(tx, row_id)
    window = () if whole is None else (TextSpan(whole, 0, len(content)),)
    return EmbedTask(task, row_id, window, _window_revs(tx, row_id))


def _window_revs(tx: Tx, row_id: int) -> Any:
    return tx.execute(
        "SELECT r.rev, b.rev, a.rev FROM turn_window AS w JOIN revision AS r ON r.id = w.id"
        " LEFT JOIN revision AS b ON b.id = w.before_id LEFT JOIN revision AS a ON a.id = w.after_id WHERE w.id = ?",
        (row_id,),
    ).fetchone()


def store_vectors(tx: Tx, name: str, made: Sequence[Vectored]) -> int:
    """Store vectors of `embedder`, of what is still as it was read. Returns how many units are done.

    Raises Conflict where the file's vectors were made by another embedder: vectors of two cannot be compared.
    """
    dimension = next((len(rows[0][3]) for _, rows in made if rows), None)  # signed bytes: one for each number
    other = other_embedder(tx, name, dimension)
    if other is not None:
        made_by = f"the vectors of this file were made by {other}, not by {name} with {dimension} numbers"
        raise Conflict(made_by, "`cortex embed` makes them anew")
    for task in {unit.task for unit, _ in made}:
        done = _still_wanted(tx, task, [one for one in made if one[0].task == task])
        if dimension is not None and (vectors := {row_id: rows for row_id, rows in done.items() if rows}):
            vector_store.insert(tx, vector_store.embedder_id(tx, name, dimension), task, vectors)
            if task == EMBED_PASSAGES and name in weights.LINKS:
                updates.queue_again(tx, list(vectors))  # they may have been linked by words meanwhile
        tx.execute(
            "DELETE FROM pending WHERE task = ? AND revision_id IN (SELECT value FROM json_each(?))",
            (task, json.dumps(list(done))),
        )
    change_versions.mark_added_by(tx, [unit.revision_id for unit, _ in made])
    return len(made)


def _still_wanted(tx: Tx, task: int, made: Sequence[Vectored]) -> dict[int, list[Any]]:
    """The vectors by revision, without those that another process stored or whose texts changed meanwhile."""
    rows: Any = tx.execute(
        "SELECT r.id, r.rev FROM pending AS p CROSS JOIN revision AS r ON r.id = p.revision_id"
        " WHERE p.task = ? AND p.revision_id IN (SELECT value FROM json_each(?))",
        (task, json.dumps([unit.revision_id for unit, _ in made])),
    ).fetchall()
    states = dict(rows) if task == EMBED_PASSAGES else {row_id: _window_revs(tx, row_id) for row_id, _ in rows}
    return {
        unit.revision_id: vectors for unit, vectors in made if not vectors or states.get(unit.revision_id) == unit.state
    }


def delete_other_vectors(tx: Tx, name: str, dimension: int | None) -> None:
    """Delete the vectors of every embedder but `name` with this dimension; their revisions are pending again."""
    others = tx.execute("SELECT id FROM embedder WHERE name <> ? OR dimension <> ?", (name, dimension)).fetchall()
    for (number,) in others:
        vector_store.forget_embedder(tx, number)
