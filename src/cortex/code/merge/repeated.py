"""Detection of a side that was already merged in, so that merging it again changes nothing.

A heuristic removes the other side's edits. The guess is confirmed if merging those edits again gives the same text.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress

from cortex.code.merge.clean import merge_cleanly
from cortex.code.merge.diff import find_edits, match_items, split_lines
from cortex.code.merge.tree.merger import SettlingMerger, TreeMerger
from cortex.code.merge.tree.nodes import MergeNode, parse_root
from cortex.code.merge.versions import Three, Unmergeable


def find_merged_side(roots: Three[MergeNode], path: str) -> bytes | None:
    """Return a side's text if it already is the result of a clean merge with the other side. Otherwise return None."""
    base, ours, theirs = roots
    merged = [side.source for side, other in ((ours, theirs), (theirs, ours)) if _contains(base, side, other, path)]
    return merged[0] if len(merged) == 1 else None


def _contains(base: MergeNode, side: MergeNode, other: MergeNode, path: str) -> bool:
    before, after, edited = (set(_list_lines(root)) for root in (base, side, other))
    new_lines = edited - before
    has_most_new_lines = 2 * len(new_lines & after) > len(new_lines)
    versions = Three(base, side, other)
    if not has_most_new_lines or _keeps_deleted_lines(versions) or _changes_deleted_code(versions):
        return False
    for text in _guess_earlier_texts(base, side, other):
        earlier = parse_root(text, base.language)
        for roots in (Three(base, earlier, other), Three(base, other, earlier)):
            with suppress(Unmergeable):
                if merge_cleanly(roots, TreeMerger(path))[0] == side.source:
                    return True
    return False


def _list_lines(root: MergeNode) -> list[bytes]:
    return list(filter(None, (line.strip(b" \t,") for line in split_lines(root.source))))


def _keeps_deleted_lines(roots: Three[MergeNode]) -> bool:
    """Check whether ours still has a line that theirs deleted. Repeating the merge would treat it as newly added.

    A line that theirs also has elsewhere, such as `try {`, counts only at its old position.
    """
    lines = roots.map(_list_lines)
    base, ours, theirs = lines.map(Counter)
    surplus = {line for line in base - theirs if ours[line] > theirs[line]}
    if not surplus <= theirs.keys():
        return True
    in_ours, in_theirs = (dict(match_items(lines.base, side)) for side in (lines.ours, lines.theirs))
    return any(lines.base[row] in surplus for row in in_ours.keys() - in_theirs.keys())


def _changes_deleted_code(roots: Three[MergeNode]) -> bool:
    """Check whether ours changed code that theirs deleted. Repeating the merge would treat it as newly added."""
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
    """Return `side` without the edits that turn `base` into `other`, even if they are adjacent to its own edits."""
    places = dict(match_items(other, side))
    slots = [[line] for line in side]
    for old, new in find_edits(base, other):
        added = [places[row] for row in range(new.start, new.stop) if row in places]
        for place in added:
            slots[place] = []
        if added or new.stop in places:
            slots[added[0] if added else places[new.stop]][:0] = base[old]
    return b"\n".join(line for slot in slots for line in slot)
