"""The search for a cited symbol that was renamed or moved."""

import posixpath
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from functools import cached_property
from itertools import pairwise

from msgspec.structs import replace

from cortex.base.anchors import AnchorRecord
from cortex.code.anchors.reader import PlacedUnit, UnitReader
from cortex.code.answers.inquiry import is_anonymous
from cortex.code.index.terms import split_words
from cortex.code.units import CALLABLE_KINDS, TYPE_KINDS, VARIABLE_KINDS, Unit

# A candidate's score is its body's similarity (0 to 1), plus a bonus for each unchanged part of the address.
SCORE_MIN = 0.65
# The minimum score if history shows that the symbol was deleted. Another commit may still have added a copy.
SCORE_AFTER_DELETION = 0.95
# A symbol with the same name and at least this score ends the search.
SCORE_CERTAIN = 1.1
SAME_QUALIFIED_NAME = 0.35
# This bonus is scaled by the share of words that the two names have in common.
SAME_NAME = 0.1
SAME_FILE_NAME = 0.1
SAME_FOLDERS = 0.05
# The penalty for a member found in another file although its class has not moved. Usually the original was deleted.
LEFT_CLASS_PENALTY = 0.3
# The penalty is zero once the bodies share this many distinct token pairs. So many are unlikely to match by chance.
CONVINCING_PAIRS = 120
# The best candidate must beat the second by this margin. Otherwise the match is ambiguous.
LEAD_MIN = 0.01
# Shorter bodies, such as `pass` or `= 0`, are often similar by chance.
TOKEN_PAIRS_MIN = 8

_COMPARED_FILES_MAX = 12
_SIMILAR_NAME = 0.5
_SIZE_RATIO_MAX = 3
_SEARCHED_WORDS_MAX = 30
_TOKEN = re.compile(r"\w+|\S")
_WORD = re.compile(r"[^\W\d]\w{2,}")


class SuccessorSearch:
    """A search for one cited symbol among those of a tree. `body` is the cited text, if known."""

    def __init__(self, reader: UnitReader, record: AnchorRecord, body: str | None, *, is_indexed: bool = True) -> None:
        self._is_indexed = is_indexed
        self._reader = reader
        self._record = record
        self._body = body
        self._name = record.name.rpartition(".")[2]
        self._name_words = Counter(split_words(self._name))
        self._pairs = pair_tokens(body or "", self._name)
        self._former_files = reader.list_cited_files(record)
        self._owner = owner = record.name.rpartition(".")[0]
        self._class_remains = bool(owner) and any(one.qualified_name == owner for one in reader.list_units(record.path))

    @cached_property
    def changed_paths(self) -> set[str]:
        return {path for path, entry in self._reader.tree.files.items() if self._former_files.get(path) != entry}

    def find(self, score_min: float = SCORE_MIN) -> PlacedUnit | None:
        """Find the one new symbol that is clearly the cited one after a rename or move."""
        return self.find_moved() or self._follow_class(score_min) or self._choose(self._list_candidates(), score_min)

    def find_moved(self) -> PlacedUnit | None:
        """Look up the same qualified name in other files of the index. This is the fast path."""
        named = self._reader.view.find_units_by_name(self._name) if self._name and self._is_indexed else ()
        same_name = (PlacedUnit(path, unit) for path, unit in named if unit.qualified_name == self._record.name)
        return self._choose(same_name, SCORE_CERTAIN)

    def _follow_class(self, score_min: float) -> PlacedUnit | None:
        """Find a member by finding its class, which works even if the member is short or has changed."""
        reader = self._reader
        record = self._record
        if not self._owner or self._class_remains:
            return None
        former = reader.list_former_units(record.path, record.blob)
        if not (owner := next((unit for unit in former if unit.qualified_name == self._owner), None)):
            return None
        cited = replace(record, name=self._owner, kind=owner.kind, body_hash=owner.body_hash)
        memo = reader.view.memo
        key = ("successor", cited, score_min, self._is_indexed)
        if key not in memo:
            search = SuccessorSearch(reader, cited, reader.read_cited_body(cited), is_indexed=self._is_indexed)
            memo[key] = search.find(score_min)
        members = self._list_members(memo[key].path, memo[key].unit.qualified_name) if memo[key] else []
        return max(members, key=self._score, default=None)

    def _list_members(self, path: str, owner: str) -> list[PlacedUnit]:
        """List the members of `owner` that have the cited name. An empty `owner` means the file's top level."""
        name = f"{owner}.{self._name}" if owner else self._name
        return [PlacedUnit(path, unit) for unit in self._reader.list_units(path) if unit.qualified_name == name]

    def _has_sibling_with_cited_name(self, placed: PlacedUnit) -> bool:
        """Check whether the candidate's class or file has another member with the cited name.

        If a class has a `close`, none of its other members can be the cited `close` under a new name.
        """
        owner, _, name = placed.unit.qualified_name.rpartition(".")
        return bool(self._owner and name != self._name and self._list_members(placed.path, owner))

    def _choose(self, candidates: Iterable[PlacedUnit], score_min: float) -> PlacedUnit | None:
        scored = ((self._score(placed), placed) for placed in candidates if self._is_new(placed))
        eligible = [
            (score, placed)
            for score, placed in scored
            if score >= score_min and not self._has_sibling_with_cited_name(placed)
        ]
        if not eligible:
            return None
        eligible.sort(key=lambda one: -one[0])
        leading = [placed for score, placed in eligible if score > eligible[0][0] - LEAD_MIN]
        # If a body was wrapped in an inner function, the inner and outer functions match equally well.
        outermost = [placed for placed in leading if not any(_encloses(other, placed) for other in leading)]
        return outermost[0] if len({(path, unit.qualified_name) for path, unit in outermost}) == 1 else None

    def _list_candidates(self) -> Iterator[PlacedUnit]:
        """Yield changed files' symbols with the same hash or a similar name, and all in the likeliest files."""
        record = self._record
        changed = self.changed_paths
        likeliest = {record.path, *self._rank_files(changed)} if self._is_indexed else changed
        families = (CALLABLE_KINDS, TYPE_KINDS, VARIABLE_KINDS, {record.kind})
        kinds = next(family for family in families if record.kind in family)
        for path in sorted(changed | {record.path}):
            for unit in self._reader.list_units(path):
                if unit.kind not in kinds:
                    continue
                is_same = unit.body_hash == record.body_hash or (self._name and unit.name == self._name)
                if is_same or (
                    self._is_comparable(unit) and (path in likeliest or self._compare_name(unit) > _SIMILAR_NAME)
                ):
                    yield PlacedUnit(path, unit)

    def _compare_name(self, unit: Unit) -> float:
        return measure_similarity(self._name_words, Counter(split_words(unit.name)))

    def _is_comparable(self, unit: Unit) -> bool:
        smaller, larger = sorted((len(self._body or ""), unit.end_byte - unit.start_byte))
        return larger <= _SIZE_RATIO_MAX * smaller and not is_anonymous(unit)

    def _rank_files(self, changed: set[str]) -> list[str]:
        """Return the changed files that contain the most of the cited body's rare words."""
        weights = {path: float(self._has_same_file_name(path)) for path in changed}
        words = sorted(set(_WORD.findall(self._body or "")), key=lambda word: (-len(word), word))
        for word in words[:_SEARCHED_WORDS_MAX]:
            paths = self._reader.view.files_mentioning(word)
            for path in changed.intersection(paths):
                weights[path] += 1 / len(paths)
        readable = (path for path in changed if path in self._reader.view.sources or weights[path])
        return sorted(readable, key=lambda path: (-weights[path], path))[:_COMPARED_FILES_MAX]

    def _score(self, placed: PlacedUnit) -> float:
        record = self._record
        path, unit = placed
        pairs = pair_tokens(self._reader.read_body(placed), unit.name)
        is_identical = unit.body_hash == record.body_hash
        keeps_name = unit.qualified_name == record.name if record.name else self._has_same_file_name(path)
        if pairs.total() < TOKEN_PAIRS_MIN and not (keeps_name or (is_identical and path == record.path)):
            return 0.0
        left_its_class = self._class_remains and path != record.path and not keeps_name
        penalty_weight = max(0.0, 1 - (len(self._pairs & pairs) / CONVINCING_PAIRS) ** 2)
        return (
            (1.0 if is_identical else measure_similarity(self._pairs, pairs))
            + SAME_QUALIFIED_NAME * keeps_name
            + SAME_NAME * self._compare_name(unit)
            + SAME_FILE_NAME * self._has_same_file_name(path)
            - LEFT_CLASS_PENALTY * left_its_class * penalty_weight
            + SAME_FOLDERS * measure_similarity(Counter(path.split("/")), Counter(record.path.split("/")))
        )

    @cached_property
    def _removed_by_name(self) -> dict[str, str]:
        """The paths of removed files, by file name. A new file with the same name is probably one of them, moved."""
        return {
            posixpath.basename(path): path
            for path in sorted(self._former_files.keys() - self._reader.tree.files.keys())
        }

    def _has_same_file_name(self, path: str) -> bool:
        """Compare file names, but only if the cited file is gone. While it exists, another `views.py` is unrelated."""
        if self._record.path in self._reader.tree.files:
            return path == self._record.path
        return posixpath.basename(path) == posixpath.basename(self._record.path)

    def _is_new(self, placed: PlacedUnit) -> bool:
        """Return False for a symbol that already existed when the record was created, even if its file has moved."""
        record = self._record
        reader = self._reader
        path, unit = placed
        if not record.name:
            return path not in self._former_files
        if path != record.path and self._former_files.get(path) == reader.tree.files[path]:
            return False
        former = []
        if unit.qualified_name != record.name:
            former += reader.list_former_units(record.path, record.blob)
        if path not in self._former_files and not self._has_same_file_name(path):
            path = self._removed_by_name.get(posixpath.basename(path), path)
        if path in self._former_files and not (former and path == record.path):
            former += reader.list_former_units(path, self._former_files[path].blob)
        return all(other.qualified_name != unit.qualified_name for other in former)


def _encloses(outer: PlacedUnit, inner: PlacedUnit) -> bool:
    return outer.path == inner.path and inner.unit.qualified_name.startswith(f"{outer.unit.qualified_name}.")


def pair_tokens(body: str, name: str) -> Counter[str]:
    """Count the pairs of adjacent tokens in a body, ignoring the symbol's own name and the quote style."""
    tokens = (token for token in _TOKEN.findall(body.replace("'", '"')) if token != name)
    return Counter(map(" ".join, pairwise(tokens)))


def measure_similarity(first: Counter[str], second: Counter[str]) -> float:
    """Return the Dice coefficient of two multisets."""
    return 2 * (first & second).total() / (first.total() + second.total() or 1)
