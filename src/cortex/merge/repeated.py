"""Recognises a side that has been merged in before, so that merging it again changes nothing.

The other side's edits are taken out by guesswork. The proof is that merging them in again gives the same text.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress

from cortex.merge.clean import merge_cleanly
from cortex.merge.diff import find_edits, match_items, split_lines
from cortex.merge.tree.merger import SettlingMerger, TreeMerger
from cortex.merge.tree.nodes import MergeNode, parse_root
from cortex.merge.versions import Three, Unmergeable


def find_merged_side(roots: Three[MergeNode]) -> bytes | None:
    """The text of a side that is already the result of a clean merge with the other."""
    base, ours, theirs = roots
    merged = [side.source for side, other in ((ours, theirs), (theirs, ours)) if _contains(base, side, other)]
    return merged[0] if len(merged) == 1 else None


def _contains(base: MergeNode, side: MergeNode, other: MergeNode) -> bool:
    before, after, edited = map(_count_lines, (base, side, other))
    new_lines = edited.keys() - before.keys()
    has_most_new_lines = 2 * len(new_lines & after.keys()) > len(new_lines)
    # A line that is still there would pass as deleted by the other and added anew by this side.
    has_deleted_lines = any(after[line] > edited[line] for line in before - edited)
    if not has_most_new_lines or has_deleted_lines or _changes_deleted_code(Three(base, side, other)):
        return False
    for text in _guess_earlier_texts(base, side, other):
        earlier = parse_root(text, base.language)
        for roots in (Three(base, earlier, other), Three(base, other, earlier)):
            with suppress(Unmergeable):
                if merge_cleanly(roots, TreeMerger())[0] == side.source:
                    return True
    return False


def _count_lines(root: MergeNode) -> Counter[bytes]:
    return Counter(filter(None, (line.strip(b" \t,") for line in split_lines(root.source))))


def _changes_deleted_code(roots: Three[MergeNode]) -> bool:
    """Whether ours has other code where theirs deleted some. That would pass as the deletion and an addition."""
    base, ours, theirs = roots.map(lambda root: [line for line in split_lines(root.source) if line.strip()])
    deletions = {new.start for _, new in find_edits(base, theirs) if new.start == new.stop}
    if any(old.start in deletions for old, _ in find_edits(theirs, ours)):
        return True
    merger = SettlingMerger(TreeMerger(), "ours")
    with suppress(Unmergeable):
        merger.merge_roots(roots)
    return any(refusal.kind == "deleted_and_changed" and places.ours for refusal, places in merger.refusals)


def _guess_earlier_texts(base: MergeNode, side: MergeNode, other: MergeNode) -> Iterator[bytes]:
    yield _revert_lines(*(split_lines(root.source) for root in (base, side, other)))
    with suppress(Unmergeable):
        yield TreeMerger().merge_roots(Three(other, side, base))


def _revert_lines(base: list[bytes], side: list[bytes], other: list[bytes]) -> bytes:
    """`side` without the edits that lead from `base` to `other`, even where they touch its own."""
    places = dict(match_items(other, side))
    slots = [[line] for line in side]
    for old, new in find_edits(base, other):
        added = [places[row] for row in range(new.start, new.stop) if row in places]
        for place in added:
            slots[place] = []
        if added or new.stop in places:
            slots[added[0] if added else places[new.stop]][:0] = base[old]
    return b"\n".join(line for slot in slots for line in slot)
