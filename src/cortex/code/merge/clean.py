"""The attempt to merge a parsed file without conflicts: first by lines, then by syntax tree."""

from contextlib import suppress

from cortex.code.merge.diff import merge_lines, split_lines
from cortex.code.merge.gates.integrity import check_indentation, check_syntax, check_tokens
from cortex.code.merge.results import MergeMethod
from cortex.code.merge.tokens import count_tokens
from cortex.code.merge.tree.merger import TreeMerger
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.tree.reformatting import merge_reformatted_file
from cortex.code.merge.versions import Three, Unmergeable


def merge_cleanly(roots: Three[MergeNode], merger: TreeMerger) -> tuple[bytes, MergeMethod]:
    """Return a merge that passes the checks in `gates`, and the method used. Raises Unmergeable."""
    texts = roots.map(lambda root: root.source)
    if (merged := merge_lines(texts)) is not None:
        # If the check fails, try the tree merge, which deduplicates code that both sides added in different places.
        with suppress(Unmergeable):
            check_syntax(roots, merged)
            return merged, "lines"
    try:
        return _merge_trees(roots, merger), "syntax"
    except Unmergeable:
        if (merged := merge_reformatted_file(roots)) is None:
            raise
        return merged, "syntax"


def _merge_trees(roots: Three[MergeNode], merger: TreeMerger) -> bytes:
    texts = roots.map(lambda root: root.source)
    merged = merger.merge_roots(roots)
    if _is_complete_side(texts, merged):
        return merged
    check_syntax(roots, merged)
    if not merger.has_shifted_lines:
        check_indentation(roots, merged)
    check_tokens(texts, count_tokens(merged))
    return merged


def _is_complete_side(texts: Three[bytes], merged: bytes) -> bool:
    """Check whether the result is a side that already has the other's edits. `check_tokens` would count them twice."""
    if merged not in (texts.ours, texts.theirs):
        return False
    other = texts.theirs if merged == texts.ours else texts.ours
    before, edited, after = ({line.rstrip(b",") for line in split_lines(text)} for text in (texts.base, other, merged))
    return before != edited and edited - before <= after and after.isdisjoint(before - edited)
