"""Work that follows a commit: extracting entities, then embedding passages.

The work runs in small rounds. A round reads pending tasks, does the slow part outside any transaction, and writes the
results. If a revision changed meanwhile, it was queued again or deleted, so the round skips it. Rounds of several
processes may therefore overlap.
"""

import json
import random
from collections.abc import Callable, Collection, Sequence
from contextlib import closing
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.base.sensitive import private_tags
from cortex.db.connect import Tx, query_integer, query_value
from cortex.db.database import Database
from cortex.errors import Conflict, CortexError
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.changes import derived_data
from cortex.memory.changes.derived_data import EMBED_PASSAGES, EXTRACT
from cortex.memory.facts import change_versions
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.gate.states import IS_NOT_REWOUND
from cortex.memory.graph import tables
from cortex.memory.index import small_projects, vector_store
from cortex.memory.search import passages
from cortex.memory.updates import tables as updates
from cortex.memory.updates import weights
from cortex.sessions.kept import kept_sessions, session_turns
from cortex.sessions.kept.turns import IS_NO_TURN

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Vectors

PENDING_LOOKED = 1_000
EXTRACT_BATCH_BYTES = 64 << 10
# A round stops adding texts once it has this many characters.
ROUND_CHARS = 1 << 20

_TURN_PROMPTS = (
    f"SELECT coalesce(r.meta -> '$.{session_turns.PROMPTS_KEY}', r.meta -> '$.asked', '[]') FROM revision AS r"
    f" WHERE r.id = ? AND {kept_sessions.IS_SAVED_SESSION}"
)
# The saved sessions whose first vector reaches into a turn.
_UNSPLIT_SESSIONS = (
    f"SELECT {EMBED_PASSAGES}, r.id FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id"
    f" CROSS JOIN vector AS v ON v.revision_id = r.id WHERE {kept_sessions.IS_SAVED_SESSION} AND r.retired_at IS NULL"
    " AND v.part_start = 0 AND r.content GLOB 'Session in *'"
    f" AND (instr(substr(r.content, 1, v.part_end), '\n{kept_sessions.OUTCOME}: “')"
    f" OR instr(substr(r.content, 1, v.part_end), '\n{kept_sessions.FOUND}: “'))"
)


def count_pending(tx: Tx, reach: ProjectAccess = EVERYWHERE) -> int:
    """Count the accessible facts that still need embedding."""
    return _count_tasks(tx, EMBED_PASSAGES, reach)


def has_few_pending(tx: Tx) -> bool:
    return count_tasks_up_to(tx, limits.EMBED_BATCH + 1) <= limits.EMBED_BATCH


def count_pending_in(tx: Tx, projects: tuple[str, ...] | None, reach: ProjectAccess) -> tuple[int, bool]:
    """Count the facts in `projects` (None: all accessible projects) that still need embedding.

    Also return whether the count is limited to `projects`. If more than PENDING_LOOKED facts are pending, the project
    filter is skipped. All accessible facts are then counted, up to PENDING_COUNTED_MAX.
    """
    total = _count_tasks(tx, EMBED_PASSAGES, reach, limits.PENDING_COUNTED_MAX)
    if projects is None or not 0 < total <= PENDING_LOOKED:
        return total, projects is None or total == 0
    return query_integer(
        tx,
        "SELECT count(*) FROM pending AS w CROSS JOIN revision AS r ON r.id = w.revision_id"
        " CROSS JOIN project AS p ON p.id = r.project_id WHERE w.task = ?"
        " AND p.name IN (SELECT value FROM json_each(?))",
        (EMBED_PASSAGES, json.dumps(projects)),
    ), True


def count_tasks_up_to(tx: Tx, limit: int) -> int:
    return _count_tasks(tx, EMBED_PASSAGES, EVERYWHERE, limit)


def is_empty(tx: Tx) -> bool:
    return query_value(tx, "SELECT 1 FROM pending LIMIT 1") is None


def has_pending(tx: Tx) -> bool:
    return query_value(tx, f"SELECT 1 FROM pending WHERE task = {EMBED_PASSAGES} LIMIT 1") is not None


def list_pending_in(tx: Tx, projects: tuple[int, ...], limit: int) -> list[int]:
    """Return the revisions that await embedding. For small projects, the backlog of the others is not read."""
    if small_projects.has_few_rows(tx, projects, PENDING_LOOKED):
        source = f"{small_projects.REVISIONS} CROSS JOIN pending AS w ON w.revision_id = r.id"
    else:
        source = (
            "pending AS w CROSS JOIN revision AS r ON r.id = w.revision_id"
            " AND +r.project_id IN (SELECT value FROM json_each(:project_ids))"
        )
    sql = f"SELECT r.id FROM {source} WHERE w.task = {EMBED_PASSAGES} LIMIT {limit}"
    rows: Any = tx.execute(sql, small_projects.bind_projects(projects))
    return [row_id for (row_id,) in rows]


def read_tasks(tx: Tx, pending: Sequence[int], bytes_max: int, limit: int) -> list[EmbedTask]:
    """Return the texts for up to `limit` of these revisions. Skip contents over `bytes_max`."""
    sql = "SELECT content, rev FROM revision WHERE id = ? AND octet_length(content) <= ?"
    tasks = (
        _make_task(tx, row_id, str(content), str(rev))
        for row_id in pending
        for content, rev in tx.execute(sql, (row_id, bytes_max)).fetchall()
    )
    return list(islice(tasks, limit))


def count_missed(tx: Tx) -> int:
    """Count the revisions that have no vectors and are not queued. This is 0 unless the database was altered."""
    return query_integer(
        tx,
        f"SELECT count(*) FROM revision AS r WHERE {IS_NO_TURN} AND {IS_NOT_REWOUND} AND NOT EXISTS"
        " (SELECT 1 FROM vector AS v WHERE v.revision_id = r.id AND v.kind = ?1)"
        " AND NOT EXISTS (SELECT 1 FROM pending AS p WHERE p.task = ?1 AND p.revision_id = r.id)",
        (EMBED_PASSAGES,),
    )


def count_unextracted(tx: Tx, reach: ProjectAccess = EVERYWHERE) -> int:
    return _count_tasks(tx, EXTRACT, reach)


def _count_tasks(tx: Tx, task: int, reach: ProjectAccess, limit: int = -1) -> int:
    within, patterns = reach.to_sql("p.name")
    inside = (
        " AND EXISTS (SELECT 1 FROM revision AS r JOIN project AS p ON p.id = r.project_id"
        f" WHERE r.id = revision_id AND {within})"
        if reach.limited
        else ""
    )
    sql = f"SELECT count(*) FROM (SELECT 1 FROM pending WHERE task = {task}{inside} LIMIT :most)"
    return query_integer(tx, sql, {**patterns, "most": limit})


def find_other_embedder(tx: Tx, name: str, dimension: int | None) -> str | None:
    """Return the embedder of the stored vectors if it has a different name or dimension. Otherwise return None."""
    stored_name = query_value(
        tx,
        "SELECT name FROM embedder AS e WHERE (name <> ? OR dimension <> ?)"
        " AND EXISTS (SELECT 1 FROM vector AS v WHERE v.embedder_id = e.id)",
        (name, dimension),
    )
    return None if stored_name is None else str(stored_name)


def find_stored_embedder(tx: Tx) -> str | None:
    stored_name = query_value(tx, "SELECT name FROM embedder WHERE id IN (SELECT embedder_id FROM vector LIMIT 1)")
    return None if stored_name is None else str(stored_name)


async def renew_outdated_graph(database: Database) -> None:
    """Queue all revisions for entity extraction if the graph was built with older rules."""
    if await database.read(tables.is_outdated):
        await database.write(derived_data.queue_outdated_graph)


class ExtractedBatch(NamedTuple):
    """Pending revisions and their entities. `has_more` is true if other revisions are pending too."""

    row_ids: list[int]
    entities: list[tables.RevisionEntities]
    has_more: bool

    def store(self, tx: Tx) -> None:
        if self.row_ids:
            derived_data.store_extracted(tx, self.row_ids, self.entities)


def extract_batch(tx: Tx, limit: int = limits.EXTRACT_BATCH) -> ExtractedBatch:
    rows: list[Any] = tx.execute(
        "SELECT p.revision_id, octet_length(r.content) FROM pending AS p LEFT JOIN revision AS r"
        " ON r.id = p.revision_id WHERE p.task = ? ORDER BY p.revision_id LIMIT ?",
        (EXTRACT, limit + 1),
    ).fetchall()
    chosen: list[int] = []
    size = 0
    for row_id, length in rows[:limit]:
        if chosen and size + (length or 0) > EXTRACT_BATCH_BYTES:
            break
        chosen.append(row_id)
        size += length or 0
    return ExtractedBatch(chosen, tables.find_entities(tx, chosen) if chosen else [], len(chosen) < len(rows))


async def extract_entities(database: Database) -> int:
    batch = await database.read(extract_batch)
    if batch.row_ids:
        await database.write(batch.store)
    return len(batch.row_ids)


def choose_batch(
    tx: Tx, excluded: Collection[int] = (), *, bytes_max: int | None = None, limit: int = limits.EMBED_BATCH
) -> list[EmbedTask]:
    """Choose up to `limit` revisions to embed, normally the newest.

    In a large backlog the batch often starts at a random revision, so that processes share the work. The revisions in
    `excluded` are skipped, and so are contents larger than `bytes_max`.
    """
    span: Any = tx.execute(_SPAN, (EMBED_PASSAGES,)).fetchone()
    low, high = span
    if high is None:
        return []
    # Below a random start, only excluded revisions might remain, which would look like the end of the backlog.
    is_large = high - low > 4 * limits.EMBED_BATCH and low not in excluded
    pivot = random.randint(low, high) if is_large and random.random() < _RANDOM_START_RATE else high  # noqa: S311
    rows: Any = tx.execute(_NEXT, (EMBED_PASSAGES, pivot, json.dumps(list(excluded)), bytes_max, limit))
    chosen: list[EmbedTask] = []
    chars = 0
    with closing(rows):
        for row_id, content, rev in rows:
            chosen.append(_make_task(tx, row_id, content, rev))
            if (chars := chars + len(content)) >= ROUND_CHARS:
                break
    return chosen


_NEXT = (
    "SELECT p.revision_id, r.content, r.rev FROM pending AS p JOIN revision AS r ON r.id = p.revision_id"
    " WHERE p.task = ?1 AND p.revision_id <= ?2 AND p.revision_id NOT IN (SELECT value FROM json_each(?3))"
    " AND (?4 IS NULL OR octet_length(r.content) <= ?4) ORDER BY p.revision_id DESC LIMIT ?5"
)
# In a single SELECT, min and max would scan the entire backlog.
_SPAN = (
    "SELECT (SELECT min(revision_id) FROM pending WHERE task = ?1),"
    " (SELECT max(revision_id) FROM pending WHERE task = ?1)"
)
# The probability that a batch from a large backlog starts at a random revision instead of the newest.
_RANDOM_START_RATE = 0.75


def _make_task(tx: Tx, row_id: int, content: str, rev: str) -> EmbedTask:
    if query_value(tx, f"SELECT NOT {IS_NOT_REWOUND} FROM revision AS r WHERE r.id = ?", (row_id,)):
        return EmbedTask(row_id, (), rev)  # it is queued again if it returns
    parts = _split_session(tx, row_id, content) if session_turns.has_turns(content) else _split_text(content)
    return EmbedTask(row_id, tuple(parts), rev)


def _split_text(content: str) -> list[TextSpan]:
    # A passage from the middle of a private part has no tag, by which the screen for an embedder would know it.
    for part in private_tags.find(content):
        content = content[: part.start] + "." * (part.end - part.start) + content[part.end :]
    return [TextSpan(passages.format_passage(content, span), *span) for span in passages.split_passages(content)]


def _split_session(tx: Tx, row_id: int, content: str) -> list[TextSpan]:
    """Return one part for each turn of a saved session, and the usual passages for the text around them."""
    prompts = query_value(tx, _TURN_PROMPTS, (row_id,))
    if prompts is None:
        return _split_text(content)
    turns = session_turns.split_turns(content, msgspec.json.decode(str(prompts)))[: passages.PASSAGES_MAX]
    parts = [TextSpan(session_turns.format_for_embedding(turn), turn.start, turn.end) for turn in turns]
    gaps = zip([0, *(turn.end for turn in turns)], [*(turn.start for turn in turns), len(content)], strict=True)
    for start, end in gaps:
        if (text := content[start:end]).strip():
            spans = passages.split_passages(text)
            parts += [TextSpan(text[first:last], start + first, start + last) for first, last in spans]
    return parts


async def renew_session_vectors(database: Database) -> None:
    """Queue the saved sessions that an earlier version did not embed turn by turn."""
    if database.writable and await database.read(_has_unsplit_sessions):
        await database.write(_queue_unsplit_sessions)


def _has_unsplit_sessions(tx: Tx) -> bool:
    return query_value(tx, f"SELECT 1 FROM ({_UNSPLIT_SESSIONS}) LIMIT 1") is not None


def _queue_unsplit_sessions(tx: Tx) -> None:
    tx.execute(f"INSERT OR IGNORE INTO pending {_UNSPLIT_SESSIONS}")


def store_vectors(tx: Tx, name: str, embedded: Sequence[Vectored]) -> int:
    """Store the vectors of embedder `name`, skipping changed revisions. Return the number of tasks processed.

    Raises Conflict if the stored vectors come from another embedder, because the two kinds cannot be compared.
    """
    dimension = next((len(rows[0][3]) for _, rows in embedded if rows), None)  # one byte per dimension
    other = find_other_embedder(tx, name, dimension)
    if other is not None:
        message = (
            f"embedder mismatch: the stored vectors come from {other}, not from {name} with {dimension} dimensions"
        )
        raise Conflict(message, "run `cortex embed` to rebuild them")
    done = _select_still_pending(tx, embedded)
    if dimension is not None and (vectors := {row_id: rows for row_id, rows in done.items() if rows}):
        vector_store.insert(tx, vector_store.ensure_embedder(tx, name, dimension), vector_store.PASSAGE, vectors)
        if name in weights.LINKS:
            updates.queue_again(tx, list(vectors))  # these facts may have been linked before they had vectors
    tx.execute(
        "DELETE FROM pending WHERE task = ? AND revision_id IN (SELECT value FROM json_each(?))",
        (EMBED_PASSAGES, json.dumps(list(done))),
    )
    change_versions.mark_added_by(tx, [unit.revision_id for unit, _ in embedded])
    return len(embedded)


def _select_still_pending(tx: Tx, embedded: Sequence[Vectored]) -> dict[int, list[Any]]:
    """Return the vectors by revision. Omit a revision if its text changed or another process stored its vectors."""
    rows: Any = tx.execute(
        "SELECT r.id, r.rev FROM pending AS p CROSS JOIN revision AS r ON r.id = p.revision_id"
        " WHERE p.task = ? AND p.revision_id IN (SELECT value FROM json_each(?))",
        (EMBED_PASSAGES, json.dumps([unit.revision_id for unit, _ in embedded])),
    ).fetchall()
    revs = dict(rows)
    return {
        unit.revision_id: vectors for unit, vectors in embedded if not vectors or revs.get(unit.revision_id) == unit.rev
    }


def delete_other_vectors(tx: Tx, name: str, dimension: int | None) -> None:
    """Delete all vectors that do not match this embedder and dimension. Queue their revisions again."""
    others: list[Any] = tx.execute(
        "SELECT id FROM embedder WHERE name <> ? OR dimension <> ?", (name, dimension)
    ).fetchall()
    for (number,) in others:
        vector_store.forget_embedder(tx, number)


class TextSpan(Struct, frozen=True):
    """A text to embed, and the range of characters in the fact's content that it represents."""

    text: str
    start: int
    end: int


class EmbedTask(Struct, frozen=True):
    """A pending embedding of a revision's passages. It has the `rev`, because SQLite reuses the ids of deleted rows."""

    revision_id: int
    parts: tuple[TextSpan, ...]
    rev: str


# A task with its vectors in the stored form: start, end, scale, codes.
Vectored = tuple[EmbedTask, list[Any]]


class EmbedResult(Struct, frozen=True):
    """The outcome of a batch: the embedded tasks, and the tasks whose texts the embedder rejected."""

    done: list[Vectored]
    refused: list[tuple[EmbedTask, CortexError]]


def embed_tasks(units: Sequence[EmbedTask], embedder: EmbedderHandle, stopped: Callable[[], bool]) -> EmbedResult:
    """Embed the tasks, shortest first. Return early with fewer results once `stopped` returns True.

    Raises the embedder's error if the embedder is down and no task has an outcome.
    """
    units = sorted(units, key=lambda unit: len(unit.parts))
    vectors: dict[str, Vectors] = {}
    refusals: dict[str, CortexError] = {}
    failure = None
    try:
        for text, outcome in embedder.embed_documents([part.text for unit in units for part in unit.parts], stopped):
            if isinstance(outcome, CortexError):
                refusals[text] = outcome
            else:
                vectors[text] = outcome
    except CortexError as error:
        failure = error
    stored = _quantise(vectors)
    result = EmbedResult([], [])
    for unit in units:
        if all(part.text in stored for part in unit.parts):
            result.done.append((unit, [(part.start, part.end, *stored[part.text]) for part in unit.parts]))
        elif errors := [refusals[part.text] for part in unit.parts if part.text in refusals]:
            result.refused.append((unit, errors[0]))
    if failure is not None and not (result.done or result.refused):
        raise failure
    return result


def _quantise(vectors: dict[str, Vectors]) -> dict[str, tuple[float, bytes]]:
    if not vectors:
        return {}
    import numpy as np  # slow to import

    from cortex.memory.index.vector_segments import quantise

    return dict(zip(vectors, quantise(np.stack(list(vectors.values()))), strict=True))
