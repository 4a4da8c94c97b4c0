"""The search for a unit that is no longer where a fact cited it."""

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

# A score is the similarity of two bodies, from 0 to 1, plus a bonus for each part of the address that stayed.
SCORE_MIN = 0.65
# Needed instead if the history says that the unit was deleted. Its copy may have come in another commit.
SCORE_AFTER_DELETION = 0.95
# A unit of the same name with this score ends the search.
SCORE_CERTAIN = 1.1
SAME_QUALIFIED_NAME = 0.35
# In proportion to the words that the two names share.
SAME_NAME = 0.1
SAME_FILE_NAME = 0.1
SAME_FOLDERS = 0.05
# Taken off for a member in another file while its class is still in place: such a member was most often deleted.
LEFT_ITS_CLASS = 0.3
# That doubt shrinks to nothing as the bodies share this many different pairs of tokens, which is no coincidence.
CONVINCING_PAIRS = 120
# With less of a lead over the second candidate, choosing the first would be a guess.
LEAD_MIN = 0.01
# Shorter bodies, such as `pass` or `= 0`, are alike by chance.
TOKEN_PAIRS_MIN = 8

_COMPARED_FILES_MAX = 12
_SIMILAR_NAME = 0.5
_SIZE_RATIO_MAX = 3
_SEARCHED_WORDS_MAX = 30
_TOKEN = re.compile(r"\w+|\S")
_WORD = re.compile(r"[^\W\d]\w{2,}")


class SuccessorSearch:
    """Compares one cited unit with those of a tree. `body` is its text, if that is known."""

    def __init__(self, reader: UnitReader, record: AnchorRecord, body: str | None, *, is_indexed: bool = True) -> None:
        self._is_indexed = is_indexed
        self._reader, self._record, self._body = reader, record, body
        self._name = record.name.rpartition(".")[2]
        self._name_words = Counter(split_words(self._name))
        self._pairs = pair_tokens(body or "", self._name)
        self._former_files = reader.list_cited_files(record)
        self._owner = owner = record.name.rpartition(".")[0]
        self._class_remains = bool(owner) and any(one.qualified_name == owner for one in reader.list_units(record.path))

    @cached_property
    def changed_paths(self) -> set[str]:
        """The files that are new or different since the cited commit."""
        return {path for path, entry in self._reader.tree.files.items() if self._former_files.get(path) != entry}

    def find(self, score_min: float = SCORE_MIN) -> PlacedUnit | None:
        """The one new unit that is clearly the cited one, renamed or moved."""
        return self.find_moved() or self._follow_class(score_min) or self._choose(self._list_candidates(), score_min)

    def find_moved(self) -> PlacedUnit | None:
        """The quick case: the index has it under the same name in another file."""
        named = self._reader.view.units_named(self._name) if self._name and self._is_indexed else ()
        namesakes = (PlacedUnit(path, unit) for path, unit in named if unit.qualified_name == self._record.name)
        return self._choose(namesakes, SCORE_CERTAIN)

    def _follow_class(self, score_min: float) -> PlacedUnit | None:
        """A member goes where its class went, however short or changed it is."""
        reader, record = self._reader, self._record
        if not self._owner or self._class_remains:
            return None
        former = reader.list_former_units(record.path, record.blob)
        if not (owner := next((unit for unit in former if unit.qualified_name == self._owner), None)):
            return None
        cited = replace(record, name=self._owner, kind=owner.kind, body_hash=owner.body_hash)
        memo, key = reader.view.memo, ("successor", cited, score_min, self._is_indexed)
        if key not in memo:
            search = SuccessorSearch(reader, cited, reader.read_cited_body(cited), is_indexed=self._is_indexed)
            memo[key] = search.find(score_min)
        members = self._list_members(memo[key].path, memo[key].unit.qualified_name) if memo[key] else []
        return max(members, key=self._score, default=None)

    def _list_members(self, path: str, owner: str) -> list[PlacedUnit]:
        """The members of a class, or without one of the file, that have the cited unit's name."""
        name = f"{owner}.{self._name}" if owner else self._name
        return [PlacedUnit(path, unit) for unit in self._reader.list_units(path) if unit.qualified_name == name]

    def _is_beside_namesake(self, placed: PlacedUnit) -> bool:
        """A class or file that has a `close` did not rename the cited `close` to something else."""
        owner, _, name = placed.unit.qualified_name.rpartition(".")
        return bool(self._owner and name != self._name and self._list_members(placed.path, owner))

    def _choose(self, candidates: Iterable[PlacedUnit], score_min: float) -> PlacedUnit | None:
        scored = ((self._score(placed), placed) for placed in candidates if self._is_new(placed))
        fitting = [
            (score, placed) for score, placed in scored if score >= score_min and not self._is_beside_namesake(placed)
        ]
        if not fitting:
            return None
        fitting.sort(key=lambda one: -one[0])
        leading = [placed for score, placed in fitting if score > fitting[0][0] - LEAD_MIN]
        # A body that was wrapped in an inner function fits that and the outer one equally well.
        rivals = [placed for placed in leading if not any(_encloses(other, placed) for other in leading)]
        return rivals[0] if len({(path, unit.qualified_name) for path, unit in rivals}) == 1 else None

    def _list_candidates(self) -> Iterator[PlacedUnit]:
        """From every changed file the units with the same hash or a similar name; from the likeliest files all."""
        record, changed = self._record, self.changed_paths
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
        """The changed files that mention most of the body's rare words."""
        weights = {path: float(self._has_same_file_name(path)) for path in changed}
        words = sorted(set(_WORD.findall(self._body or "")), key=lambda word: (-len(word), word))
        for word in words[:_SEARCHED_WORDS_MAX]:
            paths = self._reader.view.files_mentioning(word)
            for path in changed.intersection(paths):
                weights[path] += 1 / len(paths)
        readable = (path for path in changed if path in self._reader.view.sources or weights[path])
        return sorted(readable, key=lambda path: (-weights[path], path))[:_COMPARED_FILES_MAX]

    def _score(self, placed: PlacedUnit) -> float:
        record, (path, unit) = self._record, placed
        pairs = pair_tokens(self._reader.read_body(placed), unit.name)
        is_identical = unit.body_hash == record.body_hash
        keeps_name = unit.qualified_name == record.name if record.name else self._has_same_file_name(path)
        if pairs.total() < TOKEN_PAIRS_MIN and not (keeps_name or (is_identical and path == record.path)):
            return 0.0
        left_its_class = self._class_remains and path != record.path and not keeps_name
        doubt = max(0.0, 1 - (len(self._pairs & pairs) / CONVINCING_PAIRS) ** 2)
        return (
            (1.0 if is_identical else measure_similarity(self._pairs, pairs))
            + SAME_QUALIFIED_NAME * keeps_name
            + SAME_NAME * self._compare_name(unit)
            + SAME_FILE_NAME * self._has_same_file_name(path)
            - LEFT_ITS_CLASS * left_its_class * doubt
            + SAME_FOLDERS * measure_similarity(Counter(path.split("/")), Counter(record.path.split("/")))
        )

    @cached_property
    def _removed_by_name(self) -> dict[str, str]:
        """The paths that the tree no longer has, by file name: where a new file of that name probably came from."""
        return {
            posixpath.basename(path): path
            for path in sorted(self._former_files.keys() - self._reader.tree.files.keys())
        }

    def _has_same_file_name(self, path: str) -> bool:
        """While the cited file exists, others of its name, such as every `views.py`, are unrelated."""
        if self._record.path in self._reader.tree.files:
            return path == self._record.path
        return posixpath.basename(path) == posixpath.basename(self._record.path)

    def _is_new(self, placed: PlacedUnit) -> bool:
        """False for a look-alike that already stood beside the cited unit, also if their file has moved since."""
        record, reader, (path, unit) = self._record, self._reader, placed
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
    """The pairs of adjacent tokens in a body. The unit's own name and the style of quotes do not count."""
    tokens = (token for token in _TOKEN.findall(body.replace("'", '"')) if token != name)
    return Counter(map(" ".join, pairwise(tokens)))


def measure_similarity(one: Counter[str], other: Counter[str]) -> float:
    """Dice's coefficient."""
    return 2 * (one & other).total() / (one.total() + other.total() or 1)
