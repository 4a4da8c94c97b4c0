"""Ranking of files by their best symbol, their whole text and the commits that changed them."""

import math
import posixpath
from collections import defaultdict
from collections.abc import Sequence
from functools import cache

import numpy as np

from cortex.code.answers.inquiry import Inquiry, is_anonymous
from cortex.code.search import ranking
from cortex.code.search.history import CommitMatch
from cortex.code.search.phrase_search import PhraseSearch
from cortex.code.search.query import WordQuery
from cortex.code.search.spooled_array import list_blocks
from cortex.code.search.unit_table import Mask, Scores, UnitTable, WordScores, pick_best
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, VARIABLE_KINDS, Unit

SYMBOL_SHARE = 0.33
TEXT_SHARE = 0.4
HISTORY_SHARE = 0.27
# The best file gets the full share for its text or its history only if it reaches these values.
CLOSE_TEXT = 8.0
CLOSE_HISTORY = 0.02
# The weight of tests, examples, documents and data.
SIDE_FILE_FACTOR = 0.4
# A query that describes one function often has none of its file's words. So the best symbols stay the first hits,
# and the file of the very best is among the first files.
LEADING_SYMBOLS = 2
LEADING_FILES = 4

# Exact matches score from one of these values up to the next.
_PHRASE_TIER = 1.0
_SOURCE_PHRASE_TIER = 1.2
_VERBATIM_TIER = 1.4
_NAME_TIER = 1.6
_PRIMARY_NAME_TIER = 1.8
_TIER_HEIGHT = 0.2


class FileRanking:
    """The scores of a tree's files and symbols for one query. Only exact matches score above 1.

    `units` are the symbols' own scores. They are changed in place.
    """

    def __init__(self, inquiry: Inquiry, table: UnitTable, query: WordQuery, units: Scores, allowed: Mask) -> None:
        self.table = table
        self.units = units
        self.files = table.take_file_maxima(units)
        # The score of each file's whole text, whatever its role and the filters.
        self.texts = np.zeros_like(self.files)
        # The similar commits that changed each file, best first.
        self.commits: dict[int, list[CommitMatch]] = defaultdict(list)
        self.exact_lines: dict[int, int] = {}
        self._inquiry = inquiry
        self._allowed = allowed
        is_side = table.files.is_side | (table.files.is_test & ("test" not in query.weights))
        if query.languages:
            is_side |= ~np.fromiter(map(query.languages.__contains__, table.files.languages), np.bool_)
        self._weights = np.where(is_side, SIDE_FILE_FACTOR, 1).astype(np.float32) * table.take_file_maxima(allowed)

    def add_evidence(self, words: WordScores, commits: Sequence[CommitMatch]) -> None:
        """Add the scores for whole texts and similar commits. Each file's best symbol gets the file's score."""
        own = self.files
        self.texts = words.files / words.files.max(initial=CLOSE_TEXT)
        texts = words.files * self._weights
        history = self._score_history(commits) * self._weights
        # The symbols of tests and documents already have a part of the file's weight.
        self.files = SYMBOL_SHARE * own * np.minimum(self._weights / ranking.SIDE_FACTOR, 1)
        self.files += TEXT_SHARE * (texts / texts.max(initial=CLOSE_TEXT)) ** 2
        self.files += HISTORY_SHARE * history / history.max(initial=CLOSE_HISTORY)
        self._scale_units(own)

    def promote_names(self, query: str, is_primary: Mask) -> None:
        """Raise the symbols and files that the query names above all others, functions and types first.

        Without this, a short field would outrank a long function of the same name, because BM25 favors short texts.
        """
        for position in ranking.find_names(self._inquiry, self.table, query, is_primary):
            line = self._inquiry.get_unit(self.table.list_units(position)[0]).name_line
            self._promote(position, line, _PRIMARY_NAME_TIER if is_primary[position] else _NAME_TIER)
        name = query.strip(" `\"'").removeprefix("./")
        for path in self._inquiry.view.files_named(posixpath.basename(name)) if " " not in name else ():
            file = self.table.files.find_row(path)
            if file is not None and f"/{path}".endswith(f"/{name}"):
                self._promote(self.table.get_span(file).start, 1, _NAME_TIER)

    def promote_phrase(self, query: str, words: WordScores, symbol_words: Scores, limit: int) -> None:
        """Raise the files that contain the query. `symbol_words` is the best full-text score in each file."""
        search = PhraseSearch(self._inquiry, self.table.files, words, symbol_words + self.texts, self._weights)
        for match in search.find_matches(query, limit):
            tier = _PHRASE_TIER
            if match.is_source:
                tier = _VERBATIM_TIER if match.is_verbatim else _SOURCE_PHRASE_TIER
            if match.file not in self.exact_lines:
                units = self._inquiry.list_units(self.table.files.list_paths(match.file)[0])
                position = self.table.get_span(match.file).start + find_enclosing(units, match.line)
                self._promote(position, match.line, tier)

    def _promote(self, position: int, line: int, tier: float) -> None:
        if not self._allowed[position]:
            return
        self.units[position] = tier + self.units[position].clip(0.01, 0.99) * _TIER_HEIGHT
        (file,) = self.table.find_files(np.array([position])).tolist()
        if self.units[position] > self.files[file]:
            self.files[file] = self.units[position]
            self.exact_lines[file] = line

    def _score_history(self, commits: Sequence[CommitMatch]) -> Scores:
        find_file = cache(self._find_changed_file)
        scores: dict[int, float] = defaultdict(float)
        for match in commits:
            score = match.score**2 / math.sqrt(len(match.commit.paths))
            for file in set(map(find_file, match.commit.paths)):
                if file is not None:
                    scores[file] += score
                    self.commits[file].append(match)
        history = np.zeros_like(self.files)
        history[list(scores)] = list(scores.values())
        return history

    def _find_changed_file(self, path: str) -> int | None:
        """Find a file that a commit changed. If it is gone, assume that it became the only file of that name."""
        view = self._inquiry.view
        if not view.has_file(path) and len(moved := view.files_named(path.rpartition("/")[2])) == 1:
            (path,) = moved
        return self.table.files.find_row(path)

    def _scale_units(self, own: Scores) -> None:
        """Scale the symbols' scores to those of their files. `own` is the best symbol's score in each file."""
        table = self.table
        leaders = pick_best(self.units, LEADING_SYMBOLS)
        leads = self.units[leaders]
        factors = np.divide(self.files, own, out=np.zeros_like(own), where=own > 0)
        for part in list_blocks(table.size):
            matching = np.flatnonzero(self.units[part] > 0)
            self.units[part][matching] *= factors[table.find_files(matching + part.start)]
        for file in self.commits:
            if not own[file]:  # only its history matches, so the hit is the file itself
                position = table.get_span(file).start
                self.units[position] = self.files[file] * self._allowed[position]
        self.files = table.take_file_maxima(self.units)
        if len(leaders):
            best = self.files[pick_best(self.files, LEADING_FILES)]
            self.units[leaders] = best[0] + (1 - best[0]) * leads
            file = table.find_files(leaders)[0]
            self.files[file] = max(self.files[file], best[-1] * self._weights[file])


def find_enclosing(units: Sequence[Unit], line: int) -> int:
    """Return the ordinal of the innermost named symbol that contains a line, other than a local variable."""
    enclosing = MODULE_UNIT
    for ordinal, unit in enumerate(units):
        if unit.line <= line <= unit.end_line and not is_anonymous(unit):
            is_local = unit.kind in VARIABLE_KINDS and units[enclosing].kind in CALLABLE_KINDS
            if not is_local:
                enclosing = ordinal
    return enclosing
