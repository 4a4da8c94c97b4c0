"""The vectors of kept turns. Only Cortex's own model computes them, so no turn is sent to an embedder."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from cortex.db.connect import Tx
from cortex.memory.index import small_projects
from cortex.memory.prompts.terms import shorten_prompt
from cortex.sessions.kept import turns

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Vectors

# Only this much of a turn is embedded, which takes most of the time that it costs to keep one.
_PROMPT_CHARS = 450
_ANSWER_CHARS = 300


class QueryVector(NamedTuple):
    """A vector of length 1, and the name of its model."""

    embedder: str
    values: Vectors


def list_unembedded(tx: Tx, embedder: str) -> list[int]:
    """Return the rows of the turns without a vector from this model, newest first."""
    rows: Any = tx.execute(
        "SELECT r.id FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id AND r.type = ?"
        " WHERE NOT EXISTS (SELECT 1 FROM turn_vector WHERE revision_id = r.id AND embedder = ?)"
        " ORDER BY r.valid_from DESC",
        (turns.TYPE, embedder),
    )
    return [row for (row,) in rows]


def format_for_embedding(text: turns.TurnText) -> str:
    return f"{shorten_prompt(text.prompt, _PROMPT_CHARS)}\n{text.answer[:_ANSWER_CHARS]}"


def store_vectors(tx: Tx, embedder: str, fact_ids: Sequence[str], vectors: Vectors) -> None:
    """Store the vectors of the turns that still exist. The row of a forgotten turn may have been used again."""
    from cortex.memory.index.vector_segments import quantise  # it loads NumPy

    tx.executemany(
        "INSERT OR REPLACE INTO turn_vector SELECT id, ?, ?, ? FROM revision WHERE fact_id = ?",
        [(embedder, *codes, fact_id) for fact_id, codes in zip(fact_ids, quantise(vectors), strict=True)],
    )


def compute_cosines(tx: Tx, projects: tuple[int, ...], vector: QueryVector) -> dict[int, float]:
    """Map the row of each embedded turn in these projects to its cosine with a vector."""
    rows: list[Any] = tx.execute(
        f"SELECT r.id, v.scale, v.codes FROM {small_projects.REVISIONS} AND r.type = '{turns.TYPE}'"
        " CROSS JOIN turn_vector AS v ON v.revision_id = r.id WHERE v.embedder = :embedder",
        small_projects.bind_projects(projects) | {"embedder": vector.embedder},
    ).fetchall()
    if not rows:
        return {}
    row_ids, scales, codes = zip(*rows, strict=True)
    return dict(zip(row_ids, (_stack_codes(codes) @ vector.values * scales).tolist(), strict=True))


def read_mean_vector(tx: Tx, fact_ids: Sequence[str]) -> QueryVector | None:
    """Return the direction that some turns have in common, or None if none of them is embedded."""
    rows: list[Any] = tx.execute(
        "SELECT v.embedder, v.scale, v.codes FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
        " CROSS JOIN turn_vector AS v ON v.revision_id = r.id",
        (msgspec.json.encode(fact_ids).decode(),),
    ).fetchall()
    if not rows:
        return None
    embedder = rows[0][0]
    scales, codes = zip(*(row[1:] for row in rows if row[0] == embedder), strict=True)
    total = _stack_codes(codes).T @ scales
    return QueryVector(embedder, total / (total @ total) ** 0.5)


def _stack_codes(codes: Sequence[bytes]) -> Vectors:
    import numpy as np  # slow to import, and a hook without a model does not need it

    return np.frombuffer(b"".join(codes), np.int8).reshape(len(codes), -1).astype(np.float32)
