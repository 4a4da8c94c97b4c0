"""Segments: many vectors' sign bits in one row of the file, so that an index is loaded without reading each vector."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from cortex.db.connect import Tx
from cortex.retrieval.index import vector_store

VECTOR_CHANGES_MAX = 100_000


def quantise(vectors: NDArray[np.float32]) -> list[tuple[float, bytes]]:
    """Vectors of length 1, shape (n, dimension), as a scale and signed bytes each: what a row holds."""
    scales = np.abs(vectors).max(axis=1) / 127
    codes = np.round(vectors / scales[:, None]).astype(np.int8)
    return [(scale, code.tobytes()) for scale, code in zip(scales.tolist(), codes, strict=True)]


def records_between(
    tx: Tx, number: int | None, dimension: int, first: int, last: int
) -> tuple[NDArray[Any], NDArray[np.int64]]:
    """The records of the vectors whose ids are from `first` to `last`, made from their rows, and the retired ones."""
    rows: list[Any] = tx.execute(
        "SELECT id, revision_id, project_id, kind, retired, codes FROM vector"
        f" WHERE embedder_id = ? AND id BETWEEN ? AND ? AND {vector_store.SOUND} ORDER BY id",
        (number, first, last, dimension),
    ).fetchall()
    records = np.zeros(len(rows), dtype=record_type(dimension))
    if rows:
        for place, name in enumerate(("id", "revision", "project", "kind")):
            records[name] = [row[place] for row in rows]
        codes = np.frombuffer(b"".join([row[5] for row in rows]), dtype=np.int8).reshape(len(rows), dimension)
        records["signs"] = pack_signs(codes > 0)
    return records, np.array([row[0] for row in rows if row[4]], dtype=np.int64)


def pack_segment(tx: Tx, embedder: str, damaged: Sequence[int] = ()) -> int:
    """Pack one more segment of vectors that are in none; those of `damaged` segments are in none.

    Returns how many vectors were packed, 0 where nothing is left to do. Called in a write transaction. Also clears old
    changes away.
    """
    tx.execute("DELETE FROM vector_change WHERE seq <= (SELECT max(seq) FROM vector_change) - ?", (VECTOR_CHANGES_MAX,))
    vector_store.delete_segments(tx, damaged)
    row = tx.execute("SELECT id, dimension FROM embedder WHERE name = ?", (embedder,)).fetchone()
    span = vector_store.next_to_pack(tx)
    if row is None or span is None:
        return 0
    records, _ = records_between(tx, row[0], row[1], *span)
    packed = records.tobytes()
    tx.execute(
        "INSERT INTO vector_segment VALUES (?, ?, ?, ?, ?)", (*span, row[0], packed, vector_store.digest(packed))
    )
    return len(records)


def record_type(dimension: int) -> np.dtype[Any]:
    """The form of one record of a segment (vector_store says it in words)."""
    fields = [("id", "<i8"), ("revision", "<i8"), ("project", "<i4"), ("kind", "<i4")]
    return np.dtype([*fields, ("signs", "<u8", (vector_store.sign_words(dimension),))])


def pack_signs(signs: NDArray[np.bool_]) -> NDArray[np.uint64]:
    """The signs of vectors, one row each, as words of 64 bits."""
    filled = -signs.shape[1] % 64
    if filled:
        signs = np.pad(signs, ((0, 0), (0, filled)))
    return np.packbits(signs, axis=1).view(np.uint64)
