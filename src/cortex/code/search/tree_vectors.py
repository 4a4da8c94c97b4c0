"""The vectors of one tree. Their sign bits select candidates, and exact cosines are computed from the database."""

from collections.abc import Iterator
from itertools import islice

import numpy as np
from numpy.typing import NDArray

from cortex.code.index import search_rows
from cortex.code.index.index_file import IndexDamaged
from cortex.code.search.jobs import VectorCoverage, VectorSpace
from cortex.code.search.spooled_array import SpooledArray, list_blocks
from cortex.code.search.unit_table import Mask, Positions, Scores, UnitTable, pick_best
from cortex.db.connect import Tx

type _Keys = NDArray[np.int64]

KEYS_AT_ONCE = 131_072

_VECTORS_AT_ONCE = 256
_FILTER_SLOTS = 1 << 20
# Instead of its row in the sign table, a symbol can have one of these states.
_NO_TEXT = -1
_PENDING = -2
_OFFERED = -3


class _SignTable:
    """The keys and sign bits of all stored vectors of one model. It only grows, so every tree can use it."""

    def __init__(self, db: Tx, space: VectorSpace) -> None:
        self.keys = SpooledArray(db, np.int64)
        self.bits = SpooledArray(db, (np.uint8, ((space.dimension + 7) // 8,)))
        self.size = 0
        self._last_id = 0

    def catch_up(self, db: Tx, space: VectorSpace) -> None:
        newest = search_rows.find_last_vector_id(db)
        # Write by position, so that a call after a failed one adds no row twice.
        row = self.size
        for keys, vectors in _decode(db, space, search_rows.read_vectors_between(db, space.id, self._last_id, newest)):
            self.keys.write(row, keys)
            self.bits.write(row, np.packbits(vectors > 0, axis=1))
            row += len(keys)
        self.size = row
        self._last_id = newest


class TreeVectors:
    """A tree's symbols, each linked to the vector of its text. Vectors that `previous` has loaded are reused."""

    def __init__(self, db: Tx, table: UnitTable, space: VectorSpace, previous: TreeVectors | None = None) -> None:
        self.table = table
        self.space = space
        self._db = db
        self.signs: _SignTable = previous.signs if previous and previous.space == space else _SignTable(db, space)
        self._rows = SpooledArray(db, np.int32)
        for _, keys in table.keys.read_blocks():
            self._rows.append(np.where(keys, _PENDING, _NO_TEXT))
        self._linked_rows = 0
        self._embedded_texts = 0
        self._texts = _count_texts(table.keys)

    @property
    def coverage(self) -> VectorCoverage:
        return VectorCoverage(self.space.model, self._embedded_texts, self._texts)

    def catch_up(self) -> None:
        self.signs.catch_up(self._db, self.space)
        for start in range(self._linked_rows, self.signs.size, KEYS_AT_ONCE):
            stop = min(start + KEYS_AT_ONCE, self.signs.size)
            keys = self.signs.keys.read(slice(start, stop))
            self._embedded_texts += self._assign_rows(keys, np.arange(start, stop, dtype=np.int32))
            self._linked_rows = stop

    def mark_pending(self) -> Mask:
        return self._mark_state(_PENDING) | self._mark_state(_OFFERED)

    def offer_pending(self, count: int) -> Positions:
        """Pick the symbols to embed next, tests last. Calls rotate, so that two embedders can share the work."""
        pending = self._mark_state(_PENDING)
        if not pending.any():
            for part, rows in self._rows.read_blocks():
                self._rows.write(part.start, np.where(rows == _OFFERED, _PENDING, rows))
            pending = self._mark_state(_PENDING)
        outside_tests = pending & self.table.spread(~self.table.files.is_test)
        offered = pick_best(outside_tests if outside_tests.any() else pending, count)
        self._assign_rows(self.table.keys.take(offered), np.full(len(offered), _OFFERED, np.int32))
        return offered

    def read_vector(self, position: int) -> bytes | None:
        key = int(self.table.keys.read(slice(position, position + 1))[0])
        return dict(search_rows.read_vectors(self._db, self.space.id, [key])).get(key)

    def find_nearest(self, vector: bytes, allowed: Mask, count: int) -> Positions:
        """Find the allowed symbols whose vectors share the most sign bits with `vector`."""
        opposite = ~np.packbits(np.frombuffer(vector, np.int8) > 0)
        # The states are negative, so they select the zeros at the end.
        by_row = np.zeros(self.signs.size - _OFFERED, np.uint16)
        for part in list_blocks(self.signs.size):
            by_row[part] = np.bitwise_count(self.signs.bits.read(part) ^ opposite).sum(axis=1, dtype=np.uint16)
        agreement = np.zeros(self.table.size, np.uint16)
        for part, rows in self._rows.read_blocks():
            agreement[part] = by_row[rows] * allowed[part]
        return pick_best(agreement, count)

    def measure_cosines(self, vector: bytes, positions: Positions) -> Scores:
        """Return each symbol's cosine similarity to `vector`, or NaN if it has no vector."""
        query = np.frombuffer(vector, np.int8).astype(np.int32)
        wanted = self.table.keys.take(positions).tolist()
        by_key: dict[int, float] = {}
        for keys, vectors in _decode(self._db, self.space, search_rows.read_vectors(self._db, self.space.id, wanted)):
            wide = vectors.astype(np.int32)  # integer sums are exact, whichever rows are read together
            cosines = wide @ query / np.sqrt(np.square(wide).sum(axis=1) * float(query @ query))
            by_key.update(zip(keys.tolist(), cosines.tolist(), strict=True))
        return np.array([by_key.get(key, np.nan) for key in wanted], np.float32)

    def _mark_state(self, state: int) -> Mask:
        marks = np.empty(self.table.size, np.bool_)
        for part, rows in self._rows.read_blocks():
            marks[part] = rows == state
        return marks

    def _assign_rows(self, keys: _Keys, rows: NDArray[np.int32]) -> int:
        """Give each key's row or state to the symbols that have that key. Return how many keys the tree uses."""
        order = keys.argsort()
        keys = keys[order]
        is_used = np.zeros(len(keys), np.bool_)
        # Keys are hashes, so their low bits rule out most symbols without a binary search.
        may_match = np.zeros(_FILTER_SLOTS, np.bool_)
        may_match[keys & (_FILTER_SLOTS - 1)] = True
        for part, own_keys in self.table.keys.read_blocks():
            candidates = np.flatnonzero(may_match[own_keys & (_FILTER_SLOTS - 1)])
            slots = keys.searchsorted(own_keys[candidates]).clip(max=len(keys) - 1)
            is_match = keys[slots] == own_keys[candidates]
            if is_match.any():
                own_rows = self._rows.read(part).copy()
                own_rows[candidates[is_match]] = rows[order[slots[is_match]]]
                self._rows.write(part.start, own_rows)
                is_used[slots[is_match]] = True
        return int(is_used.sum())


def _count_texts(keys: SpooledArray) -> int:
    """Count the distinct keys other than 0. Each pass sorts only the keys that end in the same bits."""
    passes = 1 << (keys.size // KEYS_AT_ONCE).bit_length()
    count = 0
    for ending in range(passes):
        chosen = [block[(block & (passes - 1) == ending) & (block != 0)] for _, block in keys.read_blocks()]
        ordered = np.sort(np.concatenate([np.zeros(1, np.int64), *chosen]))
        count += int(np.count_nonzero(ordered[1:] != ordered[:-1]))
    return count


def _decode(
    db: Tx, space: VectorSpace, stored: Iterator[tuple[int, bytes]]
) -> Iterator[tuple[_Keys, NDArray[np.int8]]]:
    """Yield the keys and vectors of database rows, in batches."""
    while part := dict(islice(stored, _VECTORS_AT_ONCE)):
        numbers = np.frombuffer(b"".join(part.values()), np.int8)
        if len(numbers) != len(part) * space.dimension:
            raise IndexDamaged(f"{db.filename} has a damaged vector", "run `cortex code index --rebuild`")
        yield np.array(list(part), np.int64), numbers.reshape(len(part), -1)
