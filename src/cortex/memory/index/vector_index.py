"""Nearest-neighbour search: in-memory sign bits select candidates, and the stored int8 vectors rank them.

The in-memory index holds one embedder's sign bits and the most common filter fields. The database is authoritative.
Before each search, the index catches up with the search's snapshot, so it reflects other processes' writes. Candidates
are scored and filtered in that same snapshot, including by valid and recorded time. Deleted data therefore cannot
reappear.

If too few candidates pass a filter, the search is repeated among only the matching revisions. It therefore returns as
many results as exist, up to the limit.
"""

import json
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import Any, cast

import numpy as np
from numpy.typing import NDArray

from cortex.base import limits
from cortex.db.connect import Tx, query_integer
from cortex.memory.index import small_projects, vector_segments, vector_store
from cortex.memory.index.hnsw import GraphInput, Sidecars
from cortex.memory.index.vector_query import VectorFilter, VectorHit
from cortex.memory.index.vector_store import PASSAGE, REMOVED

CANDIDATES_MIN = 200
CANDIDATES_ONE_IN = 200
SHORTLIST_MIN = 64
SHORTLIST_ONE_IN = 1_000
EXACT_MAX = 1_000
# Small projects with up to this many vectors are searched without the in-memory index.
DIRECT_VECTORS_MAX = 300
# Projects with up to this many revisions, and up to this share of all, get a temporary index for each search.
OWN_INDEX_ROWS_MAX = 5_000
OWN_INDEX_ONE_IN = 20
# The cache size for recently scored vector rows. With the local model, it holds about 10,000 rows.
VECTOR_ROWS_KEPT_BYTES = 6 << 20
# Request this many candidates from the HNSW graph. Use the graph only if this share of vectors passes the filter.
SIDECAR_CANDIDATES_MIN = 1_000
SIDECAR_CANDIDATES_ONE_IN = 1_000
SIDECAR_SHARE_ONE_IN = 4

type Query = NDArray[np.float32]
# A row holds the revision ID, the passage's start and end, the scale and the quantised vector.
type _Row = list[Any]
# The memory overhead of a cached row, excluding its codes.
_ROW_BYTES = 250
_SOUND_VECTORS = (
    "SELECT revision_id, part_start, part_end, scale, codes FROM vector WHERE kind = :vector_kind"
    " AND embedder_id = (SELECT id FROM embedder WHERE name = :embedder AND dimension = :dimension)"
    f" AND {vector_store.SOUND.replace('?', ':dimension')}"
)

_GROWTH = 1.5
_START = 1_024
# If more than a quarter of the vectors are selected, scanning all is cheaper than gathering the selection.
_DENSE = 4
# Up to this many values, separate comparisons are much faster than `isin`.
_FEW = 16
# The arrays are compacted once a quarter of the vectors have been removed.
_SPARSE = 4
# Vectors are compared in blocks of this size, so that intermediate results stay in the CPU cache.
_BLOCK = 32_768
# The bit count of three 64-bit words fits in one byte, and adding bytes is fastest.
_WORDS_IN_BYTE = 3
# To estimate the cut-off for the smallest distances, sample one in this many.
_SAMPLE_ONE_IN = 16

Ints = NDArray[np.int64]


class VectorIndex:
    """The vectors of one embedder in one database. Thread-safe if each thread has its own snapshot."""

    def __init__(self, embedder: str, sidecars: Sidecars | None = None) -> None:
        self._embedder = embedder
        self._sidecars = sidecars
        self._number: int | None = None
        self._dimension = 0
        self._lock = threading.Lock()
        self._reset()

    def _reset(self) -> None:
        self._epoch: bytes | None = None
        self._seen = self._last_id = self._last_change = -1
        self._signs: dict[int, SignBits] = {}
        # The first IDs of segments that failed their checksum and must be repacked.
        self.damaged: list[int] = []
        # Recently scored rows by ID. Caching is safe because rows never change and IDs are never reused.
        self._rows: dict[int, _Row] = {}

    def __len__(self) -> int:
        return sum(len(signs) for signs in self._signs.values())

    @property
    def is_loaded(self) -> bool:
        """Whether a search has needed all vectors. It is true from the moment that they start to load."""
        return self._seen >= 0 or self._lock.locked()

    def find_nearest(self, tx: Tx, query: Query, kind: int, depth: int, narrow: VectorFilter) -> list[VectorHit]:
        """Return the `depth` revisions that pass `narrow` and are nearest to the unit vector `query`.

        Each revision is scored by its best vector of `kind`. Ties are ordered by revision ID.
        """
        if (rows := self._read_small_projects(tx, kind, len(query), narrow)) is not None:
            return list(islice(_rank_revisions(rows, query, each_passage=False), depth))
        if narrow.apart and narrow.projects and _is_small_share(tx, narrow.projects):
            return VectorIndex(self._embedder).find_in_projects(tx, query, kind, depth, narrow)
        return self._search(tx, query, kind, depth, narrow, current=self.catch_up(tx))

    def find_nearest_sparingly(
        self, tx: Tx, query: Query, kind: int, depth: int, narrow: VectorFilter
    ) -> list[VectorHit]:
        """Like `find_nearest`, for background work. It does not load all vectors for the sake of small projects."""
        if not self.is_loaded and narrow.projects and _is_small_share(tx, narrow.projects):
            return VectorIndex(self._embedder).find_in_projects(tx, query, kind, depth, narrow)
        return self.find_nearest(tx, query, kind, depth, narrow)

    def find_in_projects(self, tx: Tx, query: Query, kind: int, depth: int, narrow: VectorFilter) -> list[VectorHit]:
        """Fill a new index with only the filter's projects, and search it. The complete index has the same results."""
        self._dimension = len(query)
        self._number = tx.execute("SELECT id FROM embedder WHERE name = ?", (self._embedder,)).get
        self._add_rows(*vector_segments.read_project_records(tx, self._number, len(query), narrow.projects or (), kind))
        return self._search(tx, query, kind, depth, narrow, current=True)

    def _search(
        self, tx: Tx, query: Query, kind: int, depth: int, narrow: VectorFilter, *, current: bool
    ) -> list[VectorHit]:
        signs = self._signs.get(kind)
        if signs is None or narrow.projects == () or len(query) != self._dimension:
            return []
        bits = _pack_query(query)
        believed = narrow.believed and current
        passes = signs.build_mask(narrow.projects, believed=believed)
        count = int(np.count_nonzero(passes))
        size = count if narrow.apart else len(signs)
        limit = max(CANDIDATES_MIN, size // CANDIDATES_ONE_IN, 4 * depth)
        candidates = None if narrow.apart else self._query_graph(kind, signs, bits, depth, passes, count)
        if candidates is None:
            candidates = signs.find_closest(bits, limit, None if count == len(passes) else np.flatnonzero(passes))
        shortlist_size = max(SHORTLIST_MIN, size // SHORTLIST_ONE_IN, 2 * depth)
        likeliest = signs.shortlist(query, candidates, shortlist_size)
        hits = self._rank_vectors(tx, query, signs.get_ids(likeliest), depth, narrow)
        if len(hits) < depth and narrow.apart and len(likeliest) < count <= EXACT_MAX:
            return self._search_filtered(tx, query, signs, depth, narrow)
        if len(hits) < depth and len(likeliest) < len(candidates):
            hits = self._rank_vectors(tx, query, signs.get_ids(candidates), depth, narrow)
        if len(hits) < depth and len(candidates) < count:
            hits = self._search_filtered(tx, query, signs, depth, narrow)
        return hits

    def find_nearest_among(
        self,
        tx: Tx,
        query: Query,
        kind: int,
        depth: int,
        narrow: VectorFilter,
        revisions: Sequence[int],
        *,
        each_passage: bool = False,
    ) -> list[VectorHit]:
        source = "(SELECT DISTINCT value FROM json_each(:among)) AS j CROSS JOIN revision AS r ON r.id = j.value"
        bindings = {"among": json.dumps(list(revisions))}
        rows = self._select_rows(tx, source, bindings, kind, len(query), narrow).fetchall()
        return list(islice(_rank_revisions(rows, query, each_passage=each_passage), depth))

    def _read_small_projects(self, tx: Tx, kind: int, dimension: int, narrow: VectorFilter) -> list[_Row] | None:
        """Return all vectors that pass if they are few. The search then need not load or scan those of other users."""
        projects = narrow.projects
        if not (narrow.apart and projects and small_projects.has_few_rows(tx, projects, small_projects.ROWS_MAX)):
            return None
        bindings = small_projects.bind_projects(projects)
        with closing(self._select_rows(tx, small_projects.REVISIONS, bindings, kind, dimension, narrow)) as cursor:
            rows = list(islice(cursor, DIRECT_VECTORS_MAX + 1))
        return rows if len(rows) <= DIRECT_VECTORS_MAX else None

    def _select_rows(
        self, tx: Tx, source: str, bindings: dict[str, Any], kind: int, dimension: int, narrow: VectorFilter
    ) -> Any:
        """Return a cursor over the vectors of the revisions `r` in `source` that pass `narrow`."""
        return tx.execute(
            f"SELECT r.id, v.part_start, v.part_end, v.scale, v.codes FROM {source}"
            f" CROSS JOIN project AS p ON p.id = r.project_id CROSS JOIN ({_SOUND_VECTORS}) AS v"
            f" ON v.revision_id = r.id WHERE {narrow.sql}",
            {**narrow.bindings, **bindings, "vector_kind": kind, "dimension": dimension, "embedder": self._embedder},
        )

    def _search_filtered(
        self, tx: Tx, query: Query, signs: SignBits, depth: int, narrow: VectorFilter
    ) -> list[VectorHit]:
        """Search only revisions that pass the filter. Widen the search if one long text supplies most candidates."""
        revisions = _select_matching_revisions(tx, narrow)
        passing = signs.find_by_revisions(revisions)
        limit = max(EXACT_MAX, 4 * depth)
        while True:
            candidates = signs.find_closest(_pack_query(query), limit, passing)
            hits = self._rank_vectors(tx, query, signs.get_ids(candidates), depth, narrow)
            if len(hits) >= min(depth, len(revisions)) or len(candidates) == len(passing):
                return hits
            limit *= 4

    def _query_graph(
        self, kind: int, signs: SignBits, bits: NDArray[np.uint64], depth: int, passes: NDArray[np.bool_], count: int
    ) -> NDArray[np.int64] | None:
        """Return candidates from the HNSW graph, merged with the closest vectors that are newer than the graph.

        Returns None if there is no graph, or if scanning the filtered vectors would be cheaper or find more.
        """
        sidecar = self._sidecars.get(kind) if self._sidecars is not None else None
        if sidecar is None or count * SIDECAR_SHARE_ONE_IN < len(passes):
            return None
        limit = max(SIDECAR_CANDIDATES_MIN, len(passes) // SIDECAR_CANDIDATES_ONE_IN, 4 * depth)
        # Request extra candidates in proportion to the share that the filter removes.
        ids = sidecar.find_closest(bits, limit * len(passes) // max(count, 1))
        proposed = None if ids is None else signs.find_positions(ids, passes)
        if proposed is None or (count < len(passes) and 2 * len(proposed) < min(limit, sidecar.entry.vectors)):
            return None
        return signs.find_closest(
            bits, limit, np.concatenate([proposed, signs.find_newer(sidecar.entry.last_id, passes)])
        )

    def prepare_graph_input(self, tx: Tx, kind: int) -> GraphInput | None:
        """Return the input for building a graph of this kind, or None if no build is due."""
        self.catch_up(tx)
        with self._lock:
            signs = self._signs.get(kind)
            if self._sidecars is None or signs is None or self._number is None:
                return None
            graph = self._sidecars.get(kind)
            newer = signs.count_newer(graph.entry.last_id) if graph is not None else 0
            if not self._sidecars.is_build_due(kind, len(signs), newer):
                return None
            ids, live_signs = signs.copy_live_signs()
            state: Any = tx.execute("SELECT epoch, forgotten FROM vector_epoch").fetchone()
            epoch, forgotten = state
            return GraphInput(kind, self._number, epoch, forgotten, ids, live_signs) if len(ids) else None

    def close(self) -> None:
        with self._lock:
            if self._sidecars is not None:
                self._sidecars.close()

    def catch_up(self, tx: Tx) -> bool:
        """Bring the index up to the snapshot of `tx`. Return False if the index is already ahead of that snapshot."""
        seq = query_integer(tx, "SELECT change_seq FROM file_state")
        if seq == self._seen:
            return True
        with self._lock:
            if seq > self._seen:
                try:
                    self._load(tx)
                    self._follow_sidecars(tx)
                except BaseException:
                    self._reset()  # a partial load must not be mistaken for a complete one
                    raise
                self._seen = seq
            return seq == self._seen

    def _load(self, tx: Tx) -> None:
        row: Any = tx.execute(
            "SELECT id, dimension FROM embedder WHERE name = ? AND dimension BETWEEN ? AND ?",
            (self._embedder, limits.DIMENSION_MIN, limits.DIMENSION_MAX),
        ).fetchone()
        epoch = tx.execute("SELECT epoch FROM vector_epoch").fetchone()
        state = (row and row[0], row and row[1], epoch and epoch[0])
        if state != (self._number, self._dimension, self._epoch):
            self._reset()
            self._number, self._dimension, self._epoch = state[0], state[1] or 0, state[2]
        if self._number is None:
            return
        if self._last_id >= 0 and self._has_missed_changes(tx):
            self._reset()
            self._epoch = state[2]
        if self._last_id < 0:
            self._last_change = query_integer(tx, "SELECT coalesce(max(seq), 0) FROM vector_change")
            self._load_segments(tx)
        self._load_rows(tx)
        self._load_changes(tx)

    def _follow_sidecars(self, tx: Tx) -> None:
        if self._sidecars is not None:
            counts = {kind: len(signs) for kind, signs in self._signs.items()}
            self._sidecars.refresh(tx, self._number, self._dimension, counts)

    def _has_missed_changes(self, tx: Tx) -> bool:
        """Check whether change records were pruned before this index read them."""
        oldest: Any = tx.execute("SELECT min(seq) FROM vector_change").fetchone()
        return oldest is not None and oldest[0] is not None and oldest[0] > self._last_change + 1

    def _load_segments(self, tx: Tx) -> None:
        shape = vector_segments.make_record_dtype(self._dimension)
        rows: Any = tx.execute(
            "SELECT first_id, last_id, packed, digest FROM vector_segment WHERE embedder_id = ? ORDER BY first_id",
            (self._number,),
        )
        reached = 0
        for first, last, packed, known in rows:
            if len(packed) % shape.itemsize or vector_store.compute_digest(packed) != known:
                self.damaged.append(first)  # bad checksum, so read these vectors from their rows
                continue
            if first > reached + 1:
                self._load_between(tx, reached + 1, first - 1)
            self._add_records(np.frombuffer(packed, dtype=shape))
            reached = last
        self._last_id = reached
        marked: Any = tx.execute("SELECT id FROM vector WHERE retired = 1")
        retired = np.array([i for (i,) in marked], dtype=np.int64)
        for signs in self._signs.values():
            signs.retire(retired)

    def _load_rows(self, tx: Tx) -> None:
        newest = query_integer(tx, "SELECT coalesce(max(id), 0) FROM vector")
        if newest > self._last_id:
            self._load_between(tx, self._last_id + 1, newest)
            self._last_id = newest

    def _load_between(self, tx: Tx, first: int, last: int) -> None:
        self._add_rows(*vector_segments.read_records(tx, self._number, self._dimension, first, last))

    def _add_rows(self, records: NDArray[Any], retired: NDArray[np.int64]) -> None:
        self._add_records(records)
        for signs in self._signs.values():
            signs.retire(retired)

    def _load_changes(self, tx: Tx) -> None:
        rows: list[Any] = tx.execute(
            "SELECT seq, vector_id, change FROM vector_change WHERE seq > ? ORDER BY seq", (self._last_change,)
        ).fetchall()
        if not rows:
            return
        self._last_change = rows[-1][0]
        removed = np.array([i for _, i, change in rows if change == REMOVED], dtype=np.int64)
        retired = np.array([i for _, i, change in rows if change != REMOVED], dtype=np.int64)
        for row_id in removed.tolist():
            self._rows.pop(row_id, None)
        for kind, signs in self._signs.items():
            signs.remove(removed)
            signs.retire(retired)
            self._signs[kind] = signs.compact()

    def _add_records(self, records: NDArray[Any]) -> None:
        # A database that is read without being migrated has other kinds too.
        passages = records[records["kind"] == PASSAGE]
        if len(passages):
            signs = self._signs.setdefault(PASSAGE, SignBits(vector_store.count_sign_words(self._dimension)))
            signs.add(passages["id"], passages["revision"], passages["project"], passages["signs"])

    def _rank_vectors(
        self, tx: Tx, query: Query, ids: NDArray[np.int64], depth: int, narrow: VectorFilter
    ) -> list[VectorHit]:
        """Score these vectors from their rows, and return the best `depth` revisions that pass `narrow`."""
        rows = self._read_rows(tx, ids.tolist())
        return _filter_hits(tx, _rank_revisions(rows, query, each_passage=False), depth, narrow)

    def _read_rows(self, tx: Tx, ids: list[int]) -> list[_Row]:
        # The cache may be newer than the snapshot, so use it only if both are at the same commit.
        cache = self._rows if query_integer(tx, "SELECT change_seq FROM file_state") == self._seen else {}
        if None not in (cached := list(map(cache.get, sorted(ids)))):
            return cast("list[_Row]", cached)
        known = {row_id: row for row_id in sorted(ids) if (row := cache.get(row_id)) is not None}
        if len(known) < len(ids):
            rows: list[Any] = tx.execute(
                "SELECT id, revision_id, part_start, part_end, scale, codes FROM vector"
                f" WHERE id IN (SELECT value FROM json_each(?)) AND embedder_id = ? AND {vector_store.SOUND}",
                (json.dumps([row_id for row_id in ids if row_id not in known]), self._number, self._dimension),
            ).fetchall()
            fetched = {row_id: row for row_id, *row in rows}
            self._cache_rows(tx, fetched)
            known = dict(sorted((known | fetched).items()))
        return list(known.values())

    def _cache_rows(self, tx: Tx, rows: dict[int, _Row]) -> None:
        """Cache rows for later searches, unless they come from an old snapshot that may contain forgotten facts."""
        with self._lock:
            max_rows = VECTOR_ROWS_KEPT_BYTES // (_ROW_BYTES + self._dimension)
            if len(rows) > max_rows or query_integer(tx, "SELECT change_seq FROM file_state") != self._seen:
                return
            if len(self._rows) + len(rows) > max_rows:
                self._rows.clear()
            self._rows.update(rows)


def _is_small_share(tx: Tx, projects: tuple[int, ...]) -> bool:
    total = query_integer(tx, "SELECT coalesce(max(id), 0) FROM revision")
    return small_projects.has_few_rows(tx, projects, min(OWN_INDEX_ROWS_MAX, total // OWN_INDEX_ONE_IN))


def _pack_query(query: Query) -> NDArray[np.uint64]:
    bits: NDArray[np.uint64] = vector_segments.pack_signs((query > 0)[None, :])[0]
    return bits


def _select_matching_revisions(tx: Tx, narrow: VectorFilter) -> NDArray[np.int64]:
    rows: Any = tx.execute(
        "SELECT r.id FROM revision AS r JOIN project AS p ON p.id = r.project_id"
        f" WHERE {narrow.sql} AND EXISTS (SELECT 1 FROM vector WHERE revision_id = r.id)",
        narrow.bindings,
    )
    return np.array([row_id for (row_id,) in rows], dtype=np.int64)


def _filter_hits(tx: Tx, ranked: Iterator[VectorHit], depth: int, narrow: VectorFilter) -> list[VectorHit]:
    """Return the first `depth` hits that pass the filter. Check them in small batches, since most hits pass."""
    hits: list[VectorHit] = []
    while len(hits) < depth and (batch := list(islice(ranked, depth - len(hits) + _SPARE))):
        passed = narrow.select_passing(tx, [near.revision_id for near in batch])
        hits += [near for near in batch if near.revision_id in passed]
    return hits[:depth]


# Each batch checks this many more hits than are still needed.
_SPARE = 6


def _rank_revisions(rows: Sequence[_Row], query: Query, *, each_passage: bool) -> Iterator[VectorHit]:
    """Yield each revision's nearest passage, or all of its passages. The nearest comes first."""
    if not rows:
        return
    codes = np.frombuffer(b"".join([row[4] for row in rows]), dtype=np.int8).reshape(len(rows), -1)
    # Use float64, because in float32 identical vectors can get slightly different sums and would not tie.
    cosines = ((codes.astype(np.float64) @ query.astype(np.float64)) * np.array([row[3] for row in rows])).round(6)
    revisions = np.array([row[0] for row in rows], dtype=np.int64)
    order = np.lexsort((revisions, -cosines))
    seen: set[int] = set()
    for place, cosine in zip(order.tolist(), cosines[order].tolist(), strict=True):
        revision_id, start, end, _, _ = rows[place]
        if each_passage or revision_id not in seen:
            seen.add(revision_id)
            yield VectorHit(revision_id, cosine, start, end)


# An in-memory index of vector sign bits, which finds candidates by Hamming distance. The bits are stored in 64-bit
# columns, so one operation compares all vectors. A 384-dimensional vector takes 70 bytes.


class SignBits:
    """The sign bits of vectors, ordered by ID. The caller must hold a lock to add or remove, but not to search.

    Searches are safe because the arrays only grow, get replaced, or have removed vectors blanked out.
    """

    def __init__(self, words: int) -> None:
        self._count = 0
        self._ids = np.empty(0, dtype=np.int64)
        self._revisions = np.empty(0, dtype=np.int64)
        self._projects = np.empty(0, dtype=np.int32)
        self._is_current = np.empty(0, dtype=np.bool_)
        self._columns = np.empty((words, 0), dtype=np.uint64)

    def __len__(self) -> int:
        return self._count

    def get_ids(self, places: Ints) -> Ints:
        return self._ids[places]

    def add(self, ids: Ints, revisions: Ints, projects: NDArray[np.int32], signs: NDArray[np.uint64]) -> None:
        """Append vectors, whose IDs must be higher than all existing ones."""
        start = self._count
        end = self._count + len(ids)
        if end > len(self._ids):
            self._grow(max(end, _START, int(len(self._ids) * _GROWTH)))
        self._ids[start:end] = ids
        self._revisions[start:end] = revisions
        self._projects[start:end] = projects
        self._is_current[start:end] = True
        self._columns[:, start:end] = signs.T
        self._count = end

    def _grow(self, capacity: int) -> None:
        for name in ("_ids", "_revisions", "_projects", "_is_current", "_columns"):
            array = getattr(self, name)
            # `np.empty` could fill the unused slots with old memory, including the sign bits of forgotten facts.
            grown = np.zeros((*array.shape[:-1], capacity), dtype=array.dtype)
            grown[..., : self._count] = array[..., : self._count]
            setattr(self, name, grown)

    def retire(self, ids: Ints) -> None:
        self._is_current[self._locate_ids(ids)] = False

    def remove(self, ids: Ints) -> None:
        """Erase these vectors. Setting their project ID to the unused value -1 hides them from searches."""
        places = self._locate_ids(ids)
        self._columns[:, places] = 0
        self._projects[places] = -1
        self._revisions[places] = -1
        self._is_current[places] = False

    def build_mask(self, projects: tuple[int, ...] | None, *, believed: bool) -> NDArray[np.bool_]:
        """Return a mask of the vectors in these projects. With `believed`, only current revisions pass."""
        count = self._count
        vector_projects = self._projects[:count]
        passes: NDArray[np.bool_] = vector_projects >= 0 if projects is None else _is_one_of(vector_projects, projects)
        if believed:
            passes &= self._is_current[:count]
        return passes

    def find_positions(self, ids: Ints, passes: NDArray[np.bool_]) -> Ints:
        places = self._locate_ids(ids)
        places = places[places < len(passes)]
        return places[passes[places]]

    def find_newer(self, last_id: int, passes: NDArray[np.bool_]) -> Ints:
        start = self._find_position_after(last_id)
        return start + np.flatnonzero(passes[start:])

    def count_newer(self, last_id: int) -> int:
        return self._count - self._find_position_after(last_id)

    def copy_live_signs(self) -> tuple[Ints, NDArray[np.uint64]]:
        places = np.flatnonzero(self._projects[: self._count] >= 0)
        return self._ids[places], np.ascontiguousarray(self._columns[:, places].T)

    def compact(self) -> SignBits:
        """If many vectors were removed, return a copy without them. Otherwise return `self`."""
        live = np.flatnonzero(self._projects[: self._count] >= 0)
        if self._count - len(live) < max(_START, self._count // _SPARSE):
            return self
        other = SignBits(len(self._columns))
        other.add(self._ids[live], self._revisions[live], self._projects[live], self._columns[:, live].T)
        other.retire(self._ids[live][~self._is_current[live]])
        return other

    def find_by_revisions(self, revisions: Ints) -> Ints:
        return np.flatnonzero(np.isin(self._revisions[: self._count], revisions))

    def find_closest(self, bits: NDArray[np.uint64], limit: int, among: Ints | None) -> Ints:
        """Return the positions of the `limit` vectors closest to `bits`, plus any ties with the last one."""
        count = self._count if among is None else len(among)
        if count <= limit:
            return np.arange(count) if among is None else among
        if among is not None and count * _DENSE <= self._count:
            return among[_find_smallest(self._compute_distances(bits, among), limit)]
        differences = self._compute_distances(bits, None)
        if among is not None:
            return among[_find_smallest(differences[among], limit)]
        return _find_smallest(differences, limit)

    def shortlist(self, query: NDArray[np.float32], places: Ints, limit: int) -> Ints:
        """Return the `limit` positions whose signs correlate best with the full-precision `query`.

        This approximates the true ranking better than Hamming distance, but is too slow to run on all vectors.
        """
        if len(places) <= limit:
            return places
        signs = np.ascontiguousarray(self._columns[:, places].T).view(np.uint8)
        agreeing = np.unpackbits(signs, axis=1, count=len(query)).astype(np.float32) @ query
        likeliest: Ints = places[np.argpartition(agreeing, len(places) - limit)[-limit:]]
        return likeliest

    def _compute_distances(self, bits: NDArray[np.uint64], among: Ints | None) -> NDArray[np.uint16]:
        count = self._count  # read first, so the columns read next are at least this long
        columns = self._columns[:, :count] if among is None else self._columns.take(among, axis=1)
        total = np.zeros(columns.shape[1], dtype=np.uint16)
        for start in range(0, len(total), _BLOCK):
            block = slice(start, start + _BLOCK)
            for first in range(0, len(bits), _WORDS_IN_BYTE):
                counted = np.bitwise_count(columns[first, block] ^ bits[first])
                for word in range(first + 1, min(first + _WORDS_IN_BYTE, len(bits))):
                    counted += np.bitwise_count(columns[word, block] ^ bits[word])
                total[block] += counted
        return total

    def _find_position_after(self, last_id: int) -> int:
        return int(np.searchsorted(self._ids[: self._count], last_id, side="right"))

    def _locate_ids(self, ids: Ints) -> Ints:
        all_ids = self._ids[: self._count]
        places = np.searchsorted(all_ids, ids)
        inside = places < self._count
        in_range: Ints = places[inside]
        matching: Ints = in_range[all_ids[in_range] == ids[inside]]
        return matching


def _is_one_of(vector_projects: NDArray[np.int32], projects: tuple[int, ...]) -> NDArray[np.bool_]:
    if len(projects) > _FEW:
        return np.isin(vector_projects, np.array(projects, dtype=np.int32))
    passes = np.zeros(len(vector_projects), dtype=np.bool_)
    for number in projects:
        passes |= vector_projects == number
    return passes


def _find_smallest(differences: NDArray[np.uint16], limit: int) -> Ints:
    """Return the positions of the `limit` smallest values, plus any ties with the last one."""
    if len(differences) > limit * _SAMPLE_ONE_IN:
        guess = _find_nth_smallest(differences[::_SAMPLE_ONE_IN], 2 * limit // _SAMPLE_ONE_IN + 1)
        near = np.flatnonzero(differences <= guess)
        if len(near) >= limit:
            least: Ints = near[differences[near] <= _find_nth_smallest(differences[near], limit)]
            return least
    return np.flatnonzero(differences <= _find_nth_smallest(differences, limit))


def _find_nth_smallest(differences: NDArray[np.uint16], nth: int) -> int:
    return int(np.bincount(differences).cumsum().searchsorted(nth))
