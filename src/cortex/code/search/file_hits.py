"""The description of a ranked file: its best line and symbol, a similar commit and the nearest test."""

import os
import re
from collections import defaultdict
from collections.abc import Mapping

from msgspec.structs import replace

from cortex.base.quoting import abridge
from cortex.code.answers.inquiry import Inquiry
from cortex.code.index.terms import list_terms, split_words
from cortex.code.search.file_ranking import FileRanking, find_enclosing
from cortex.code.search.hits import SearchFilter
from cortex.code.search.jobs import CodeHit, FileHit, SimilarCommit
from cortex.code.search.literal import find_offsets
from cortex.code.search.nearest_test import NearestTests
from cortex.code.search.quoted_lines import hide_credentials, quote_line
from cortex.code.search.unit_table import pick_best
from cortex.code.units import MODULE_UNIT, Unit, UnitId

# A commit is shown if its subject has about this share of the query, and more than a single word of it.
SHOWN_COMMIT_SCORE = 0.25
SHOWN_COMMIT_WORDS = 2
# Files are read only for this many hits.
DETAILED_HITS_MAX = 10

_SUBJECT_CHARS_MAX = 72
_STEM_CHARS_MIN = 3
_IMPORT_LINE = re.compile(r"(import|from|use|using|require|package|#include) ")
_IMPORT_FACTOR = 0.3


class FileDescriber:
    """Builds the hits of one ranking. `values` says how much each of the query's terms is worth."""

    def __init__(self, inquiry: Inquiry, ranking: FileRanking, query: str, values: Mapping[str, float]) -> None:
        self._inquiry = inquiry
        self._ranking = ranking
        self._query = query
        self._stems = _weigh_stems(query, values)
        self._tests = NearestTests(inquiry, ranking)

    def describe_best(self, wanted: SearchFilter, limit: int) -> list[FileHit]:
        files = pick_best(self._ranking.files, limit).tolist()
        list_paths = self._ranking.table.files.list_paths
        paths = [(file, path) for file in files for path in list_paths(file) if wanted.allows_file(path)]
        return [
            self._describe_file(file, path, is_brief=rank >= DETAILED_HITS_MAX)
            for rank, (file, path) in enumerate(paths[:limit])
        ]

    def add_lines(self, hits: list[CodeHit], files: list[FileHit]) -> list[CodeHit]:
        """Move each hit for a whole file, such as a template, from line 1 to the best line."""
        described = {file.path: file for file in files if file.code and file.symbol is None}
        moved = [self._add_line(hit, described.get(hit.path)) for hit in hits[:DETAILED_HITS_MAX]]
        return moved + hits[DETAILED_HITS_MAX:]

    def _add_line(self, hit: CodeHit, described: FileHit | None) -> CodeHit:
        file = self._ranking.table.files.find_row(hit.path)
        if hit.qualified_name or file is None:
            return hit
        if described:
            return replace(hit, line=described.line, end_line=described.line, code=described.code)
        module = self._inquiry.list_units(hit.path)[MODULE_UNIT]
        line = self._ranking.exact_lines.get(file) or self._find_best_line(hit.path, module)
        return replace(hit, line=line, end_line=line, code=self._quote_line(hit.path, line) or None) if line else hit

    def _describe_file(self, file: int, path: str, *, is_brief: bool) -> FileHit:
        """Describe one path of a file. A brief hit has only the best symbol, so the file need not be read."""
        inquiry = self._inquiry
        ranking = self._ranking
        units = inquiry.list_units(path)
        ordinal = int(ranking.units[ranking.table.get_span(file)].argmax())
        line = ranking.exact_lines.get(file)
        if not line and not is_brief and (line := self._find_best_line(path, units[ordinal])):
            ordinal = ordinal or find_enclosing(units, line)
        has_line = bool(line or ordinal)
        line = line or units[ordinal].name_line
        symbol = inquiry.locate(UnitId(path, ordinal)) if ordinal else None
        score = round(float(ranking.files[file]), 4)
        if is_brief:
            return FileHit(path=path, line=line, symbol=symbol, score=score)
        return FileHit(
            path=path,
            line=line,
            symbol=symbol,
            score=score,
            code=self._quote_line(path, line) if has_line else "",
            commit=self._choose_commit(file),
            test=self._tests.find_test(file, path, units[ordinal]),
        )

    def _find_best_line(self, path: str, unit: Unit) -> int | None:
        lines = self._inquiry.read_text(path).split("\n", unit.end_line)[unit.line - 1 : unit.end_line]
        text = "\n".join(lines).lower()
        scores: dict[int, float] = defaultdict(float)
        for stem, value in self._stems.items():
            for start in {text.rfind("\n", 0, offset) + 1 for offset in find_offsets(text, stem)}:
                scores[start] += value * (_IMPORT_FACTOR if _IMPORT_LINE.match(text, start) else 1)
        if not scores:
            return None
        return unit.line + text.count("\n", 0, max(sorted(scores), key=scores.__getitem__))

    def _quote_line(self, path: str, number: int) -> str:
        return quote_line(self._inquiry, path, number, self._query, self._stems)

    def _choose_commit(self, file: int) -> SimilarCommit | None:
        matches = self._ranking.commits.get(file)
        if not matches or matches[0].score < SHOWN_COMMIT_SCORE:
            return None
        commit = matches[0].commit
        if sum(stem in commit.subject.lower() for stem in self._stems) < min(len(self._stems), SHOWN_COMMIT_WORDS):
            return None
        return SimilarCommit(commit.oid, abridge(hide_credentials(commit.subject), _SUBJECT_CHARS_MAX))


def _weigh_stems(query: str, values: Mapping[str, float]) -> dict[str, float]:
    """Return the part of each word that its other forms share. A text search for it is faster than stemming a file."""
    stems = {}
    for word in split_words(query):
        for term in list_terms(word.encode(errors="replace")):
            stem = os.path.commonprefix([word, term]) if word.isascii() else term  # noqa: RUF071 - these are not paths
            if len(stem) < _STEM_CHARS_MIN and word.isascii():
                stem = word  # an abbreviation, whose term is spelled out
            if term in values and len(stem.encode()) >= _STEM_CHARS_MIN:
                stems[stem] = values[term]
    return stems
