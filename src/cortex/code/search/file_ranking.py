"""Ranking of files by their best symbol, their whole text and the commits that changed them."""

import math
import posixpath
from collections import defaultdict
from collections.abc import Sequence
from functools import cache

import numpy as np

from cortex.code.answers.inquiry import Inquiry, is_anonymous
from cortex.code.index.terms import list_terms
from cortex.code.search import ranking
from cortex.code.search.history import CommitMatch
from cortex.code.search.literal import Phrase, fold_text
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

# A phrase with fewer terms is more likely a topic than a quotation. It promotes no document or test.
_QUOTATION_TERMS_MIN = 3
_MESSAGE_WORDS_MIN = 4
# The number of files that are read to find a phrase without quotes.
_FILES_PER_TERM = 6
_MESSAGE_FILES = 8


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
            self._promote(position, line, 1.75 if is_primary[position] else 1.5)
        name = query.strip(" `\"'").removeprefix("./")
        for path in self._inquiry.view.files_named(posixpath.basename(name)) if " " not in name else ():
            file = self.table.files.find_row(path)
            if file is not None and f"/{path}".endswith(f"/{name}"):
                self._promote(self.table.get_span(file).start, 1, 1.5)

    def promote_phrase(self, query: str, words: WordScores, symbol_words: Scores, limit: int) -> None:
        """Raise the files that contain the query. `symbol_words` is the best full-text score in each file."""
        phrase = Phrase(query)
        terms = len(list_terms(query.encode(errors="replace")))
        closeness = symbol_words * self._weights
        if not phrase.is_quoted and terms < _QUOTATION_TERMS_MIN:
            closeness = self.files * (self._weights == 1)
        count = len(closeness) if phrase.is_quoted else terms * _FILES_PER_TERM
        for file in self._inquiry.iterate_until_deadline(pick_best(closeness * words.has_all_terms, count).tolist()):
            if len(self.exact_lines) >= limit:
                break
            if file not in self.exact_lines and (line := phrase.find_line(self._read_text(file))):
                self._promote_line(file, line)
        if self.exact_lines:
            return
        if phrase.is_quoted and not self._inquiry.partial:
            self._inquiry.notes.append("Found no file with this exact phrase. These are the nearest matches.")
        if len(phrase.words) >= _MESSAGE_WORDS_MIN:
            self._promote_message(phrase, pick_best(closeness + self.texts * self._weights, _MESSAGE_FILES).tolist())

    def _promote_message(self, phrase: Phrase, files: Sequence[int]) -> None:
        """Raise the files that have most of the query on one line, like a message before its values are filled in."""
        parts = {file: phrase.find_parts(self._read_text(file)) for file in files}
        required = max(_MESSAGE_WORDS_MIN, len(phrase.words) / 2, *(count for count, _ in parts.values()))
        for file, (count, line) in parts.items():
            if count >= required:
                self._promote_line(file, line)

    def _promote_line(self, file: int, line: int) -> None:
        units = self._inquiry.list_units(self.table.files.list_paths(file)[0])
        position = self.table.get_span(file).start + find_enclosing(units, line)
        self._promote(position, line, 1.25 if self._weights[file] == 1 else 1)

    def _promote(self, position: int, line: int, tier: float) -> None:
        if not self._allowed[position]:
            return
        self.units[position] = tier + self.units[position].clip(0.01, 0.99) / 4
        (file,) = self.table.find_files(np.array([position])).tolist()
        if self.units[position] > self.files[file]:
            self.files[file] = self.units[position]
            self.exact_lines[file] = line

    def _read_text(self, file: int) -> str:
        return fold_text(self._inquiry.read_text(self.table.files.list_paths(file)[0]))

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
