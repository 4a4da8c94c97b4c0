"""Finding the files that contain a query as a phrase. The index has no positions, so the likeliest files are read."""

import re
from typing import NamedTuple

from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.text_matches import is_translation
from cortex.code.index.terms import list_terms
from cortex.code.search.file_table import FileTable
from cortex.code.search.literal import FIXED_WORDS_MIN, Phrase, fold_text
from cortex.code.search.unit_table import Scores, WordScores, pick_best
from cortex.code.syntax.decoding import decode_source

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
