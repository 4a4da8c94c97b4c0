"""Alignment of three versions of a list whose conflicting changes concern only independent entries."""

from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import cache

from cortex.code.merge.diff import DiffChunk, diff_three, match_items
from cortex.code.merge.tree.entries.model import ListEntry, are_independent, are_rivals
from cortex.code.merge.versions import Three

# The versions of one element of the result. An inserted element has no base.
type Row[T: Hashable] = Three[T | None]


class EntryAligner[T: Hashable]:
    """Lines up the elements of a list. `read_content` gives equal values for elements that differ only in layout."""

    def __init__(
        self, lists: Three[list[T]], read_content: Callable[[T], Hashable], read_entry: Callable[[T], ListEntry | None]
    ) -> None:
        self._lists = lists
        self._read_content: Callable[[T], Hashable] = cache(read_content)
        self._read_entry: Callable[[T], ListEntry | None] = cache(read_entry)
        self._chunks = list(diff_three(lists.map(lambda items: list(map(self._read_content, items)))))

    @property
    def has_conflicts(self) -> bool:
        return any(chunk.kind == "conflict" for chunk in self._chunks)

    def align(self) -> Iterator[tuple[Three[list[T]], list[Row[T]] | None]]:
        """Yield each stretch of the lists with its rows, or with None if its changes are not independent."""
        has_rivals = self.has_conflicts and self._has_rivals()
        for chunk in self._chunks:
            stretch = chunk.cut(self._lists)
            if chunk.kind == "conflict":
                yield stretch, None if has_rivals else self._align_conflict(stretch)
            elif chunk.kind == "unchanged":
                yield stretch, [Three(*row) for row in zip(*stretch, strict=True)]
            elif chunk.kind == "theirs":
                yield stretch, [Three(None, None, item) for item in stretch.theirs]
            else:
                yield stretch, [Three(None, item, None) for item in stretch.ours]

    def _identify(self, item: T) -> Hashable:
        entry = self._read_entry(item)
        return entry.name if entry and entry.name else self._read_content(item)

    def _has_rivals(self) -> bool:
        """Check whether the sides added competing entries in different stretches."""
        ours = list[tuple[DiffChunk, list[T]]]()
        theirs = list[tuple[DiffChunk, list[T]]]()
        for chunk in self._chunks:
            if chunk.kind not in {"unchanged", "both"}:
                base, *sides = chunk.cut(self._lists)
                known = set(map(self._identify, base))
                for added, side in zip((ours, theirs), sides, strict=True):
                    if new := [item for item in side if self._identify(item) not in known]:
                        added.append((chunk, new))
        return any(
            are_rivals(map(self._read_entry, first), map(self._read_entry, second))
            for one, first in ours
            for two, second in theirs
            if one is not two
        )

    def _align_conflict(self, stretch: Three[list[T]]) -> list[Row[T]] | None:
        keyed = stretch.map(lambda items: {self._identify(item): item for item in items})
        base, ours, theirs = keyed
        is_reordered = any(
            [key for key in side if key in base] != [key for key in base if key in side] for side in keyed
        )
        if keyed.map(len) != stretch.map(len) or is_reordered:
            return None
        rows: list[Row[T]] = []
        deletions: list[Row[T]] = []
        our_runs, their_runs = (_group_insertions(side, base) for side in (ours, theirs))
        for key in [None, *base]:
            if key is not None:
                row = Three(*(version.get(key) for version in keyed))
                (rows if key in ours and key in theirs else deletions).append(row)
            runs = our_runs.get(key, []), their_runs.get(key, [])
            if not self._are_closed(runs, is_alone=not base):
                return None
            rows += self._interleave(*runs)
        return rows if self._are_changes_independent(rows, deletions) else None

    def _interleave(self, ours: list[T], theirs: list[T]) -> Iterator[Row[T]]:
        """Yield two runs of insertions, ours first. An element of both runs appears once."""
        shared = match_items(list(map(self._identify, ours)), list(map(self._identify, theirs)))
        our_start = their_start = 0
        for i, j in [*shared, (len(ours), len(theirs))]:
            yield from (Three(None, item, None) for item in ours[our_start:i])
            yield from (Three(None, None, item) for item in theirs[their_start:j])
            if i < len(ours):
                yield Three(None, ours[i], theirs[j])
            our_start, their_start = i + 1, j + 1

    def _are_closed(self, runs: Sequence[list[T]], *, is_alone: bool) -> bool:
        """Check that no `case` falls into or out of a run. Bare labels above one shared body are fine."""
        entries = [list(map(self._read_entry, run)) for run in runs if run]
        if is_alone and all(entry and "bare label" in entry.roles for run in entries for entry in run):
            return True
        return not any((run[0] and run[0].continues_above) or (run[-1] and run[-1].continues_below) for run in entries)

    def _are_changes_independent(self, rows: list[Row[T]], deletions: list[Row[T]]) -> bool:
        ours = list[ListEntry | None]()
        theirs = list[ListEntry | None]()
        shared = list[ListEntry | None]()
        for row in deletions:
            survivor = row.ours or row.theirs
            if row.base is None or survivor is None or self._read_content(survivor) != self._read_content(row.base):
                return False
            (ours if row.ours is None else theirs).append(self._read_entry(row.base))
        edited = ours + theirs
        for row in rows:
            old = row.base and self._read_content(row.base)
            changed = [item for item in row[1:] if item is not None and self._read_content(item) != old]
            entries = list(map(self._read_entry, changed))
            edited += entries if row.base else []
            if len(changed) == 1:
                (ours if changed[0] is row.ours else theirs).extend(entries)
            elif row.base or ours or theirs:  # Whatever both sides insert first precedes the rest in either order.
                shared += entries
        if any(entry and entry.continues_below for entry in edited):
            return False
        return are_independent(ours, theirs) and (not shared or are_independent(shared, ours + theirs))


def _group_insertions[T: Hashable](side: dict[Hashable, T], base: dict[Hashable, T]) -> dict[Hashable, list[T]]:
    """Map each key of the base to the new elements that follow it. The key None stands for the start."""
    runs: dict[Hashable, list[T]] = {}
    anchor: Hashable = None
    for key, item in side.items():
        if key in base:
            anchor = key
        else:
            runs.setdefault(anchor, []).append(item)
    return runs
