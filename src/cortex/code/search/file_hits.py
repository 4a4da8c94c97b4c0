"""The description of a ranked file: its best line and symbol, a similar commit and the nearest test."""

import os
import posixpath
import re
from collections import defaultdict
from collections.abc import Mapping
from functools import cached_property

from msgspec.structs import replace

from cortex.base.quoting import abridge, flatten
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.text_matches import is_quotable_template, is_translation
from cortex.code.answers.unindexed import is_unindexed_code
from cortex.code.index.terms import list_terms, split_words
from cortex.code.search.file_ranking import FileRanking, find_enclosing
from cortex.code.search.hits import SearchFilter
from cortex.code.search.jobs import CodeHit, FileHit, SimilarCommit
from cortex.code.search.literal import find_offsets
from cortex.code.search.text_files import STYLE_ENDINGS
from cortex.code.search.unit_table import pick_best
from cortex.code.testing import is_test_case, is_test_file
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

_SAME_NAME_SCORE = 1.0
_RELATED_NAME_SCORE = 0.5
_MENTION_SCORE = 0.75
_COMMIT_SCORE = 1.0
# Without this much evidence of a link to the file, a test is not shown, however well it matches the query.
_LINK_SCORE_MIN = 0.5
_MATCHING_TESTS = 10
# A name that more files define says little about which of them a test uses.
_DEFINITIONS_MAX = 2
_TEST_ENDINGS = ("_test", "_tests", ".test", ".spec", "_spec", "Test", "Tests")
_SEPARATORS = re.compile(r"[\W_]")

_CODE_CHARS_MAX = 120
_CONTEXT_CHARS = 40
_SCANNED_CHARS_MAX = 2_000
_PROSE_ENDINGS = (".md", ".mdx", ".rst", ".adoc")
_PRIVATE_NAME = re.compile(r"(?i)secret|credential|passwords")
# These languages are often used to write or generate configuration.
_CONFIGURATION_ENDING = re.compile(r"\.(nix|ps1|tf)$|(?<!\.html)\.(erb|jinja2?|mako|vm|ftl|eex)$")
_SETTINGS_PATH = re.compile(r"(?i)(?<![a-z])(config\w*|settings|conf|env\w*)[./]")
_STRING_START = re.compile("""["'`]""")
_WORD = re.compile(r"[^\W_]+")
_LEFT_OUT = re.compile(r"[\W_]*\0[\W_]*")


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
        return SimilarCommit(commit.oid, abridge(_hide_credentials(commit.subject), _SUBJECT_CHARS_MAX))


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


# A quick guess at the test file for a search hit. Following calls, as `code tests` does, would take too long.


class NearestTests:
    """Finds tests that are named after a file, mention its symbol, or were changed with it in similar commits."""

    def __init__(self, inquiry: Inquiry, ranking: FileRanking) -> None:
        self._inquiry = inquiry
        self._ranking = ranking
        self._files = ranking.table.files

    def find_test(self, file: int, path: str, symbol: Unit) -> str | None:
        if self._files.is_test[file] or self._files.is_side[file]:
            return None
        links: dict[str, float] = defaultdict(float)
        for test in self._list_named(path):
            links[test] += _SAME_NAME_SCORE
        stem = _fold_stem(path)
        for test, test_stem in self._matching_stems.items():
            if stem and stem != test_stem and stem in test_stem:
                links[test] = max(links[test], _RELATED_NAME_SCORE)
        for test in self._list_mentioning(path, symbol):
            links[test] += _MENTION_SCORE
        commits = self._ranking.commits.get(file, [])
        total = sum(match.score for match in commits)
        for match in commits:
            for test in filter(is_test_file, match.commit.paths):
                links[test] += _COMMIT_SCORE * match.score / max(total, 1)
        scores = {
            test: link + self._ranking.texts[row]
            for test, link in sorted(links.items())
            if link >= _LINK_SCORE_MIN and (row := self._files.find_row(test)) is not None
        }
        return max(scores, key=scores.__getitem__, default=None)

    @cached_property
    def _matching_stems(self) -> dict[str, str]:
        """The test files that best match the query, with their folded names."""
        rows = pick_best(self._ranking.texts * self._files.is_test, _MATCHING_TESTS).tolist()
        paths = (self._files.list_paths(row)[0] for row in rows)
        return {path: _fold_stem(path) for path in paths if is_test_file(path) and self._inquiry.has_edges(path)}

    def _list_named(self, path: str) -> list[str]:
        """List the tests named after a file, unless another file of that name is nearer to them."""
        view = self._inquiry.view
        if path.endswith(".rs") and any(is_test_case(path, unit) for unit in view.units(path)):
            return [path]
        name = posixpath.basename(path)
        stem, suffix = posixpath.splitext(name)
        names = (f"test_{name}", *(stem + ending + suffix for ending in _TEST_ENDINGS))
        nearness = {test: _measure_nearness(path, test) for test_name in names for test in view.files_named(test_name)}
        if not nearness:
            return []
        test = max(nearness, key=nearness.__getitem__)
        is_nearest = all(_measure_nearness(other, test) <= nearness[test] for other in view.files_named(name))
        return [test] if is_nearest else []

    def _list_mentioning(self, path: str, symbol: Unit) -> list[str]:
        view = self._inquiry.view
        if not (symbol.name and self._inquiry.has_edges(path)):
            return []
        if len(view.find_files_defining(symbol.name)) > _DEFINITIONS_MAX:
            return []
        return list(filter(is_test_file, view.files_mentioning(symbol.name)))


def _fold_stem(path: str) -> str:
    return _SEPARATORS.sub("", posixpath.basename(path).partition(".")[0]).lower()


def _measure_nearness(path: str, other: str) -> int:
    """Return a higher number the fewer folder names two paths differ in."""
    return -len(set(path.split("/")[:-1]) ^ set(other.split("/")[:-1]))


def quote_line(inquiry: Inquiry, path: str, number: int, query: str, stems: Mapping[str, float]) -> str:
    """Quote the part of a line around its most valuable stem. Of configuration, quote only the query's own words."""
    line = "".join(inquiry.read_text(path).split("\n", number)[number - 1 : number])
    start = max(0, _find_stem(line, stems) - _SCANNED_CHARS_MAX // 2)
    line = _hide_credentials(line[start : start + _SCANNED_CHARS_MAX])
    is_code = inquiry.has_edges(path) or (is_unindexed_code(path) and not is_quotable_template(path))
    is_text = is_quotable_template(path) or is_translation(path) or path.endswith(STYLE_ENDINGS + _PROSE_ENDINGS)
    if not (is_code or is_text) or _PRIVATE_NAME.search(posixpath.basename(path)) or _CONFIGURATION_ENDING.search(path):
        line = _keep_query_words(line, query)
    elif is_code and _SETTINGS_PATH.search(path) and (string := _STRING_START.search(line)):
        line = line[: string.start()] + _keep_query_words(line[string.start() :], query)
    offset = _find_stem(line, stems)
    if len(line) > _CODE_CHARS_MAX and offset > _CODE_CHARS_MAX - _CONTEXT_CHARS:
        line = f"…{line[offset - _CONTEXT_CHARS :]}"
    return abridge(line, _CODE_CHARS_MAX) if _WORD.search(line) else ""


def _hide_credentials(line: str) -> str:
    line = flatten(line)
    return redact(line, credentials.find(line))


def _find_stem(line: str, stems: Mapping[str, float]) -> int:
    lowered = line.lower()
    return lowered.find(max((stem for stem in stems if stem in lowered), key=stems.__getitem__, default=""))


def _keep_query_words(text: str, query: str) -> str:
    known = set(_WORD.findall(query.lower()))
    marked = _WORD.sub(lambda word: word[0] if word[0].lower() in known else "\0", text)
    return _LEFT_OUT.sub(" … ", marked).strip()
