"""The searched files of a tree, as columns. An object for each file would take ten times the memory."""

import re
from array import array
from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from cortex.code.answers.testing import is_test_code
from cortex.code.index import terms as term_splitting
from cortex.code.index.view import IndexedTree

_FILES_PER_TERM_CACHE = 1_000


class FileTable:
    """One row for each blob, in path order. Identical files share a row. Unchanged rows are copied from `previous`."""

    def __init__(self, view: IndexedTree, previous: "FileTable | None") -> None:
        groups = (sorted(view.paths_by_blob.list_paths([blob])) for blob in view.paths_by_blob.list_duplicated())
        self._identical = {paths[0]: paths for paths in groups}
        copies = {path for paths in self._identical.values() for path in paths[1:]}
        self._paths = sorted(path for path in view.sources if path not in copies)
        self.blobs = np.fromiter(map(view.sources.get, self._paths), np.int32)
        # Blobs of other trees map to -1. The last element covers all higher ids.
        self._row_by_blob = np.full(self.blobs.max(initial=0) + 2, -1, np.int32)
        self._row_by_blob[self.blobs] = np.arange(len(self.blobs))
        self.languages: list[str] = []
        self.is_test = np.zeros(len(self.blobs), np.bool_)
        # The terms of all paths, with a space around each term.
        self._terms = bytearray()
        self._term_starts = array("I", [0])
        former_rows = previous.find_rows(self.blobs) if previous else np.full(len(self.blobs), -1)
        for row, former in enumerate(map(int, former_rows)):
            paths = self.list_paths(row)
            if previous and former >= 0 and previous.list_paths(former) == paths:
                language, self.is_test[row], terms = previous.read_row(former)
            else:
                language, self.is_test[row], terms = _describe_file(view, paths)
            if (row + 1) % _FILES_PER_TERM_CACHE == 0:
                _clear_term_caches()
            self.languages.append(language)
            self._terms += terms
            self._term_starts.append(len(self._terms))

    def list_paths(self, row: int) -> list[str]:
        path = self._paths[row]
        return self._identical.get(path) or [path]

    def find_rows(self, blobs: NDArray[np.integer]) -> NDArray[np.int32]:
        """Return the row of each blob, or -1 if it is not in the tree."""
        return self._row_by_blob.take(blobs, mode="clip")

    def mark_paths(self, condition: Callable[[str], bool]) -> NDArray[np.bool_]:
        """Mark the rows in which any path meets the condition."""
        identical = self._identical
        marks = (any(map(condition, identical[path])) if path in identical else condition(path) for path in self._paths)
        return np.fromiter(marks, np.bool_)

    def mark_term(self, term: str) -> NDArray[np.bool_]:
        """Mark the rows that have a term in their paths."""
        matches = re.finditer(re.escape(f" {term} ".encode()), self._terms)
        offsets = np.fromiter((match.start() for match in matches), np.uint32)
        marks = np.zeros(len(self.blobs), np.bool_)
        marks[np.asarray(self._term_starts).searchsorted(offsets, "right") - 1] = True
        return marks

    def read_row(self, row: int) -> tuple[str, bool, bytes]:
        terms = self._terms[self._term_starts[row] : self._term_starts[row + 1]]
        return self.languages[row], self.is_test[row], bytes(terms)


def _clear_term_caches() -> None:
    """Keep the paths of a large tree from filling caches that are sized for a parser process.

    This is not in `terms.py`, because any change to that file discards all stored vectors.
    """
    term_splitting._terms_by_identifier.clear()  # noqa: SLF001
    term_splitting._stem_word.cache_clear()  # noqa: SLF001


def _describe_file(view: IndexedTree, paths: list[str]) -> tuple[str, bool, bytes]:
    terms = set(term_splitting.list_terms(" ".join(path.rpartition(".")[0] or path for path in paths).encode()))
    return view.language(paths[0]) or "", all(map(is_test_code, paths)), f" {' '.join(terms)} ".encode()
