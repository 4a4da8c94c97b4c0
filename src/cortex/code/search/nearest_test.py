"""A quick guess at the test file for a search hit. Following calls, as `code tests` does, would take too long."""

import posixpath
import re
from collections import defaultdict
from functools import cached_property

from cortex.code.answers.inquiry import Inquiry
from cortex.code.search.file_ranking import FileRanking
from cortex.code.search.unit_table import pick_best
from cortex.code.testing import is_test_case, is_test_file
from cortex.code.units import Unit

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
