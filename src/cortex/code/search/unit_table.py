"""A tree's symbols as arrays. All statistics come from these arrays, so other trees do not affect scores."""

import math
from collections import Counter
from collections.abc import Callable, Mapping
from typing import NamedTuple, TypeAlias

import numpy as np
from numpy.typing import NDArray

from cortex.code.answers.testing import is_test_code
from cortex.code.index import search_rows
from cortex.code.index.documents import ORDINAL_BITS
from cortex.code.index.index_file import IndexDamaged
from cortex.code.index.terms import list_terms
from cortex.code.index.view import IndexedTree
from cortex.code.units import UnitId

Positions: TypeAlias = NDArray[np.int64]
Scores: TypeAlias = NDArray[np.float32]
Mask: TypeAlias = NDArray[np.bool_]

BM25_K1 = 1.5
BM25_B = 0.75

_RECORD = np.dtype([("key", "<i8"), ("length", "<u4"), ("kind", "<u4"), ("is_local", "?")])


class SearchedFile(NamedTuple):
    """A blob in the tree, with the paths of all identical files. `path_terms` has a space around each term."""

    blob: int
    paths: tuple[str, ...]
    language: str
    is_test: bool
    path_terms: str


class UnitTable:
    """Arrays with one position per symbol. Positions are in path order, which breaks ties between equal scores."""

    def __init__(self, view: IndexedTree, previous: "UnitTable | None" = None) -> None:
        known = {(file.blob, file.paths): file for file in previous.files} if previous else {}
        listing = sorted((tuple(sorted(paths)), blob) for blob, paths in view.paths_by_blob.items())
        self.files: list[SearchedFile] = [
            known.get((blob, paths)) or _describe_file(view, blob, paths) for paths, blob in listing
        ]
        self.languages = Counter(file.language for file in self.files)
        self._db = view.db
        blobs = [file.blob for file in self.files]
        stored = search_rows.read_records(view.db, blobs)
        if len(stored) < len(blobs) or any(len(records) % _RECORD.itemsize for records in stored.values()):
            raise IndexDamaged(
                f"{view.db.filename} is damaged: a file's search data is missing", "run `cortex code index --rebuild`"
            )
        records = np.frombuffer(b"".join(stored[blob] for blob in blobs), _RECORD)
        self.size = len(records)
        self.keys, self.lengths, self.kinds = records["key"], records["length"], records["kind"]
        self.is_local = records["is_local"]
        self._counts = np.array([len(stored[blob]) // _RECORD.itemsize for blob in blobs], np.int64)
        self._starts = self._counts.cumsum() - self._counts
        # Blobs of other trees map to -1. The last element covers all higher ids.
        self._start_by_blob = np.full(max(blobs, default=0) + 2, -1, np.int32)
        self._start_by_blob[blobs] = self._starts
        self._documents = int(np.count_nonzero(self.lengths))
        self._mean_length = int(self.lengths.sum()) / max(self._documents, 1)

    def list_units(self, position: int) -> list[UnitId]:
        file = int(self._starts.searchsorted(position, "right")) - 1
        return [UnitId(path, int(position - self._starts[file])) for path in self.files[file].paths]

    def find_position(self, view: IndexedTree, unit: UnitId) -> int:
        return int(self._start_by_blob[view.sources[unit.path]]) + unit.ordinal

    def list_newest(self, count: int) -> list[Positions]:
        """List the symbol positions of the most recently indexed files, grouped by file, newest first."""
        newest = np.argsort([-file.blob for file in self.files])[:count]
        return [self._starts[file] + np.arange(self._counts[file]) for file in newest]

    def mark_files(self, condition: Callable[[SearchedFile], bool]) -> Mask:
        return np.array([condition(file) for file in self.files], np.bool_).repeat(self._counts)

    def score_words(self, weights: Mapping[str, float], *, with_paths: bool) -> Scores:
        """Return each symbol's BM25 score, as a fraction of the maximum possible for these terms.

        If `with_paths` is set, each word in a file's path counts once in each of its symbols.
        """
        scores, score_max = np.zeros(self.size, np.float32), 0.0
        for term, weight in weights.items():
            counts = self._count_term(term)
            if with_paths:
                counts += self._mark_paths(term)
            matching = np.flatnonzero(counts > 0)
            rarity = math.log(1 + (self._documents - len(matching) + 0.5) / (len(matching) + 0.5))
            damping = BM25_K1 * (1 - BM25_B + BM25_B * self.lengths[matching] / self._mean_length)
            scores[matching] += weight * rarity * counts[matching] / (counts[matching] + damping)
            if len(matching) or weight >= 1:  # terms with a lower weight are guesses, such as two joined words
                score_max += weight * rarity
        scores /= score_max or 1
        return scores

    def _count_term(self, term: str) -> Scores:
        counts = np.zeros(self.size, np.float32)
        for count, listed in search_rows.read_postings(self._db, term):
            blobs, ordinals = np.divmod(np.fromstring(listed, np.int64, sep=","), 1 << ORDINAL_BITS)
            starts = self._start_by_blob.take(blobs, mode="clip")
            counts[(starts + ordinals)[starts >= 0]] = count
        return counts

    def _mark_paths(self, term: str) -> Mask:
        padded = f" {term} "
        return self.mark_files(lambda file: padded in file.path_terms) & (self.lengths > 0)


def pick_best(scores: Scores, count: int) -> Positions:
    """Return the positions of the highest positive scores, best first. Ties are ordered by position."""
    positions = np.flatnonzero(scores > 0)
    if len(positions) > count > 0:
        positions = positions[scores[positions] >= np.partition(scores[positions], -count)[-count]]
    return positions[np.argsort(-scores[positions], kind="stable")[:count]]


def _describe_file(view: IndexedTree, blob: int, paths: tuple[str, ...]) -> SearchedFile:
    terms = set(list_terms(" ".join(path.rpartition(".")[0] or path for path in paths).encode()))
    is_test = all(map(is_test_code, paths))
    return SearchedFile(blob, paths, view.language(paths[0]) or "", is_test, f" {' '.join(terms)} ")
