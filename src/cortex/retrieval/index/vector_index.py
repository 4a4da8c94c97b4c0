"""Nearest vectors: packed sign bits in memory give the candidates, the stored signed bytes their exact order.

The memory holds, for each vector of one embedder, its sign bits and what is filtered most; the rows of the file are the
truth. Before each search it catches up with the snapshot that the search reads, so that what another process stored is
found and what it removed is not. A candidate is scored from its row in the same snapshot, where every filter and both
clocks are applied too: what the snapshot does not hold cannot come back.

Where a filter lets too few of the candidates through, those that pass it are looked up first and searched among
themselves: a search returns as many as there are, up to what was asked for.
"""

import json
import threading
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray

from cortex.base import limits
from cortex.db.connect import Tx, integer
from cortex.retrieval.index import vector_segments, vector_store
from cortex.retrieval.index.hnsw import GraphInput, Sidecars
from cortex.retrieval.index.sign_bits import SignBits
from cortex.retrieval.index.vector_query import VectorFilter, VectorHit
from cortex.retrieval.index.vector_store import PASSAGE, REMOVED, WINDOW

CANDIDATES_MIN = 200
CANDIDATES_ONE_IN = 200
SHORTLIST_MIN = 64
SHORTLIST_ONE_IN = 1_000
EXACT_MAX = 1_000
# Of rows of vectors that stay in memory once they were compared: 10,000 of the local model.
VECTOR_ROWS_KEPT_BYTES = 6 << 20
# How many candidates the graph beside the file names, and how much a filter has to let through for it to be asked.
SIDECAR_CANDIDATES_MIN = 1_000
SIDECAR_CANDIDATES_ONE_IN = 1_000
SIDECAR_SHARE_ONE_IN = 4

Query: TypeAlias = NDArray[np.float32]
# Revision, where the part begins and ends, scale, codes.
_Row: TypeAlias = list[Any]
# What one takes beside its codes.
_ROW_BYTES = 250


class VectorIndex:
    """The vectors of one embedder, over one file. Safe for several threads, each with a snapshot of its own."""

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
        # Segments that were not what was written, by their first ids: to be packed anew.
        self.damaged: list[int] = []
        # Rows that were scored lately, by their ids: a row never changes, and no other ever has its id.
        self._rows: dict[int, _Row] = {}

    def __len__(self) -> int:
        return sum(len(signs) for signs in self._signs.values())

    def nearest(self, tx: Tx, query: Query, kind: int, depth: int, narrow: VectorFilter) -> list[VectorHit]:
        """The `depth` revisions nearest to `query` (length 1) that pass `narrow`, by their best part of `kind`.

        Equal cosines come in the order of the revisions' rows.
        """
        current = self.catch_up(tx)
        signs = self._signs.get(kind)
        if signs is None or narrow.projects == () or len(query) != self._dimension:
            return []
        bits = _bits(query)
        believed = narrow.believed and current
        passes = signs.passing(narrow.projects, believed=believed)
        count = int(np.count_nonzero(passes))
        size = count if narrow.apart else len(signs)
        most = max(CANDIDATES_MIN, size // CANDIDATES_ONE_IN, 4 * depth)
        candidates = None if narrow.apart else self._from_sidecar(kind, signs, bits, depth, passes, count)
        if candidates is None:
            candidates = signs.closest(bits, most, None if count == len(passes) else np.flatnonzero(passes))
        few = max(SHORTLIST_MIN, size // SHORTLIST_ONE_IN, 2 * depth)
        likeliest = signs.likeliest(query, candidates, few)
        found = self._scored(tx, query, signs.ids(likeliest), depth, narrow)
        if len(found) < depth and len(likeliest) < len(candidates):
            found = self._scored(tx, query, signs.ids(candidates), depth, narrow)
        if len(found) < depth and len(candidates) < count:
            found = self._among_passing(tx, query, signs, depth, narrow)
        return found

    def among(
        self, tx: Tx, query: Query, kind: int, depth: int, narrow: VectorFilter, revisions: Sequence[int]
    ) -> list[VectorHit]:
        """The same among a few revisions alone."""
        self.catch_up(tx)
        if len(query) != self._dimension:
            return []
        rows: Any = tx.execute(
            "SELECT id FROM vector WHERE revision_id IN (SELECT value FROM json_each(?)) AND kind = ?",
            (json.dumps(list(revisions)), kind),
        )
        return self._scored(tx, query, np.array([row_id for (row_id,) in rows], dtype=np.int64), depth, narrow)

    def _among_passing(
        self, tx: Tx, query: Query, signs: SignBits, depth: int, narrow: VectorFilter
    ) -> list[VectorHit]:
        """The same among what passes alone, and more each time: parts of one long text may be all that is near."""
        revisions = _passing(tx, narrow)
        passing = signs.of_revisions(revisions)
        most = max(EXACT_MAX, 4 * depth)
        while True:
            candidates = signs.closest(_bits(query), most, passing)
            found = self._scored(tx, query, signs.ids(candidates), depth, narrow)
            if len(found) >= min(depth, len(revisions)) or len(candidates) == len(passing):
                return found
            most *= 4

    def _from_sidecar(
        self, kind: int, signs: SignBits, bits: NDArray[np.uint64], depth: int, passes: NDArray[np.bool_], count: int
    ) -> NDArray[np.int64] | None:
        """What the graph beside the file proposes, and the closest of what is newer than it.

        None where there is no graph, and where counting over what passes is cheaper or finds more.
        """
        sidecar = self._sidecars.get(kind) if self._sidecars is not None else None
        if sidecar is None or count * SIDECAR_SHARE_ONE_IN < len(passes):
            return None
        most = max(SIDECAR_CANDIDATES_MIN, len(passes) // SIDECAR_CANDIDATES_ONE_IN, 4 * depth)
        # As many more as the filter takes away, where it takes evenly.
        ids = sidecar.closest(bits, most * len(passes) // max(count, 1))
        named = None if ids is None else signs.positions_of(ids, passes)
        if named is None or (count < len(passes) and 2 * len(named) < min(most, sidecar.entry.vectors)):
            return None
        return signs.closest(bits, most, np.concatenate([named, signs.newer(sidecar.entry.last_id, passes)]))

    def sidecar_source(self, tx: Tx, kind: int) -> GraphInput | None:
        """What a graph of this kind is to be made from; None where none is due."""
        self.catch_up(tx)
        with self._lock:
            signs = self._signs.get(kind)
            if self._sidecars is None or signs is None or self._number is None:
                return None
            open_one = self._sidecars.get(kind)
            newer = signs.count_newer(open_one.entry.last_id) if open_one is not None else 0
            if not self._sidecars.due(kind, len(signs), newer):
                return None
            ids, held = signs.live_signs()
            state: Any = tx.execute("SELECT epoch, forgotten FROM vector_epoch").fetchone()
            epoch, forgotten = state
            return GraphInput(kind, self._number, epoch, forgotten, ids, held) if len(ids) else None

    def close(self) -> None:
        """Let go of the files beside the database."""
        with self._lock:
            if self._sidecars is not None:
                self._sidecars.close()

    def catch_up(self, tx: Tx) -> bool:
        """Bring the memory to the snapshot of `tx`. False where it is ahead of that: somebody committed meanwhile."""
        seq = integer(tx, "SELECT change_seq FROM file_state")
        if seq == self._seen:
            return True
        with self._lock:
            if seq > self._seen:
                try:
                    self._load(tx)
                    self._follow_sidecars(tx)
                except BaseException:
                    self._reset()  # half of it would be taken for all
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
        if self._last_id >= 0 and self._missed(tx):
            self._reset()
            self._epoch = state[2]
        if self._last_id < 0:
            self._last_change = integer(tx, "SELECT coalesce(max(seq), 0) FROM vector_change")
            self._load_segments(tx)
        self._load_rows(tx)
        self._load_changes(tx)

    def _follow_sidecars(self, tx: Tx) -> None:
        if self._sidecars is not None:
            counts = {kind: len(signs) for kind, signs in self._signs.items()}
            self._sidecars.follow(tx, self._number, self._dimension, counts)

    def _missed(self, tx: Tx) -> bool:
        """Whether changes were cleared away before they were seen."""
        oldest: Any = tx.execute("SELECT min(seq) FROM vector_change").fetchone()
        return oldest is not None and oldest[0] is not None and oldest[0] > self._last_change + 1

    def _load_segments(self, tx: Tx) -> None:
        shape = vector_segments.record_type(self._dimension)
        rows: Any = tx.execute(
            "SELECT first_id, last_id, packed, digest FROM vector_segment WHERE embedder_id = ? ORDER BY first_id",
            (self._number,),
        )
        reached = 0
        for first, last, packed, known in rows:
            if len(packed) % shape.itemsize or vector_store.digest(packed) != known:
                self.damaged.append(first)  # not what was written: its vectors are read from their rows
                continue
            if first > reached + 1:
                self._load_between(tx, reached + 1, first - 1)
            self._take(np.frombuffer(packed, dtype=shape))
            reached = last
        self._last_id = reached
        marked: Any = tx.execute("SELECT id FROM vector WHERE retired = 1")
        retired = np.array([i for (i,) in marked], dtype=np.int64)
        for signs in self._signs.values():
            signs.retire(retired)

    def _load_rows(self, tx: Tx) -> None:
        newest = integer(tx, "SELECT coalesce(max(id), 0) FROM vector")
        if newest > self._last_id:
            self._load_between(tx, self._last_id + 1, newest)
            self._last_id = newest

    def _load_between(self, tx: Tx, first: int, last: int) -> None:
        records, retired = vector_segments.records_between(tx, self._number, self._dimension, first, last)
        self._take(records)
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
            self._signs[kind] = signs.compacted()

    def _take(self, records: NDArray[Any]) -> None:
        for kind in (PASSAGE, WINDOW):
            these = records[records["kind"] == kind]
            if len(these):
                signs = self._signs.setdefault(kind, SignBits(vector_store.sign_words(self._dimension)))
                signs.add(these["id"], these["revision"], these["project"], these["signs"])

    def _scored(
        self, tx: Tx, query: Query, ids: NDArray[np.int64], depth: int, narrow: VectorFilter
    ) -> list[VectorHit]:
        """The best `depth` revisions among these vectors that pass `narrow`, by what their rows in the snapshot say."""
        rows = self._read(tx, ids.tolist())
        if not rows:
            return []
        codes = np.frombuffer(b"".join([row[4] for row in rows]), dtype=np.int8).reshape(len(rows), -1)
        # In float32 the same codes in two rows give two sums that differ in what is left after rounding: no tie.
        cosines = (codes.astype(np.float64) @ query.astype(np.float64)) * np.array([row[3] for row in rows])
        return _passing_best(tx, _best(rows, cosines.round(6)), depth, narrow)

    def _read(self, tx: Tx, ids: list[int]) -> list["_Row"]:
        """The rows of these vectors in the order of their ids: those that are remembered, others from the snapshot."""
        # What is remembered may be newer than the snapshot.
        held = self._rows if integer(tx, "SELECT change_seq FROM file_state") == self._seen else {}
        known = {row_id: row for row_id in sorted(ids) if (row := held.get(row_id)) is not None}
        if len(known) < len(ids):
            rows: list[Any] = tx.execute(
                "SELECT id, revision_id, part_start, part_end, scale, codes FROM vector"
                f" WHERE id IN (SELECT value FROM json_each(?)) AND embedder_id = ? AND {vector_store.SOUND}",
                (json.dumps([row_id for row_id in ids if row_id not in known]), self._number, self._dimension),
            ).fetchall()
            found = {row_id: row for row_id, *row in rows}
            self._remember(tx, found)
            known = dict(sorted((known | found).items()))
        return list(known.values())

    def _remember(self, tx: Tx, found: dict[int, "_Row"]) -> None:
        """Keep rows for the next search; not from a snapshot in which something may still be that was forgotten."""
        with self._lock:
            most = VECTOR_ROWS_KEPT_BYTES // (_ROW_BYTES + self._dimension)
            if len(found) > most or integer(tx, "SELECT change_seq FROM file_state") != self._seen:
                return
            if len(self._rows) + len(found) > most:
                self._rows.clear()
            self._rows.update(found)


def _bits(query: Query) -> NDArray[np.uint64]:
    bits: NDArray[np.uint64] = vector_segments.pack_signs((query > 0)[None, :])[0]
    return bits


def _passing(tx: Tx, narrow: VectorFilter) -> NDArray[np.int64]:
    rows: Any = tx.execute(
        "SELECT r.id FROM revision AS r JOIN project AS p ON p.id = r.project_id"
        f" WHERE {narrow.sql} AND r.id IN (SELECT revision_id FROM vector)",
        narrow.bindings,
    )
    return np.array([row_id for (row_id,) in rows], dtype=np.int64)


def _passing_best(tx: Tx, ranked: Iterator[VectorHit], depth: int, narrow: VectorFilter) -> list[VectorHit]:
    """The first `depth` of `ranked` that pass: looked up a few at a time, since most pass as a rule."""
    kept: list[VectorHit] = []
    while len(kept) < depth and (some := list(islice(ranked, depth - len(kept) + _SPARE))):
        # CROSS JOIN: the few rows first, then what is asked of them.
        rows = tx.execute(
            "SELECT r.id FROM json_each(:near) AS j CROSS JOIN revision AS r ON r.id = j.value"
            f" CROSS JOIN project AS p ON p.id = r.project_id WHERE {narrow.sql}",
            {**narrow.bindings, "near": json.dumps([near.revision_id for near in some])},
        )
        passed = {row_id for (row_id,) in rows}
        kept += [near for near in some if near.revision_id in passed]
    return kept[:depth]


# How many more than needed are looked up at a time.
_SPARE = 6


def _best(rows: Sequence[_Row], cosines: NDArray[np.float64]) -> Iterator[VectorHit]:
    """Each revision once, by its nearest part, the nearest first."""
    revisions = np.array([row[0] for row in rows], dtype=np.int64)
    order = np.lexsort((revisions, -cosines))
    seen: set[int] = set()
    for place, cosine in zip(order.tolist(), cosines[order].tolist(), strict=True):
        revision_id, start, end, *_ = rows[place]
        if revision_id not in seen:
            seen.add(revision_id)
            yield VectorHit(revision_id, cosine, start, end)
