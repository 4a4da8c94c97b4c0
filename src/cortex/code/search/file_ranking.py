"""Ranking of files by their best symbol, their whole text and the commits that changed them."""

import math
import posixpath
import re
from collections import defaultdict
from collections.abc import Sequence
from functools import cache
from typing import NamedTuple

import numpy as np

from cortex.code.answers.inquiry import Inquiry, is_anonymous
from cortex.code.answers.text_matches import is_translation
from cortex.code.index.terms import list_terms
from cortex.code.search import ranking
from cortex.code.search.file_table import FileTable
from cortex.code.search.history import CommitMatch
from cortex.code.search.literal import FIXED_WORDS_MIN, Phrase, fold_text
from cortex.code.search.ranking import WordQuery
from cortex.code.search.spooled_array import list_blocks
from cortex.code.search.unit_table import Mask, Scores, UnitTable, WordScores, pick_best
from cortex.code.syntax.decoding import decode_source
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

# A phrase with fewer terms may be a topic instead of a quotation, so documents and tests do not count.
_QUOTATION_TERMS_MIN = 3
_MESSAGE_WORDS_MIN = 4
_CAUSES_MAX = 3
# The numbers of files to read. A phrase that starts with a capital was probably copied, and gets more.
_FILES_PER_TERM = 6
_COPIED_PHRASE_FILES = 60
_MESSAGE_FILES = 8
_CLOSEST_FILES = 3
_ENGLISH = re.compile(r"(?<![a-zA-Z])en(?![a-z])")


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


# Finding the files that contain a query as a phrase. The index has no positions, so the likeliest files are read.


class PhraseMatch(NamedTuple):
    """A line that has the phrase. `is_source` is true for production code and its English messages."""

    file: int
    line: int
    is_source: bool
    is_verbatim: bool = False


class PhraseSearch:
    """A search among the files with a positive weight, by descending `closeness`. Production files weigh 1."""

    def __init__(
        self, inquiry: Inquiry, files: FileTable, words: WordScores, closeness: Scores, weights: Scores
    ) -> None:
        self._inquiry = inquiry
        self._files = files
        self._words = words
        self._closeness = closeness * weights
        self._is_production = weights == 1

    def find_matches(self, query: str, limit: int) -> list[PhraseMatch]:
        """Find the query. Failing that, find a message in it, as in `cannot save Ada: disk full`."""
        phrase = Phrase(query)
        matches = self._find_exact(phrase, limit)
        if not matches and phrase.is_quoted and not self._inquiry.partial:
            self._inquiry.notes.append(
                "No exact match. Ignored files, secrets files and data, such as .csv and .po, are not searched."
            )
        if matches or phrase.is_quoted:
            return matches
        parts = [
            part for part in map(Phrase, query.split(": ")) if FIXED_WORDS_MIN <= len(part.words) < len(phrase.words)
        ]
        for part in parts[:_CAUSES_MAX]:
            if matches := [match for match in self._find_exact(part, limit) if match.is_source and match.is_verbatim]:
                return matches
            if matches := self._find_message(part):
                return matches
        return self._find_message(phrase)

    def _find_exact(self, phrase: Phrase, limit: int) -> list[PhraseMatch]:
        matches = []
        for file in self._inquiry.iterate_until_deadline(self._list_candidates(phrase)):
            text = self._read_text(file)
            if line := phrase.find_line(fold_text(text)):
                verbatim_line = phrase.find_verbatim(text)
                matches.append(PhraseMatch(file, verbatim_line or line, self._is_source(file), bool(verbatim_line)))
            if len(matches) == limit:
                break
        return matches

    def _list_candidates(self, phrase: Phrase) -> list[int]:
        terms = list_terms(phrase.text.encode(errors="replace"))
        if len(terms) == 1 and not phrase.is_quoted:  # BM25 already ranks the files with one plain word
            return []
        closeness = self._closeness * self._words.mark_files(terms)
        count = min(len(terms) * _FILES_PER_TERM, _COPIED_PHRASE_FILES)
        if phrase.is_quoted:
            count = len(closeness)
        elif len(phrase.words) > 1 and not phrase.text[0].islower():
            count = _COPIED_PHRASE_FILES
        production: list[int] = pick_best(closeness * self._is_production, count).tolist()
        others = pick_best(closeness * ~self._is_production, count).tolist()
        others.sort(key=lambda file: not self._is_source(file))
        if len(terms) < _QUOTATION_TERMS_MIN and not phrase.is_quoted:
            return production + [file for file in others if is_translation(self._files.list_paths(file)[0])]
        # The closest files may have the phrase without its terms, if an entity or escape touches a word.
        return list(dict.fromkeys([*production, *others, *pick_best(self._closeness, _CLOSEST_FILES).tolist()]))

    def _find_message(self, phrase: Phrase) -> list[PhraseMatch]:
        """Find the lines that have most of the phrase, like a message before its values are filled in."""
        if len(phrase.words) < _MESSAGE_WORDS_MIN:
            return []
        files = filter(self._is_source, pick_best(self._closeness, _MESSAGE_FILES).tolist())
        parts = {file: phrase.find_parts(fold_text(self._read_text(file))) for file in files}
        required = max(_MESSAGE_WORDS_MIN, len(phrase.words) / 2, *(count for count, _ in parts.values()))
        return [PhraseMatch(file, line, is_source=True) for file, (count, line) in parts.items() if count >= required]

    def _read_text(self, file: int) -> str:
        """Read a file without the query's cache, which a few large translations would fill with megabytes."""
        return decode_source(self._inquiry.view.read_file(self._files.list_paths(file)[0]) or b"")

    def _is_source(self, file: int) -> bool:
        path = self._files.list_paths(file)[0]
        return bool(self._is_production[file] or (is_translation(path) and _ENGLISH.search(path)))
