"""Segments, which pack the sign bits of many vectors into one row so that the index loads quickly."""

import json
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

from cortex.db.connect import Tx, query_value
from cortex.memory.index import vector_store

VECTOR_CHANGES_MAX = 100_000
# Turns are often erased in bulk, and each erasure rewrites a segment. Their segments are therefore smaller.
DIALOGUE_SEGMENT_VECTORS = 256

_HAS_TURNS = (
    "SELECT 1 FROM vector AS v CROSS JOIN revision AS r ON r.id = v.revision_id WHERE v.id BETWEEN ? AND ?"
    " AND r.thread IS NOT NULL LIMIT 1"
)


def quantise(vectors: NDArray[np.float32]) -> list[tuple[float, bytes]]:
    """Convert unit vectors of shape (n, dimension) to the stored format: a scale and int8 codes for each."""
    scales = np.abs(vectors).max(axis=1) / 127
    codes = np.round(vectors / scales[:, None]).astype(np.int8)
    return [(scale, code.tobytes()) for scale, code in zip(scales.tolist(), codes, strict=True)]


def read_records(
    tx: Tx, number: int | None, dimension: int, first: int, last: int
) -> tuple[NDArray[Any], NDArray[np.int64]]:
    """Build records from the vector rows with IDs `first` to `last`, and also return the retired IDs."""
    return _select_records(tx, number, dimension, "id BETWEEN ? AND ?", (first, last))


def read_project_records(
    tx: Tx, number: int | None, dimension: int, projects: tuple[int, ...], kind: int
) -> tuple[NDArray[Any], NDArray[np.int64]]:
    """Like `read_records`, for the vectors of one kind in these projects."""
    revisions = "SELECT r.id FROM json_each(?) AS j CROSS JOIN revision AS r ON r.project_id = j.value"
    condition = f"id IN (SELECT id FROM vector WHERE revision_id IN ({revisions}) AND kind = ?)"
    return _select_records(tx, number, dimension, condition, (json.dumps(projects), kind))


def _select_records(
    tx: Tx, number: int | None, dimension: int, condition: str, bindings: tuple[int | str, ...]
) -> tuple[NDArray[Any], NDArray[np.int64]]:
    rows: list[Any] = tx.execute(
        "SELECT id, revision_id, project_id, kind, retired, codes FROM vector"
        f" WHERE embedder_id = ? AND {condition} AND {vector_store.SOUND} ORDER BY id",
        (number, *bindings, dimension),
    ).fetchall()
    records = np.zeros(len(rows), dtype=make_record_dtype(dimension))
    if rows:
        for place, name in enumerate(("id", "revision", "project", "kind")):
            records[name] = [row[place] for row in rows]
        codes = np.frombuffer(b"".join([row[5] for row in rows]), dtype=np.int8).reshape(len(rows), dimension)
        records["signs"] = pack_signs(codes > 0)
    return records, np.array([row[0] for row in rows if row[4]], dtype=np.int64)


def pack_segment(tx: Tx, embedder: str, damaged: Sequence[int] = ()) -> int:
    """Pack unpacked vectors into new segments. Return their number, or 0 if none are left.

    Call this in a write transaction. It first deletes the `damaged` segments and prunes old change records.
    """
    tx.execute("DELETE FROM vector_change WHERE seq <= (SELECT max(seq) FROM vector_change) - ?", (VECTOR_CHANGES_MAX,))
    vector_store.delete_segments(tx, damaged)
    row = tx.execute("SELECT id, dimension FROM embedder WHERE name = ?", (embedder,)).fetchone()
    span = vector_store.find_next_range_to_pack(tx)
    if row is None or span is None:
        return 0
    records, _ = read_records(tx, row[0], row[1], *span)
    size = DIALOGUE_SEGMENT_VECTORS if query_value(tx, _HAS_TURNS, span) else vector_store.SEGMENT_VECTORS
    starts = [span[0], *records["id"][size::size].tolist(), span[1] + 1]
    for number, (first, following) in enumerate(pairwise(starts)):
        packed = records[number * size : (number + 1) * size].tobytes()
        tx.execute(
            "INSERT INTO vector_segment VALUES (?, ?, ?, ?, ?)",
            (first, following - 1, row[0], packed, vector_store.compute_digest(packed)),
        )
    return len(records)


def make_record_dtype(dimension: int) -> np.dtype[Any]:
    fields = [("id", "<i8"), ("revision", "<i8"), ("project", "<i4"), ("kind", "<i4")]
    return np.dtype([*fields, ("signs", "<u8", (vector_store.count_sign_words(dimension),))])


def pack_signs(signs: NDArray[np.bool_]) -> NDArray[np.uint64]:
    filled = -signs.shape[1] % 64
    if filled:
        signs = np.pad(signs, ((0, 0), (0, filled)))
    return np.packbits(signs, axis=1).view(np.uint64)
