"""A tree's symbols as arrays. All statistics come from these arrays, so other trees do not affect scores."""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from cortex.code.index import search_rows
from cortex.code.index.documents import ORDINAL_BITS, encode_kind
from cortex.code.index.index_file import IndexDamaged
from cortex.code.index.view import IndexedTree
from cortex.code.search.file_table import FileTable
from cortex.code.search.spooled_array import SpooledArray, list_blocks
from cortex.code.units import UnitId

type Positions = NDArray[np.int64]
type Scores = NDArray[np.float32]
type Mask = NDArray[np.bool_]

BM25_K1 = 1.5
BM25_B = 0.75

_RECORD = np.dtype([("key", "<i8"), ("length", "<u4"), ("kind", "<u4"), ("is_local", "?")])
_FILES_AT_ONCE = 500
# BM25 gives almost the same score to all counts near this one. One more still fits in 16 bits.
_TERM_COUNT_MAX = 65_534


@dataclass
class WordScores:
    """The BM25 scores of a query. Those of symbols are fractions of the maximum that its terms allow."""

    units: Scores
    files: Scores
    # For each term, a bit for every file that has it.
    files_by_term: dict[str, NDArray[np.uint8]] = field(default_factory=dict)
    # The weight of each term, times its rarity.
    values: dict[str, float] = field(default_factory=dict)

    def mark_files(self, terms: Iterable[str]) -> Mask:
        """Mark the files that have all of these terms. Terms that were not searched are ignored."""
        marks = np.ones(len(self.files), np.bool_)
        for term in self.files_by_term.keys() & set(terms):
            marks &= np.unpackbits(self.files_by_term[term], count=len(marks)).view(np.bool_)
        return marks


class UnitTable:
    """Arrays with one position per symbol. Positions are in path order, which breaks ties between equal scores."""

    def __init__(self, view: IndexedTree, texts: dict[str, int], previous: UnitTable | None = None) -> None:
        self.files: FileTable = FileTable(view, texts, previous.files if previous else None)
        self.languages = Counter(filter(None, self.files.languages))
        self.keys = SpooledArray(view.db, np.int64)
        self.is_local = SpooledArray(view.db, np.bool_)
        self._lengths = SpooledArray(view.db, np.uint32)
        self._kinds = SpooledArray(view.db, np.uint32)
        self._db = view.db
        self._counts = np.zeros(len(self.files.blobs), np.int32)
        self._file_lengths = np.zeros(len(self.files.blobs), np.float32)
        for start in range(0, len(self._counts), _FILES_AT_ONCE):
            self._load_records(slice(start, start + _FILES_AT_ONCE))
        self.size = self.keys.size
        self._starts = self._counts.cumsum(dtype=np.int32) - self._counts
        self._documents = sum(int(np.count_nonzero(lengths)) for _, lengths in self._lengths.read_blocks())
        total_length = sum(int(lengths.sum()) for _, lengths in self._lengths.read_blocks())
        self._mean_length = total_length / max(self._documents, 1)
        self._file_lengths *= len(self._counts) / max(total_length, 1)

    def list_units(self, position: int) -> list[UnitId]:
        file = int(self._starts.searchsorted(np.int32(position), "right")) - 1
        return [UnitId(path, int(position - self._starts[file])) for path in self.files.list_paths(file)]

    def find_position(self, view: IndexedTree, unit: UnitId) -> int:
        (file,) = self.files.find_rows(np.array([view.sources[unit.path]]))
        return int(self._starts[file]) + unit.ordinal

    def find_files(self, positions: Positions) -> Positions:
        files: Positions = self._starts.searchsorted(positions.astype(np.int32), "right") - 1
        return files

    def get_span(self, file: int) -> slice:
        """Return the positions of a file's symbols."""
        start = int(self._starts[file])
        return slice(start, start + int(self._counts[file]))

    def take_file_maxima(self, scores: NDArray[Any]) -> NDArray[Any]:
        """Return the score of each file's best symbol."""
        return np.maximum.reduceat(scores, self._starts)

    def list_newest(self, count: int) -> list[Positions]:
        """List the symbol positions of the most recently indexed files, grouped by file, newest first."""
        newest = pick_best(self.files.blobs, count)
        return [self._starts[file] + np.arange(self._counts[file]) for file in newest]

    def spread(self, file_marks: Mask) -> Mask:
        """Mark the symbols of the marked files."""
        return file_marks.repeat(self._counts)

    def mark_kinds(self, kinds: Iterable[str]) -> Mask:
        codes = list(map(encode_kind, kinds))
        marks = np.zeros(self.size, np.bool_)
        for part, stored in self._kinds.read_blocks():
            for code in codes:
                marks[part] |= stored == code
        return marks

    def score_words(self, weights: Mapping[str, float], *, with_paths: bool) -> WordScores:
        """Score symbols and files by BM25. With `with_paths`, the words of a path count once in each symbol."""
        file_count = len(self._counts)
        scores = WordScores(np.zeros(self.size, np.float32), np.zeros(file_count, np.float32))
        for term, weight in weights.items():
            counts = self._count_term(term, with_paths=with_paths)
            matches = int(np.count_nonzero(counts))
            if not matches and weight < 1:  # terms with a lower weight are guesses, such as two joined words
                continue
            value = weight * measure_rarity(matches, self._documents)
            scores.values[term] = value
            file_counts = self._add_term(scores.units, value, counts)
            file_value = weight * measure_rarity(int(np.count_nonzero(file_counts)), file_count)
            scores.files += file_value * saturate_counts(file_counts, self._file_lengths)
            scores.files_by_term[term] = np.packbits(file_counts > 0)
        scores.units /= sum(scores.values.values()) or 1
        return scores

    def _add_term(self, scores: Scores, value: float, counts: NDArray[np.uint16]) -> Scores:
        """Add one term to the symbols' scores. Return how often each file has it."""
        file_counts = np.zeros(len(self._counts), np.float32)
        for part, lengths in self._lengths.read_blocks():
            matching = np.flatnonzero(counts[part] > 0)
            frequencies = counts[part][matching].astype(np.float32)
            scores[part][matching] += value * saturate_counts(frequencies, lengths[matching] / self._mean_length)
            np.add.at(file_counts, self.find_files(matching + part.start), frequencies)
        return file_counts

    def _count_term(self, term: str, *, with_paths: bool) -> NDArray[np.uint16]:
        if with_paths:
            counts = self.files.mark_term(term).astype(np.uint16).repeat(self._counts)
            for part, lengths in self._lengths.read_blocks():
                counts[part] *= lengths > 0
        else:
            counts = np.zeros(self.size, np.uint16)
        for counted, listed in search_rows.read_postings(self._db, term):
            blobs, ordinals = np.divmod(np.fromstring(listed, np.int64, sep=","), 1 << ORDINAL_BITS)
            frequencies = np.full(len(blobs), np.minimum(np.fromstring(counted, np.int64, sep=","), _TERM_COUNT_MAX))
            files = self.files.find_rows(blobs)
            is_ours = files >= 0
            counts[self._starts[files[is_ours]] + ordinals[is_ours]] += frequencies[is_ours].astype(np.uint16)
        return counts

    def _load_records(self, files: slice) -> None:
        blobs = self.files.blobs[files].tolist()
        stored = search_rows.read_records(self._db, blobs)
        if len(stored) < len(blobs) or any(len(records) % _RECORD.itemsize for records in stored.values()):
            raise IndexDamaged(
                f"{self._db.filename} is damaged: a file's search data is missing", "run `cortex code index --rebuild`"
            )
        self._counts[files] = [len(stored[blob]) // _RECORD.itemsize for blob in blobs]
        records = np.frombuffer(b"".join(stored[blob] for blob in blobs), _RECORD)
        self.keys.append(records["key"])
        self.is_local.append(records["is_local"])
        self._lengths.append(records["length"])
        self._kinds.append(records["kind"])
        counts = self._counts[files]
        self._file_lengths[files] = np.add.reduceat(records["length"], counts.cumsum() - counts)


def measure_rarity(matches: int, documents: int) -> float:
    """Return BM25's inverse document frequency."""
    return math.log(1 + (documents - matches + 0.5) / (matches + 0.5))


def saturate_counts(counts: Scores | float, lengths: NDArray[Any] | float) -> Scores:
    """Return BM25's term frequency, from 0 to 1. `lengths` are relative to the mean length."""
    return np.asarray(counts / (counts + BM25_K1 * (1 - BM25_B + BM25_B * lengths)), np.float32)


def pick_best(scores: NDArray[Any], count: int) -> Positions:
    """Return the positions of the highest positive scores, best first. Ties are ordered by position."""
    best = np.zeros(0, np.int64)
    for part in list_blocks(len(scores)):
        score_to_beat = scores[best[-1]] if len(best) == count > 0 else 0
        positions = np.concatenate([best, np.flatnonzero(scores[part] > score_to_beat) + part.start])
        best = positions[np.argsort(-scores[positions].astype(np.float64), kind="stable")[:count]]
    return best


def unite_positions(first: Positions, second: Positions) -> Positions:
    """Return the sorted union. `np.union1d` would import `numpy.ma`, which takes over 1 MB."""
    return np.array(sorted({*first.tolist(), *second.tolist()}), np.int64)
