"""An in-memory index of vector sign bits, which finds candidates by Hamming distance.

The bits are stored in 64-bit columns, so one operation compares all vectors. A 384-dimensional vector takes 70 bytes.
"""

import numpy as np
from numpy.typing import NDArray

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
