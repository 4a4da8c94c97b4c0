"""Search for a fact's neighbours by stored vectors. It loads NumPy, so it is imported only if vectors exist."""

import json
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched
from typing import Any

import numpy as np
from numpy.typing import NDArray

from cortex.db.connect import Tx, query_integer
from cortex.memory.embed.model_files import DIMENSION
from cortex.memory.index.vector_index import VectorIndex
from cortex.memory.index.vector_query import VectorFilter
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.updates.reading import NOT_STATUS
from cortex.memory.updates.tables import LINKABLE
from cortex.memory.updates.texts import ComparedText
from cortex.sessions.kept import kept_sessions

NEIGHBOURS_MAX = 20
# Up to this many candidate facts per text, compare them all. That is exact and no slower than the index.
EXACT_PER_TEXT = 250
# With this many texts or more, compare each only with the WINDOW facts stored near it. This keeps a rebuild linear.
BULK_TEXTS = 48
WINDOW = 4_000
# The number of rows that are read and decoded at once. An entire WINDOW would take 8 MB.
POOL_BLOCK_ROWS = 256

Near = list[tuple[int, float]]

_IN_SCOPE = "r.project_id IN (SELECT value FROM json_each(:projects))"
_POOL = (
    f"SELECT r.id, v.codes FROM revision AS r CROSS JOIN vector AS v ON v.revision_id = r.id AND v.kind = {PASSAGE}"
    f" WHERE v.embedder_id = (SELECT id FROM embedder WHERE name = :model) AND length(v.codes) = {DIMENSION}"
    f" AND {LINKABLE} AND r.type <> '{kept_sessions.TYPE}' AND {NOT_STATUS}"
)
_OF_PROJECT = f"{_POOL} AND r.project_id = :project AND r.id <= :last ORDER BY r.id DESC LIMIT {WINDOW}"


class VectorFinder:
    """A neighbour search in some projects of one database. A bulk load ignores the rows after `last`."""

    def __init__(self, tx: Tx, model: str, projects: Sequence[int], last: int, index: VectorIndex) -> None:
        self._tx = tx
        self._projects = projects
        self._last = last
        self._index = index
        self._model = model
        self._bindings = {"projects": json.dumps(list(projects))}

    def find(self, texts: Sequence[ComparedText]) -> list[Near]:
        exact_max = min(WINDOW, EXACT_PER_TEXT * len(texts))
        counting = f"SELECT count(*) FROM (SELECT 1 FROM revision AS r WHERE {_IN_SCOPE} LIMIT {exact_max + 1})"
        if query_integer(self._tx, counting, self._bindings) <= exact_max:
            return _find_nearest(texts, self._read_pool(1 << 62), NEIGHBOURS_MAX)
        if len(texts) < BULK_TEXTS:
            return [self._search_index(text) for text in texts]
        near = _find_nearest(texts, self._read_pool(self._last), NEIGHBOURS_MAX)
        # A text that reports a change is compared with the whole index.
        return [
            self._search_index(text) if text.wording.mentions_change else in_window
            for text, in_window in zip(texts, near, strict=True)
        ]

    def _read_pool(self, last: int) -> Iterator[Any]:
        params: dict[str, Any] = {"model": self._model, "last": last}
        return (row for one in self._projects for row in self._tx.execute(_OF_PROJECT, {**params, "project": one}))

    def _search_index(self, text: ComparedText) -> Near:
        # Drop turns and status facts afterwards. A filter that rejects most rows would make the index read all rows.
        narrow = VectorFilter("1", {}, tuple(self._projects), believed=True)
        hits = self._index.find_nearest_sparingly(self._tx, _decode(text.codes)[0], PASSAGE, NEIGHBOURS_MAX, narrow)
        return [(hit.revision_id, hit.cosine) for hit in hits]


def _find_nearest(texts: Sequence[ComparedText], pool: Iterable[Any], limit: int) -> list[Near]:
    """Return each text's nearest rows in a pool of (row, codes), measured by the closest pair of vectors."""
    row_ids, cosines = _compare([text.codes for text in texts], pool)
    if not row_ids:
        return [[] for _ in texts]
    limit = min(limit, len(row_ids))
    near: list[Near] = []
    for of_text in cosines:
        places = np.argpartition(of_text, -limit)[-limit:]
        # A long fact has one pool row per passage. Sorting ascending makes the dict keep its best one.
        ranked = sorted(zip(of_text[places].tolist(), places.tolist(), strict=True))
        near.append(list({row_ids[place]: cosine for cosine, place in ranked}.items()))
    return near


def _compare(texts: list[bytes], pool: Iterable[Any]) -> tuple[list[int], NDArray[np.float32]]:
    """Return the usable rows of a pool, and each text's cosines with them."""
    vectors = _decode(b"".join(texts))
    usable = (one for one in pool if one[1] and len(one[1]) % DIMENSION == 0)
    row_ids: list[int] = []
    blocks = [np.empty((len(texts), 0), dtype=np.float32)]
    for rows in batched(usable, POOL_BLOCK_ROWS):
        row_ids += [row_id for row_id, _ in rows]
        others = [codes for _, codes in rows]
        block = vectors @ _decode(b"".join(others)).T
        for axis, parts in enumerate((texts, others)):
            if block.shape[axis] > len(parts):
                starts = np.cumsum([0, *(len(codes) // DIMENSION for codes in parts[:-1])])
                block = np.maximum.reduceat(block, starts, axis=axis)
        blocks.append(block)
    return row_ids, np.hstack(blocks)


def _decode(codes: bytes) -> NDArray[np.float32]:
    vectors = np.frombuffer(codes, dtype=np.int8).reshape(-1, DIMENSION).astype(np.float32)
    vectors /= np.maximum(np.sqrt(np.einsum("ij,ij->i", vectors, vectors)), 1)[:, None]
    return vectors
