"""Says which entry is which: pairs the new entries of a file with the statements of their earlier versions."""

import itertools
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from difflib import SequenceMatcher

from msgspec import structs

from cortex.base import times
from cortex.db.connect import Tx
from cortex.documents.entries import document_facts, past, statements
from cortex.documents.entries.pairing import Pairing
from cortex.documents.entries.statements import StoredStatement
from cortex.documents.formats import likeness
from cortex.documents.formats.items import Item
from cortex.documents.imports import document_matching
from cortex.documents.imports.document_matching import IMPORT_COMPARED_MAX, NewEntries
from cortex.documents.imports.import_task import ImportTask
from cortex.documents.stored.file_parts import FilePart
from cortex.memory.erasure import record_values
from cortex.memory.facts import text_lines
from cortex.memory.facts.text_lines import Words

# A file in which every entry was edited counts as moved only if the other file vanished within this time.
MOVED_WITHIN_SECONDS = 600
# The number of files, or of statements, that one clue may lead to.
_CANDIDATES_MAX = 8
_MOVES_TRIED = 3
# The title of a row whose other cells follow with the names of their columns.
_TITLE = re.compile(r"([^:;(]{1,200}): [^:;(]{1,60}: ")
_TITLE_LIKENESS_MIN = 0.8
_CATEGORY_WORDS_MAX = 4


@dataclass(eq=False)
class _Side:
    part: FilePart

    def __post_init__(self) -> None:
        self.body = statements.split_label(self.part)[1]
        self.anchor = statements.find_anchor(self.part)


@dataclass(eq=False)
class NewEntry(_Side):
    """An entry that no fact has yet. Its `part` is without the forgotten lines."""

    item: Item
    is_forgotten: bool = False


@dataclass(eq=False)
class OldEntry(_Side):
    """An entry as it was last read. It `is_loose` if an earlier import already found it missing."""

    statement: StoredStatement
    is_loose: bool


Pairs = dict[NewEntry, OldEntry]


class EntryPairing:
    """The pairs of one file. `kept_threads` has the thread of each unchanged entry, or None for one without."""

    def __init__(self, tx: Tx, task: ImportTask, now: str, kept_threads: set[str | None]) -> None:
        self._tx = tx
        self._task = task
        self._now = now
        self._kept_threads = kept_threads

    def read_entries(self, fact_ids: Iterable[str]) -> list[OldEntry]:
        """Read the statements that nothing continues yet, latest first."""
        unfinished = (fact_id for fact_id in fact_ids if not statements.is_continued(self._tx, fact_id))
        found = [one for fact_id in unfinished if (one := statements.read_statement(self._tx, fact_id, self._now))]
        undone = {fact_id for one in found for fact_id in one.undone}
        latest: dict[str | None, OldEntry] = {}
        for one in sorted(found, key=lambda one: (one.entry.recorded_at, one.fact.id), reverse=True):
            if one.fact.id not in undone and self._task.ctx.reach.includes(one.fact.project):
                old = OldEntry(statements.to_part(one.entry), one, statements.is_loose(self._tx, one))
                # Earlier Cortex versions left each edited entry behind under its key.
                latest.setdefault(old.part.key if old.anchor else one.fact.id, old)
        return list(latest.values())

    def pair(self, new: list[NewEntry], old: list[OldEntry]) -> Pairs:
        """Pair entries with the file's own statements, and then with those of a file that has vanished."""
        present = [one for one in old if not one.is_loose]
        loose = [one for one in old if one.is_loose]
        pairs = self._pair_edits(new, present, is_same_file=False)
        new = [one for one in new if one not in pairs]
        if new and not self._kept_threads and self._has_vanished(present):
            pairs |= self._pair_moved_file(new, loose)
            new = [one for one in new if one not in pairs]
        taken = set(pairs.values())
        returned = _Matcher(new, (one for one in loose if one not in taken))
        returned.match_by(lambda one: one.anchor, _is_back)
        return pairs | returned.pairs

    def _pair_edits(self, new: list[NewEntry], old: list[OldEntry], *, is_same_file: bool) -> Pairs:
        """Pair the entries of two versions of one file. The most certain evidence comes first."""
        matcher = _Matcher(new, old)
        matcher.match_by(lambda one: one.anchor and (one.anchor, one.body))
        matcher.match_by(lambda one: one.anchor and _is_distinctive(one.body) and one.body, _has_same_date)
        # Equal headings are numbered, so a section that is added above the others takes over one of their anchors.
        matcher.match_by(lambda one: one.part.is_section and one.anchor, _are_alike)
        matcher.match_by(lambda one: one.part.split_label()[0].rstrip(), _are_alike)
        matcher.match_by(lambda one: one.anchor)
        matcher.match_by(lambda one: (one.part.key, one.body, one.part.thread, one.part.seq), _has_same_date)
        matcher.match_by(lambda one: one.part.key, _has_same_date)
        matcher.match_values()
        threads = self._kept_threads | ({None} if is_same_file or matcher.pairs else set())
        matcher.match_entries(self._task.name, threads)
        matcher.match_by(
            lambda one: one.part.is_section and str(one.anchor).replace("#", "/").split("/")[-1], _are_alike
        )
        matcher.match_sections()
        matcher.match_by(lambda one: one.part.is_section and tuple(one.body.split()[-1:]), _has_lost_heading)
        return matcher.pairs

    def _has_vanished(self, entries: Iterable[OldEntry]) -> bool:
        return all(one.statement.dismissal or one.is_loose for one in entries)

    def _pair_moved_file(self, new: list[NewEntry], own: list[OldEntry]) -> Pairs:
        """Find a vanished file with at least half of the same text, as git does. It may have had the same name.

        Without such a file, pair only the sections that were clearly taken from a file that has just vanished.
        """
        task = self._task
        clues = task.decisions.read_past(self._tx, task.project).read_clues(self._tx)
        votes: Counter[str] = Counter()
        for entry in new[:IMPORT_COMPARED_MAX]:
            for clue in past.list_clues(entry.part):
                votes.update(itertools.islice(reversed(clues.get(clue, {})), _CANDIDATES_MAX))
        others = [name for name, _ in votes.most_common(_MOVES_TRIED + 1) if name != task.name]
        recent = times.add_seconds(self._now, seconds=-MOVED_WITHIN_SECONDS)
        best: Pairs = {}
        taken_over: Pairs = {}
        for name in (task.name, *others):
            old = _keep_last_version(own if name == task.name else self._read_vanished(name))
            pairs = self._pair_edits(new, old, is_same_file=True)
            alike = [(ours, theirs) for ours, theirs in pairs.items() if _are_alike(ours, theirs)]
            is_linked = name == task.name or any(
                ours.body == theirs.body
                or theirs.statement.fact.recorded_at >= recent
                or theirs.statement.decision != "none"
                for ours, theirs in alike
            )
            chars = min(sum(len(one.body) for one in side) for side in (new, old))
            if is_linked and 2 * sum(len(ours.body) for ours, _ in alike) >= chars:
                best = max(best, pairs, key=_rate_pairs)
            elif name != task.name and not taken_over:
                taken_over = {ours: theirs for ours, theirs in alike if _is_taken_over(ours, theirs, recent)}
            if _rate_pairs(best) == (len(new), len(new)):  # no other file can match better
                break
        return best or taken_over

    def _read_vanished(self, name: str) -> list[OldEntry]:
        """Return a file's statements if all of them have left it."""
        task = self._task
        fact_ids = task.index.list_ids(self._tx, name)
        if document_facts.has_present_entry(self._tx, fact_ids, self._now):
            return []
        old = self.read_entries(one for one in fact_ids if one not in task.decisions.claimed)
        return old if self._has_vanished(old) else []


class _Matcher(Pairing[NewEntry, OldEntry]):
    """The ways to recognize an entry of an imported file."""

    def match_by(
        self, identify: Callable[[_Side], Hashable], fits: Callable[[NewEntry, OldEntry], bool] | None = None
    ) -> None:
        self.match(lambda new: [identify(new)], lambda old: [identify(old)], fits)

    def match_values(self) -> None:
        """Pair a row with one that has all its values, whatever happened to the columns."""
        rows = [old for old in self.old if old.part.is_record]
        cells = {new: record_values.collect_cells(new.body) for new in self.new if rows and new.part.is_record}
        holders: dict[Words, list[NewEntry]] = defaultdict(list)
        for new, own in cells.items():
            for words in own:
                holders[words].append(new)
        for old in rows:
            values = record_values.collect_values(old.body)
            for new in min((holders[words] for words in values), key=len, default=[])[:_CANDIDATES_MAX]:
                has_other_id = old.anchor and new.anchor
                if new in self.new and values <= cells[new] and not has_other_id and _has_same_date(new, old):
                    self.add(new, old)
                    break

    def match_entries(self, name: str, kept_threads: set[str | None]) -> None:
        if not (self.new and self.old):
            return
        entries = NewEntries()
        by_item: dict[int, NewEntry] = {}
        for new in self.new:
            item = structs.replace(new.item, content=new.part.content)
            by_item[id(item)] = new
            entries.add(item)
        by_id = {old.statement.entry.id: old for old in self.old}
        for fact_id, found in entries.match([old.statement.entry for old in self.old], name, kept_threads).items():
            if by_item.get(id(found)) in self.new and not _is_other_row(by_item[id(found)], by_id[fact_id]):
                self.add(by_item[id(found)], by_id[fact_id])

    def match_sections(self) -> None:
        """Pair a section whose heading and text both changed. It must have kept a sentence or its place in the file."""
        index: dict[Hashable, list[OldEntry]] = defaultdict(list)
        for old in self.old if self.new else ():
            was_in_place = not (old.is_loose or old.statement.dismissal)
            for trace in _list_traces(old, old.statement.entry.meta if was_in_place else None):
                index[trace].append(old)
        for new in list(self.new) if index else ():
            traces = _list_traces(new, new.item.meta)
            counts = Counter(old for trace in traces for old in index[trace][:_CANDIDATES_MAX] if old in self.old)
            if found := next((old for old, _ in counts.most_common(_CANDIDATES_MAX) if _are_alike(new, old)), None):
                self.add(new, found)


def _has_lost_heading(new: NewEntry, old: OldEntry) -> bool:
    """Check whether a section became the file's opening. Earlier versions read some front matter as a heading."""
    return new.anchor == "#" and new.body.endswith((f" {old.body}", f"\n{old.body}"))


def _keep_last_version(old: list[OldEntry]) -> list[OldEntry]:
    """Leave out the entries that were deleted from a file before it vanished."""
    ends = {one: one.statement.fact.valid_until for one in old if one.statement.has_lapsed}
    last = max(filter(None, ends.values()), default=None)
    return [one for one in old if ends.get(one) in (None, last)]


def _rate_pairs(pairs: Pairs) -> tuple[int, int]:
    return sum(ours.body == theirs.body for ours, theirs in pairs.items()), len(pairs)


def _list_traces(side: _Side, meta: dict[str, object] | None) -> list[Hashable]:
    if not side.part.is_section:
        return []
    return [str((meta or {}).get("line")), *filter(text_lines.is_distinctive, text_lines.collect_lines(side.body))]


def _is_distinctive(text: str) -> bool:
    return text_lines.is_distinctive(text_lines.split_words(text[:200]))


def _are_alike(new: NewEntry, old: OldEntry) -> bool:
    return (old.body in new.body and _is_distinctive(old.body)) or likeness.are_alike(new.body, old.body)


def _is_taken_over(new: NewEntry, old: OldEntry, recent: str) -> bool:
    """Check whether a section has the headings of a similar one that has just ended. This never hides a section."""
    if old.statement.dismissal or old.statement.fact.recorded_at < recent:
        return False
    return new.part.is_section and bool(new.anchor) and new.anchor == old.anchor and _is_distinctive(old.body)


def _is_back(new: NewEntry, old: OldEntry) -> bool:
    """Check an entry under the anchor of a deleted one. A decision about that one applies whatever the new text is."""
    return not old.statement.has_lapsed or _are_alike(new, old)


def _is_other_row(new: NewEntry, old: OldEntry) -> bool:
    """Check whether two rows have different titles, and share only short values such as a team or a city."""
    titles = [found[1].casefold() for one in (new, old) if one.part.is_record and (found := _TITLE.match(one.body))]
    if len(titles) < 2:
        return False
    shorter, longer = sorted(titles, key=len)
    if shorter in longer or SequenceMatcher(None, shorter, longer).ratio() >= _TITLE_LIKENESS_MIN:
        return False
    common = record_values.collect_values(new.body) & record_values.collect_values(old.body)
    return all(len(words) <= _CATEGORY_WORDS_MAX for words in common)


def _has_same_date(new: NewEntry, old: OldEntry) -> bool:
    """Check that two entries are not events of different days. A section is the same whatever its date."""
    entry = old.statement.entry
    return new.part.is_section or new.item.valid_from in (None, entry.valid_from) or document_matching.is_undated(entry)
