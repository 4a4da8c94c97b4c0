"""Merging a parsed file: cleanly if possible, or else three times, so that base, ours and theirs each win once.

The variants agree on everything that merged cleanly, so their differences are exactly the conflicts.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from cortex.code.merge.diff import find_edits, match_items, merge_lines, merge_lines_preferring, split_lines
from cortex.code.merge.gates.integrity import check_indentation, check_syntax, check_tokens
from cortex.code.merge.results import MergeMethod
from cortex.code.merge.tokens import compile_word, count_tokens
from cortex.code.merge.tree.elements import Places
from cortex.code.merge.tree.merger import SettlingMerger, TreeMerger
from cortex.code.merge.tree.nodes import MergeNode, parse_root
from cortex.code.merge.tree.reformatting import merge_reformatted_file
from cortex.code.merge.versions import VERSION_NAMES, Three, Unmergeable

# Each round can find one more duplicate.
_ROUNDS_MAX = 8


@dataclass(frozen=True)
class MergeVariants:
    """The three merge results, and the refusals that explain why they differ."""

    texts: Three[bytes]
    general_refusal: Unmergeable | None = None
    gate_refusals: Sequence[Unmergeable] = ()
    rule_refusals: Sequence[tuple[Unmergeable, Places]] = ()


def build_line_variants(texts: Three[bytes], refusal: Unmergeable | None = None) -> MergeVariants:
    """Build the variants by line merge. If a refused file's lines merge cleanly, every change becomes a conflict."""
    variants = VERSION_NAMES.map(lambda winner: merge_lines_preferring(texts, winner))
    return MergeVariants(texts if refusal and variants.ours == variants.theirs else variants, refusal)


def build_variants(roots: Three[MergeNode], merger: TreeMerger, refusals: list[Unmergeable]) -> MergeVariants:
    """Build the variants of a file whose merge was refused. The variants for ours and theirs always differ."""
    texts = roots.map(lambda root: root.source)
    gate_refusals = [refusal for refusal in refusals if refusal.subject]
    for _ in range(_ROUNDS_MAX):
        inputs = _withhold_changes(texts, gate_refusals)
        try:
            variants = _build_tree_variants(roots, inputs, merger, gate_refusals)
        except Unmergeable as refusal:
            if refusal.subject and all(refusal.subject != known.subject for known in gate_refusals):
                gate_refusals.append(refusal)
                continue
            variants = MergeVariants(
                Three(*map(merge_lines_preferring, inputs, VERSION_NAMES, strict=True)), None, gate_refusals
            )
        if variants.texts.ours != variants.texts.theirs:
            return variants
        break
    return MergeVariants(texts, refusals[0], gate_refusals)


def build_placement_variants(
    roots: Three[MergeNode], path: str, ours: bytes, refusal: Unmergeable
) -> MergeVariants | None:
    """Build the variants for code that both sides added in different places, of which git keeps both copies.

    Each side's variant has one copy, in that side's place, and all other edits. `ours` is the tree merge of `roots`.
    Return None for any other refusal.
    """
    try:
        theirs, _ = merge_cleanly(Three(roots.base, roots.theirs, roots.ours), TreeMerger(path))
    except Unmergeable:
        return None
    return build_rival_variants(ours, theirs, refusal)


def build_rival_variants(ours: bytes, theirs: bytes, refusal: Unmergeable) -> MergeVariants | None:
    """Build the variants that offer a choice between two complete merges. Return None if they are equal."""
    if ours == theirs:
        return None
    lines = split_lines(ours)
    shared = b"\n".join(lines[row] for row, _ in match_items(lines, split_lines(theirs)))
    return MergeVariants(Three(shared, ours, theirs), refusal)


def _withhold_changes(texts: Three[bytes], refusals: list[Unmergeable]) -> Three[Three[bytes]]:
    """Return the inputs of each variant. A losing side's edits are reverted if they contain a refusal's subject."""
    base, ours, theirs = texts
    losing_ours, losing_theirs = (_revert_edits(base, side, refusals) for side in (ours, theirs))
    return Three(
        base=Three(base, losing_ours, losing_theirs),
        ours=Three(base, ours, losing_theirs),
        theirs=Three(base, losing_ours, theirs),
    )


def _revert_edits(base: bytes, side: bytes, refusals: list[Unmergeable]) -> bytes:
    if not refusals:
        return side
    patterns = [compile_word(line.strip()) for each in refusals for line in split_lines(each.subject) if line.strip()]
    old_lines = split_lines(base)
    lines = split_lines(side)
    for old, new in reversed(list(find_edits(old_lines, lines))):
        edit = b"\n".join(old_lines[old] + lines[new])
        if any(pattern.search(edit) for pattern in patterns):
            lines[new] = old_lines[old]
    return b"\n".join(lines)


def _build_tree_variants(
    roots: Three[MergeNode], inputs: Three[Three[bytes]], clean: TreeMerger, gate_refusals: list[Unmergeable]
) -> MergeVariants:
    """Build the variants by tree merge. Raises Unmergeable if the code merged around the conflicts fails a check."""
    parsed = {root.source: root for root in roots}
    parsed |= {text: parse_root(text, roots.base.language) for text in inputs.base if text not in parsed}
    mergers = VERSION_NAMES.map(lambda winner: SettlingMerger(clean, winner))
    variants = VERSION_NAMES.map(lambda name: mergers.get(name).merge_roots(inputs.get(name).map(parsed.__getitem__)))
    for text in (variants.ours, variants.theirs):
        check_syntax(roots, text)
        if not clean.has_shifted_lines:
            check_indentation(roots, text)
    # Cleanly merged code is in all three variants, so ours + theirs - base counts each side's changes once.
    tokens = count_tokens(variants.ours + variants.theirs)
    tokens.subtract(count_tokens(variants.base))
    check_tokens(roots.map(lambda root: root.source), tokens)
    return MergeVariants(variants, None, gate_refusals, mergers.ours.refusals + mergers.theirs.refusals)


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
