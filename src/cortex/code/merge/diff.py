"""Patience diff and diff3 over sequences of lines or other hashable items."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from difflib import Match, SequenceMatcher
from typing import Any, Literal, NamedTuple

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.versions import Three, VersionName

Pairs = list[tuple[int, int]]
ChunkKind = Literal["unchanged", "ours", "theirs", "both", "conflict"]

# Comparing a range without unique items takes quadratic time. Above this limit, the range counts as replaced.
_COMPARISONS_MAX = 4_000_000


class DiffChunk(NamedTuple):
    """Corresponding ranges of three sequences. `kind` names the side that changed; `both` means identical changes."""

    kind: ChunkKind
    spans: Three[slice]

    def cut[T](self, sequences: Three[list[T]]) -> Three[list[T]]:
        return Three(*(items[span] for items, span in zip(sequences, self.spans, strict=True)))


class _Reach(NamedTuple):
    """The rows of the base that an edit covers in any of its possible positions."""

    start: int
    stop: int
    is_insertion: bool


def split_lines(text: bytes) -> list[bytes]:
    return text.split(b"\n")


def match_items[H: Hashable](old: Sequence[H], new: Sequence[H]) -> Pairs:
    """Return the index pairs of the unchanged items, ascending in both sequences."""
    pairs: Pairs = []
    pending = [(0, len(old), 0, len(new))]
    while pending:
        old_start, old_end, new_start, new_end = pending.pop()
        while old_start < old_end and new_start < new_end and old[old_start] == new[new_start]:
            pairs.append((old_start, new_start))
            old_start = old_start + 1
            new_start = new_start + 1
        while old_start < old_end and new_start < new_end and old[old_end - 1] == new[new_end - 1]:
            old_end = old_end - 1
            new_end = new_end - 1
            pairs.append((old_end, new_end))
        if old_start == old_end or new_start == new_end:
            continue
        check_deadline()
        middles = old[old_start:old_end], new[new_start:new_end]
        anchors = [(old_start + i, new_start + j) for i, j in _match_unique(*middles)]
        if not anchors:
            pairs += [(old_start + i, new_start + j) for i, j in _match_longest_runs(*middles)]
            continue
        pairs += anchors
        for i, j in [*anchors, (old_end, new_end)]:
            if old_start < i and new_start < j:
                pending.append((old_start, i, new_start, j))
            old_start = i + 1
            new_start = j + 1
    return sorted(pairs)


def find_edits[H: Hashable](old: Sequence[H], new: Sequence[H]) -> Iterator[tuple[slice, slice]]:
    return _find_gaps(match_items(old, new), len(old), len(new))


def diff_three[H: Hashable](sequences: Three[list[H]]) -> Iterator[DiffChunk]:
    """Split the sequences at the items that both sides kept. Adjacent changes form one chunk."""
    base, ours, theirs = sequences
    return _split_chunks(sequences, match_items(base, ours), match_items(base, theirs))


def diff_lines(lines: Three[list[bytes]]) -> Iterator[DiffChunk]:
    """Split like `diff_three`, but put two edits into one chunk if it is ambiguous which comes first.

    A new function that ends like the one above it could have been inserted before or after that ending. If the other
    side edited the ending, the choice would decide which function gets the edit.
    """
    base, ours, theirs = lines
    in_ours = match_items(base, ours)
    in_theirs = match_items(base, theirs)
    doubtful = _find_contested_rows(_list_reaches(base, ours, in_ours), _list_reaches(base, theirs, in_theirs))
    return _split_chunks(lines, [pair for pair in in_ours if pair[0] not in doubtful], in_theirs)


def merge_sequences[H: Hashable](sequences: Three[list[H]]) -> list[H] | None:
    """Return the sequence with both sides' changes, or None if the changes overlap or are adjacent."""
    chunks = list(diff_three(sequences))
    return None if any(chunk.kind == "conflict" for chunk in chunks) else _apply_chunks(chunks, sequences, "ours")


def merge_lines(texts: Three[bytes]) -> bytes | None:
    """Return the text with both sides' changes, or None if they overlap, are adjacent or have no certain order."""
    base, ours, theirs = lines = texts.map(split_lines)
    chunks = list(diff_lines(lines))
    has_conflict = any(chunk.kind == "conflict" for chunk in chunks)
    # With repeated lines, the two diffs can place the same edit differently. diff3 would then apply it twice.
    for side, other in ((ours, theirs), (theirs, ours)):
        if _repeats_edits(base, side, other) and (not has_conflict or merge_sequences(lines) is not None):
            return b"\n".join(side)
    return None if has_conflict else b"\n".join(_apply_chunks(chunks, lines, "ours"))


def is_ambiguous(texts: Three[bytes]) -> bool:
    """Check whether the lines would merge only by a guess at the position of an insertion or deletion."""
    return merge_lines(texts) is None and merge_sequences(texts.map(split_lines)) is not None


def merge_lines_preferring(texts: Three[bytes], winner: VersionName) -> bytes:
    lines = texts.map(split_lines)
    return b"\n".join(_apply_chunks(list(diff_lines(lines)), lines, winner))


def includes_edits(base: list[bytes], side: list[bytes], other: list[bytes]) -> bool:
    """Check whether `other` is on a shortest edit path from `base` to `side`."""
    start = Counter(base)
    middle = Counter(other)
    end = Counter(side)
    if start == middle or not start & end <= middle <= start | end:
        return False
    return _count_edits(base, other) + _count_edits(other, side) == _count_edits(base, side)


def _find_gaps(pairs: Pairs, old_length: int, new_length: int) -> Iterator[tuple[slice, slice]]:
    old_start = new_start = 0
    for i, j in [*pairs, (old_length, new_length)]:
        if i > old_start or j > new_start:
            yield slice(old_start, i), slice(new_start, j)
        old_start = i + 1
        new_start = j + 1


def _split_chunks[H: Hashable](
    sequences: Three[list[H]], ours_pairs: Pairs, theirs_pairs: Pairs
) -> Iterator[DiffChunk]:
    base, ours, theirs = sequences
    in_theirs = dict(theirs_pairs)
    stable = [(i, j, in_theirs[i]) for i, j in ours_pairs if i in in_theirs]
    end = (len(base), len(ours), len(theirs))
    run_start = run_end = (0, 0, 0)
    for place in [*stable, end]:
        if (place != run_end or place == end) and run_start != run_end:
            yield DiffChunk("unchanged", Three(*map(slice, run_start, run_end, strict=False)))
        if place != run_end:
            spans = Three(*map(slice, run_end, place, strict=False))
            yield DiffChunk(_classify_change(base[spans.base], ours[spans.ours], theirs[spans.theirs]), spans)
            run_start = place
        run_end = (place[0] + 1, place[1] + 1, place[2] + 1)


def _list_reaches(base: list[bytes], side: list[bytes], pairs: Pairs) -> list[_Reach]:
    reaches = []
    for old, new in _find_gaps(pairs, len(base), len(side)):
        check_deadline()
        is_insertion = old.start == old.stop
        up = down = 0
        if is_insertion:
            up, down = _measure_slack(side, new)
        elif new.start == new.stop:
            up, down = _measure_slack(base, old)
        reaches.append(_Reach(old.start - up, old.stop + down, is_insertion))
    return sorted(reaches)


def _measure_slack(lines: list[bytes], block: slice) -> tuple[int, int]:
    """Return how far an inserted or deleted block can slide up and down and still describe the same edit."""
    up = down = 0
    while up < block.start and lines[block.start - up - 1] == lines[block.stop - up - 1]:
        up += 1
    while block.stop + down < len(lines) and lines[block.start + down] == lines[block.stop + down]:
        down += 1
    return up, down


def _find_contested_rows(ours: list[_Reach], theirs: list[_Reach]) -> set[int]:
    """Return the base rows of the edits that could slide into or past an edit of the other side."""
    rows: set[int] = set()
    waiting = theirs[::-1]
    near: list[_Reach] = []
    for first in ours:
        check_deadline()
        while waiting and waiting[-1].start <= first.stop:
            near.append(waiting.pop())
        near = [second for second in near if second.stop >= first.start]
        for second in near:
            overlaps = first.start < second.stop and second.start < first.stop
            if overlaps or (first.is_insertion and second.is_insertion and second.start <= first.stop):
                rows.update(range(min(first.start, second.start), max(first.stop, second.stop)))
    return rows


def _repeats_edits(base: list[bytes], side: list[bytes], other: list[bytes]) -> bool:
    """Check whether `side` has the edits of `other`, and not merely the same lines among other new code."""
    if not includes_edits(base, side, other):
        return False
    known = {*base, *other}
    added = Counter(other) - Counter(base)
    for _, span in find_edits(base, side):
        lines = set(filter(bytes.strip, side[span]))
        if lines - known and lines & added.keys():
            return False
    return True


def _count_edits(old: list[bytes], new: list[bytes]) -> int:
    return len(old) + len(new) - 2 * len(match_items(old, new))


def _apply_chunks[T](chunks: list[DiffChunk], sequences: Three[list[T]], winner: VersionName) -> list[T]:
    sources: dict[ChunkKind, VersionName] = {"theirs": "theirs", "conflict": winner}
    return [item for chunk in chunks for item in chunk.cut(sequences).get(sources.get(chunk.kind, "ours"))]


def _classify_change[H: Hashable](base: list[H], ours: list[H], theirs: list[H]) -> ChunkKind:
    if base == ours:
        return "theirs"
    if base == theirs:
        return "ours"
    return "both" if ours == theirs else "conflict"


def _match_unique[H: Hashable](old: Sequence[H], new: Sequence[H]) -> Pairs:
    """Match the items that occur once in each sequence, and return the longest increasing subsequence."""
    in_new = _locate_unique(new)
    in_old = {in_new[item]: i for item, i in _locate_unique(old).items() if item in in_new}
    pile_tops: list[int] = []
    predecessors: dict[int, int | None] = {}
    for j in in_old:
        pile = bisect_left(pile_tops, j)
        pile_tops[pile : pile + 1] = [j]
        predecessors[j] = pile_tops[pile - 1] if pile else None
    series: Pairs = []
    last = pile_tops[-1] if pile_tops else None
    while last is not None:
        series.append((in_old[last], last))
        last = predecessors[last]
    return series[::-1]


def _locate_unique[H: Hashable](items: Sequence[H]) -> dict[H, int]:
    places: dict[H, int | None] = {}
    for place, item in enumerate(items):
        places[item] = None if item in places else place
    return {item: place for item, place in places.items() if place is not None}


class _TimedMatcher(SequenceMatcher[Hashable]):
    def find_longest_match(self, *bounds: Any, **named_bounds: Any) -> Match:
        check_deadline()
        return super().find_longest_match(*bounds, **named_bounds)


def _match_longest_runs[H: Hashable](old: Sequence[H], new: Sequence[H]) -> Pairs:
    if len(old) * len(new) >= _COMPARISONS_MAX:
        return []
    runs = _TimedMatcher(None, old, new, autojunk=False).get_matching_blocks()
    return [(i + offset, j + offset) for i, j, size in runs for offset in range(size)]
