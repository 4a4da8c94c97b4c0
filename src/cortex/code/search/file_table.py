"""The searched files of a tree, as columns. An object for each file would take ten times the memory."""

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable
from itertools import chain

import numpy as np
from numpy.typing import NDArray

from cortex.code.answers.inquiry import classify_file
from cortex.code.answers.text_search import is_data_file, is_document
from cortex.code.index import terms as term_splitting
from cortex.code.index.view import IndexedTree

_FILES_PER_TERM_CACHE = 1_000
_DATA_LANGUAGES = ("json", "yaml", "toml")


class FileTable:
    """One row for each blob, in path order. Identical files share a row. Unchanged rows are copied from `previous`."""

    def __init__(self, view: IndexedTree, texts: dict[str, int], previous: FileTable | None) -> None:
        self._identical = {paths[0]: paths for paths in _group_identical(view, texts)}
        self._originals = {path: paths[0] for paths in self._identical.values() for path in paths[1:]}
        self._paths = sorted(path for path in chain(view.sources, texts) if path not in self._originals)
        self.blobs = np.fromiter((texts.get(path) or view.sources[path] for path in self._paths), np.int32)
        # Blobs of other trees map to -1. The last element covers all higher ids.
        self._row_by_blob = np.full(self.blobs.max(initial=0) + 2, -1, np.int32)
        self._row_by_blob[self.blobs] = np.arange(len(self.blobs))
        self.languages: list[str] = []
        self.is_test = np.zeros(len(self.blobs), np.bool_)
        # Examples, documents and data.
        self.is_side = np.zeros(len(self.blobs), np.bool_)
        # The terms of all paths, with a space around each term.
        self._terms = bytearray()
        self._term_starts = array("I", [0])
        former_rows = previous.find_rows(self.blobs) if previous else np.full(len(self.blobs), -1)
        for row, former in enumerate(map(int, former_rows)):
            paths = self.list_paths(row)
            if previous and former >= 0 and previous.list_paths(former) == paths:
                language, self.is_test[row], terms = previous.read_row(former)
                self.is_side[row] = previous.is_side[former]
            else:
                language, self.is_test[row], terms = _describe_file(view, paths)
                self.is_side[row] = all(_is_side_file(path, language) for path in paths)
            if (row + 1) % _FILES_PER_TERM_CACHE == 0:
                _clear_term_caches()
            self.languages.append(language)
            self._terms += terms
            self._term_starts.append(len(self._terms))

    def list_paths(self, row: int) -> list[str]:
        path = self._paths[row]
        return self._identical.get(path) or [path]

    def find_row(self, path: str) -> int | None:
        path = self._originals.get(path, path)
        row = bisect_left(self._paths, path)
        return row if path in self._paths[row : row + 1] else None

    def find_rows(self, blobs: NDArray[np.integer]) -> NDArray[np.int32]:
        """Return the row of each blob, or -1 if it is not in the tree."""
        rows: NDArray[np.int32] = self._row_by_blob.take(blobs, mode="clip")
        return rows

    def mark_paths(self, condition: Callable[[str], bool]) -> NDArray[np.bool_]:
        """Mark the rows in which any path meets the condition."""
        identical = self._identical
        marks = (any(map(condition, identical[path])) if path in identical else condition(path) for path in self._paths)
        return np.fromiter(marks, np.bool_)

    def mark_term(self, term: str) -> NDArray[np.bool_]:
        """Mark the rows that have a term in their paths."""
        spaced = f" {term} ".encode()
        offsets = array("I")
        offset = -1
        while (offset := self._terms.find(spaced, offset + 1)) >= 0:  # compiling a pattern would take longer
            offsets.append(offset)
        marks = np.zeros(len(self.blobs), np.bool_)
        marks[np.asarray(self._term_starts).searchsorted(offsets, "right") - 1] = True
        return marks

    def read_row(self, row: int) -> tuple[str, bool, bytes]:
        terms = self._terms[self._term_starts[row] : self._term_starts[row + 1]]
        return self.languages[row], bool(self.is_test[row]), bytes(terms)


def _group_identical(view: IndexedTree, texts: dict[str, int]) -> list[list[str]]:
    paths_by_text = defaultdict(list)
    for path, blob in texts.items():
        paths_by_text[blob].append(path)
    sources = (view.paths_by_blob.list_paths([blob]) for blob in view.paths_by_blob.list_duplicated())
    return [sorted(paths) for paths in chain(sources, paths_by_text.values()) if len(paths) > 1]


def _clear_term_caches() -> None:
    """Keep the paths of a large tree from filling caches that are sized for a parser process.

    This is not in `terms.py`, because any change to that file discards all stored vectors.
    """
    term_splitting._terms_by_identifier.clear()  # noqa: SLF001
    term_splitting._stem_word.cache_clear()  # noqa: SLF001


def _is_side_file(path: str, language: str) -> bool:
    if "." not in path and is_data_file(path):  # such as LICENSE
        return True
    return language in _DATA_LANGUAGES or is_document(path) or classify_file(path) == "example"


def _describe_file(view: IndexedTree, paths: list[str]) -> tuple[str, bool, bytes]:
    terms = set(term_splitting.list_terms(" ".join(path.rpartition(".")[0] or path for path in paths).encode()))
    is_test = all(classify_file(path) == "test" for path in paths)
    return view.language(paths[0]) or "", is_test, f" {' '.join(terms)} ".encode()
