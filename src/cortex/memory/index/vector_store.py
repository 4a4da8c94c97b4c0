"""Storage of vectors as database rows, and of the segments that pack their sign bits.

A segment is a sequence of fixed-size little-endian records in ID order: id (8 bytes), revision (8), project (4), kind
(4), then the sign bits in 8-byte words. This module avoids NumPy because every process that writes facts imports it.
"""

import hashlib
import json
import struct
from collections.abc import Iterable, Mapping
from typing import Any

from cortex.db.connect import Tx, query_integer, query_value
from cortex.memory.index import vector_query

SEGMENT_VECTORS = 4_096

PASSAGE = vector_query.PASSAGE
RETIRED = 1
REMOVED = 2

# An SQL condition for an intact `vector` row. Its one parameter is the dimension. Searches skip damaged rows, and
# `reindex` rebuilds them. The scale of a unit vector is at most 1 / 127.
SOUND = "length(codes) = ? AND scale > 0 AND scale < 0.01 AND kind = 1 AND project_id BETWEEN 1 AND 2147483647"

_HEAD = struct.Struct("<qqii")
HEAD_BYTES = _HEAD.size
_WORD_BYTES = 8


def count_sign_words(dimension: int) -> int:
    return -(-dimension // 64)


def compute_record_size(dimension: int) -> int:
    return HEAD_BYTES + _WORD_BYTES * count_sign_words(dimension)


def compute_digest(packed: bytes) -> bytes:
    return hashlib.blake2b(packed, digest_size=16).digest()


def ensure_embedder(tx: Tx, name: str, dimension: int) -> int:
    tx.execute("INSERT OR IGNORE INTO embedder (name, dimension) VALUES (?, ?)", (name, dimension))
    existing_id = query_value(tx, "SELECT id FROM embedder WHERE name = ? AND dimension = ?", (name, dimension))
    if not isinstance(existing_id, int):
        # If this name was stored with a different dimension, its vectors are no longer comparable.
        number = query_integer(tx, "SELECT id FROM embedder WHERE name = ?", (name,))
        forget_embedder(tx, number)
        return ensure_embedder(tx, name, dimension)
    return existing_id


def forget_embedder(tx: Tx, number: int) -> None:
    """Delete an embedder and its vectors, and queue their revisions for embedding again."""
    tx.execute(
        "INSERT OR IGNORE INTO pending SELECT DISTINCT kind, revision_id FROM vector WHERE embedder_id = ?", (number,)
    )
    tx.execute("DELETE FROM vector WHERE embedder_id = ?", (number,))
    tx.execute("DELETE FROM vector_segment WHERE embedder_id = ?", (number,))
    tx.execute("DELETE FROM embedder WHERE id = ?", (number,))
    renew_epoch(tx)


def renew_epoch(tx: Tx) -> None:
    """Force every in-memory index to reload."""
    tx.execute("UPDATE vector_epoch SET epoch = randomblob(8)")
    tx.execute("DELETE FROM vector_change")


def insert(tx: Tx, embedder: int, kind: int, parts: Mapping[int, Iterable[tuple[int, int, float, bytes]]]) -> None:
    """Replace the vectors of these revisions. Each part is (start, end, scale, codes)."""
    revision_ids = json.dumps(list(parts))
    former: list[Any] = tx.execute(
        "SELECT id FROM vector WHERE revision_id IN (SELECT value FROM json_each(?)) AND kind = ?", (revision_ids, kind)
    ).fetchall()
    _remove(tx, [vector_id for (vector_id,) in former])
    revisions: list[Any] = tx.execute(
        "SELECT r.id, r.project_id, r.retired_at IS NOT NULL FROM json_each(?) AS j CROSS JOIN revision AS r"
        " ON r.id = j.value",
        (revision_ids,),
    ).fetchall()
    tx.executemany(
        "INSERT INTO vector (embedder_id, kind, revision_id, project_id, retired, part_start, part_end, scale, codes)"
        " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
        [(embedder, kind, *revision, *part) for revision in revisions for part in parts[revision[0]]],
    )


def copy_passages(tx: Tx, earlier_id: int, revision_id: int) -> bool:
    """Give a revision the vectors of an earlier one with the same text. Return whether there were any."""
    columns = "embedder_id, kind, project_id, part_start, part_end, scale, codes"
    query = f"SELECT ?, 0, {columns} FROM vector WHERE revision_id = ? AND kind = {PASSAGE} ORDER BY id"
    rows = tx.execute(query, (revision_id, earlier_id)).fetchall()
    tx.executemany(f"INSERT INTO vector (revision_id, retired, {columns}) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", rows)
    return bool(rows)


def retire(tx: Tx, revision_id: int) -> None:
    rows = tx.execute("SELECT id FROM vector WHERE revision_id = ?", (revision_id,)).fetchall()
    if rows:
        tx.execute("UPDATE vector SET retired = 1 WHERE revision_id = ?", (revision_id,))
        tx.executemany("INSERT INTO vector_change (vector_id, change) VALUES (?, ?)", [(i, RETIRED) for (i,) in rows])


def remove(tx: Tx, revision_id: int) -> None:
    # The revision is being erased, so invalidate everything derived from its vectors.
    tx.execute("UPDATE vector_epoch SET forgotten = forgotten + 1")
    rows: list[Any] = tx.execute("SELECT id FROM vector WHERE revision_id = ?", (revision_id,)).fetchall()
    _remove(tx, [vector_id for (vector_id,) in rows])


def move(tx: Tx, project_id: int, to: int) -> None:
    """Move a project's vectors to another project.

    The vectors get new IDs, because an in-memory index reads each vector and its project only once.
    """
    rows: list[Any] = tx.execute(
        "SELECT v.id FROM revision AS r CROSS JOIN vector AS v ON v.revision_id = r.id WHERE r.project_id = ?",
        (project_id,),
    ).fetchall()
    ids = sorted(vector_id for (vector_id,) in rows)
    tx.executemany(
        "INSERT INTO vector (embedder_id, revision_id, project_id, kind, part_start, part_end, retired, scale, codes)"
        " SELECT embedder_id, revision_id, ?, kind, part_start, part_end, retired, scale, codes FROM vector"
        " WHERE id = ?",
        [(to, vector_id) for vector_id in ids],
    )
    _remove(tx, ids)


def _remove(tx: Tx, ids: list[int]) -> None:
    tx.executemany("DELETE FROM vector WHERE id = ?", [(vector_id,) for vector_id in ids])
    tx.executemany("INSERT INTO vector_change (vector_id, change) VALUES (?, ?)", [(i, REMOVED) for i in ids])
    _remove_from_segments(tx, ids)


def find_next_range_to_pack(tx: Tx, *, finds_gaps: bool = True) -> tuple[int, int] | None:
    """Return the next ID range to pack, or None. Gaps between segments come first, then a full new segment."""
    reached = 0
    order = "first_id" if finds_gaps else "first_id DESC LIMIT 1"
    spans: list[Any] = tx.execute(f"SELECT first_id, last_id FROM vector_segment ORDER BY {order}").fetchall()
    for first, last in spans:
        if finds_gaps and first > reached + 1 and _find_nth_id(tx, reached, first, 0) is not None:
            return reached + 1, _find_nth_id(tx, reached, first, SEGMENT_VECTORS - 1) or first - 1
        reached = last
    # Quick check: if there are fewer new IDs than a segment holds, there cannot be enough new vectors.
    if query_integer(tx, "SELECT coalesce(max(id), 0) FROM vector") - reached < SEGMENT_VECTORS:
        return None
    end = _find_nth_id(tx, reached, None, SEGMENT_VECTORS - 1)
    return None if end is None else (reached + 1, end)


def _find_nth_id(tx: Tx, above: int, below: int | None, nth: int) -> int | None:
    until = "" if below is None else f"AND id < {below}"
    vector_id = query_value(
        tx, f"SELECT id FROM vector WHERE id > ? {until} ORDER BY id LIMIT 1 OFFSET ?", (above, nth)
    )
    assert vector_id is None or isinstance(vector_id, int)
    return vector_id


def find_damaged_segments(tx: Tx) -> list[int]:
    """Return the first IDs of the damaged segments. Searches read those vectors from their rows instead."""
    rows: Any = tx.execute(
        "SELECT s.first_id, s.packed, s.digest, e.dimension FROM vector_segment AS s LEFT JOIN embedder AS e"
        " ON e.id = s.embedder_id ORDER BY s.first_id"
    )
    return [first for first, packed, known, dimension in rows if not _is_intact(packed, known, dimension)]


def find_damaged_rows(tx: Tx) -> list[int]:
    rows: Any = tx.execute(
        "SELECT v.id FROM vector AS v LEFT JOIN embedder AS e ON e.id = v.embedder_id"
        f" WHERE NOT ({SOUND.replace('?', 'e.dimension')}) OR e.id IS NULL"
    )
    return [row_id for (row_id,) in rows]


def delete_segments(tx: Tx, segments: Iterable[int]) -> None:
    tx.executemany("DELETE FROM vector_segment WHERE first_id = ?", [(first,) for first in segments])


def _is_intact(packed: bytes, known: bytes, dimension: int | None) -> bool:
    return (
        dimension is not None and len(packed) % compute_record_size(dimension) == 0 and compute_digest(packed) == known
    )


def _remove_from_segments(tx: Tx, ids: Iterable[int]) -> None:
    """Remove vectors from their segments. A damaged segment is deleted entirely."""
    remaining = sorted(ids)
    while remaining:
        row: Any = tx.execute(
            "SELECT s.first_id, s.last_id, s.packed, s.digest, e.dimension FROM vector_segment AS s JOIN embedder AS e"
            " ON e.id = s.embedder_id WHERE s.last_id >= ?1"
            " AND s.first_id >= (SELECT ifnull(max(first_id), 0) FROM vector_segment WHERE first_id <= ?1)"
            " ORDER BY s.first_id LIMIT 1",
            (remaining[0],),
        ).fetchone()
        if row is None:
            return
        first, last, packed, known, dimension = row
        in_segment = [one for one in remaining if first <= one <= last]
        remaining = [one for one in remaining if one > last]
        if not in_segment:
            continue
        if _is_intact(packed, known, dimension):
            trimmed = _drop_records(packed, compute_record_size(dimension), in_segment)
            new = (trimmed, compute_digest(trimmed), first)
            tx.execute("UPDATE vector_segment SET packed = ?, digest = ? WHERE first_id = ?", new)
        else:
            delete_segments(tx, [first])


def _drop_records(packed: bytes, size: int, ids: Iterable[int]) -> bytes:
    places = (_find_record(packed, size, one) for one in ids)
    chunks = []
    at = 0
    for place in (place for place in places if place is not None):
        chunks.append(packed[at : place * size])
        at = (place + 1) * size
    return b"".join([*chunks, packed[at:]])


def _find_record(packed: bytes, size: int, vector_id: int) -> int | None:
    low = 0
    high = len(packed) // size
    while low < high:
        middle = (low + high) // 2
        if _HEAD.unpack_from(packed, middle * size)[0] < vector_id:
            low = middle + 1
        else:
            high = middle
    exists = low * size < len(packed) and _HEAD.unpack_from(packed, low * size)[0] == vector_id
    return low if exists else None
