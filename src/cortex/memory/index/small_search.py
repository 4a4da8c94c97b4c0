"""Vector search without NumPy, for a hook that gets its query's vector from a server.

Importing NumPy takes longer than a hook may. This search compares sign bits, and computes only a few exact cosines.
"""

import heapq
import math
from collections.abc import Sequence
from typing import Any

from cortex.db.connect import Tx, query_value
from cortex.memory.index.vector_query import VectorFilter, VectorHit

# Only this many of the newest vectors that pass the filter are compared.
VECTORS_MAX = 1_000
_EXACT_PER_RESULT = 2
_SIGN = 0x80


def has_vectors(tx: Tx, embedder: str | None) -> bool:
    sql = "SELECT 1 FROM embedder WHERE name = ? AND id IN (SELECT embedder_id FROM vector LIMIT 1)"
    return query_value(tx, sql, (embedder,)) is not None


def find_nearest(
    embedder: str,
    vector: list[float],
    tx: Tx,
    kind: int,
    depth: int,
    narrow: VectorFilter,
    /,
    among: Sequence[int] | None = None,
    *,
    each_passage: bool = False,
    vectors_max: int = VECTORS_MAX,
) -> list[VectorHit]:
    """With its first two arguments bound, this is a VectorSearch. It skips the vectors of other embedders."""
    within = "1" if among is None else f"r.id IN ({', '.join(map(str, among))})"
    rows: Any = tx.execute(
        "SELECT v.codes, v.scale, r.id, v.part_start, v.part_end FROM project AS p"
        " CROSS JOIN revision AS r ON r.project_id = p.id CROSS JOIN vector AS v ON v.revision_id = r.id"
        f" WHERE {within} AND {narrow.sql} AND v.kind = :kind AND length(v.codes) = :dimension"
        f" AND v.embedder_id = (SELECT id FROM embedder WHERE name = :embedder) ORDER BY r.id DESC LIMIT {vectors_max}",
        narrow.bindings | {"kind": kind, "dimension": len(vector), "embedder": embedder},
    )
    mask = int.from_bytes(bytes([_SIGN]) * len(vector))
    signs = int.from_bytes(bytes(_SIGN * (number < 0) for number in vector))
    likely = heapq.nsmallest(
        _EXACT_PER_RESULT * depth, rows, key=lambda row: (int.from_bytes(row[0]) & mask ^ signs).bit_count()
    )
    hits = [
        VectorHit(row, scale * math.sumprod(memoryview(codes).cast("b"), vector), start, end)
        for codes, scale, row, start, end in likely
    ]
    hits.sort(key=lambda hit: -hit.cosine)
    if each_passage:
        return hits[:depth]
    nearest: dict[int, VectorHit] = {}
    for hit in hits:
        nearest.setdefault(hit.revision_id, hit)
    return list(nearest.values())[:depth]
