"""The vectors of one tree. Sign bits in memory select candidates, and exact cosines are computed from the database."""

from collections.abc import Iterator
from itertools import islice

import numpy as np
from numpy.typing import NDArray

from cortex.code.index import search_rows
from cortex.code.index.index_file import IndexDamaged
from cortex.code.search.jobs import VectorCoverage, VectorSpace
from cortex.code.search.unit_table import Mask, Positions, Scores, UnitTable, pick_best
from cortex.db.connect import Tx

_ROWS_AT_ONCE = 1_024
_BIT_ROWS_AT_ONCE = 16_384


class TreeVectors:
    """A tree's vectors, with one slot per distinct text. Vectors that `previous` has loaded are reused."""

    def __init__(self, db: Tx, table: UnitTable, space: VectorSpace, previous: "TreeVectors | None" = None) -> None:
        self.table = table
        self.space = space
        self._db = db
        keys, slots = np.unique(table.keys, return_inverse=True)
        self.keys: NDArray[np.int64] = keys
        self._slots = slots.astype(np.int32)
        self.bits: NDArray[np.uint8] = np.zeros((len(keys), (space.dimension + 7) // 8), np.uint8)
        self.is_embedded: Mask = np.zeros(len(keys), np.bool_)
        self._is_offered: Mask = np.zeros(len(keys), np.bool_)
        self.last_id: int = 0
        if previous is not None and previous.space == space:
            self._reuse_vectors(previous)

    @property
    def coverage(self) -> VectorCoverage:
        return VectorCoverage(self.space.model, int(self.is_embedded.sum()), int(np.count_nonzero(self.keys)))

    def catch_up(self) -> None:
        newest = search_rows.find_last_vector_id(self._db)
        self._load(search_rows.read_vectors_after(self._db, self.space.id, self.last_id))
        self.last_id = newest

    def mark_pending(self) -> Mask:
        pending: Mask = ~self.is_embedded & (self.keys != 0)
        return pending[self._slots]

    def offer_pending(self, count: int) -> Positions:
        """Pick the symbols to embed next, tests last. Calls rotate, so that two embedders can share the work."""
        pending = self.mark_pending()
        if self._is_offered[self._slots[pending]].all():
            self._is_offered[:] = False
        pending &= ~self._is_offered[self._slots]
        outside_tests = pending & self.table.mark_files(lambda file: not file.is_test)
        offered = np.flatnonzero(outside_tests if outside_tests.any() else pending)[:count]
        self._is_offered[self._slots[offered]] = True
        return offered

    def read_vector(self, position: int) -> bytes | None:
        key = int(self.table.keys[position])
        return dict(search_rows.read_vectors(self._db, self.space.id, [key])).get(key)

    def find_nearest(self, vector: bytes, allowed: Mask, count: int) -> Positions:
        """Find the allowed symbols whose vectors share the most sign bits with `vector`."""
        opposite = ~np.packbits(np.frombuffer(vector, np.int8) > 0)
        agreement = np.zeros(len(self.keys), np.float32)
        for start in range(0, len(self.keys), _BIT_ROWS_AT_ONCE):
            part = slice(start, start + _BIT_ROWS_AT_ONCE)
            agreement[part] = np.bitwise_count(self.bits[part] ^ opposite).sum(axis=1, dtype=np.uint16)
        return pick_best((agreement * self.is_embedded)[self._slots] * allowed, count)

    def measure_cosines(self, vector: bytes, positions: Positions) -> Scores:
        query = np.frombuffer(vector, np.int8).astype(np.int32)
        cosines = np.full(len(self.keys), np.nan, np.float32)
        stored = search_rows.read_vectors(self._db, self.space.id, self.table.keys[positions].tolist())
        for slots, vectors in self._decode(stored):
            wide = vectors.astype(np.int32)  # integer sums are exact, whichever rows are read together
            cosines[slots] = wide @ query / np.sqrt(np.square(wide).sum(axis=1) * float(query @ query))
        return cosines[self._slots[positions]]

    def _reuse_vectors(self, previous: "TreeVectors") -> None:
        slots, is_shared = self._find_slots(previous.keys)
        self.bits[slots] = previous.bits[is_shared]
        self.is_embedded[slots] = previous.is_embedded[is_shared]
        self.last_id = previous.last_id
        self._load(search_rows.read_vectors(self._db, self.space.id, np.delete(self.keys, slots).tolist()))

    def _load(self, stored: Iterator[tuple[int, bytes]]) -> None:
        for slots, vectors in self._decode(stored):
            self.bits[slots] = np.packbits(vectors > 0, axis=1)
            self.is_embedded[slots] = True

    def _decode(self, stored: Iterator[tuple[int, bytes]]) -> Iterator[tuple[Positions, NDArray[np.int8]]]:
        """Yield the slots and vectors of the rows that belong to this tree, in batches."""
        while part := dict(islice(stored, _ROWS_AT_ONCE)):
            numbers = np.frombuffer(b"".join(part.values()), np.int8)
            if len(numbers) != len(part) * self.space.dimension:
                raise IndexDamaged(f"{self._db.filename} has a damaged vector", "run `cortex code index --rebuild`")
            slots, is_known = self._find_slots(np.array(list(part), np.int64))
            yield slots, numbers.reshape(len(part), -1)[is_known]

    def _find_slots(self, keys: NDArray[np.int64]) -> tuple[Positions, Mask]:
        """Return the slots of the known keys, and a mask of which keys are known."""
        slots = self.keys.searchsorted(keys)
        is_known = slots < len(self.keys)
        is_known[is_known] = self.keys[slots[is_known]] == keys[is_known]
        return slots[is_known], is_known
