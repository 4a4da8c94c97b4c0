"""Conversion of the differences between merge variants into conflicts with a symbol, lines, reason and proposal."""

import io
from bisect import bisect_left
from contextlib import suppress
from itertools import accumulate

from msgspec.structs import replace

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import diff_lines, match_items
from cortex.code.merge.gates.references import find_broken_references
from cortex.code.merge.results import LineSpan, MergeConflict
from cortex.code.merge.tokens import compile_word, measure_indentation
from cortex.code.merge.tree.merger import TreeMerger
from cortex.code.merge.tree.nodes import MergeNode, parse_root
from cortex.code.merge.units import UnitFinder
from cortex.code.merge.variants import MergeVariants, merge_cleanly
from cortex.code.merge.versions import Three, Unmergeable
from cortex.errors import ParseError

Parts = tuple[str | MergeConflict, ...]

# Each proposal costs a merge of the whole file.
_PROPOSALS_MAX = 20


class _Locator:
    """Maps the lines of a merge variant to the lines of the version that wins conflicts in that variant."""

    def __init__(self, variant: list[bytes], source: bytes, root: MergeNode | None) -> None:
        self._variant = variant
        self.source = source
        lines = _read_lines(source)
        self._offsets = [0, *accumulate(map(len, lines))]
        self._matches = match_items(variant, lines)
        self._units = UnitFinder(root) if root else None

    def locate(self, span: slice) -> LineSpan:
        size = span.stop - span.start
        first, end = (bisect_left(self._matches, (line, 0)) for line in (span.start, span.stop))
        if end - first < size:  # The merge moved or changed some of the lines.
            text = b"".join(self._variant[span]).strip()
            if self.source.count(text) == 1:
                return LineSpan(self.source.count(b"\n", 0, self.source.find(text)) + 1, text.count(b"\n") + 1)
        if first < end:
            start = self._matches[first][1]
            return LineSpan(start + 1, self._matches[end - 1][1] + 1 - start)
        start = self._matches[first - 1][1] + 1 if first else 0
        return LineSpan(start + 1, min(size, len(self._offsets) - 1 - start))

    def overlaps(self, lines: LineSpan, start: int, end: int) -> bool:
        return start < self._offsets[lines.start - 1 + lines.count] and self._offsets[lines.start - 1] < end

    def name_unit(self, lines: LineSpan) -> str:
        """Return the symbol at the first of these lines that is not blank or a comment, or else at the last line."""
        unit = ""
        if self._units:
            for line in range(lines.start, lines.start + lines.count):
                start, end = self._offsets[line - 1 : line + 1]
                unit = self._units.name_unit(min(start + measure_indentation(self.source[start:end]), end - 1))
                if self.source[start:end].lstrip()[:1] not in b"#/*":
                    break
        return unit


def describe_conflicts(variants: MergeVariants, texts: Three[bytes], roots: Three[MergeNode] | None = None) -> Parts:
    if variants.texts.ours == variants.texts.theirs:
        return (variants.texts.ours.decode(),)
    lines = variants.texts.map(_read_lines)
    locators = Three(*map(_Locator, lines, texts, roots or (None, None, None), strict=True))
    parts: list[str | MergeConflict] = []
    number = 0
    for chunk in diff_lines(lines):
        check_deadline()
        contents = chunk.cut(lines).map(b"".join)
        if contents.ours == contents.theirs:
            parts.append(contents.ours.decode())
            continue
        number += 1
        spans = Three(*map(_Locator.locate, locators, chunk.spans, strict=True))
        refusal = _find_refusal(variants, contents, locators, spans)
        unit = next(filter(None, map(_Locator.name_unit, locators, spans, strict=True)), "")
        parts.append(make_conflict(number, refusal, contents.map(bytes.decode), spans, unit))
    return tuple(parts)


def make_conflict(
    number: int, refusal: Unmergeable, texts: Three[str], spans: Three[LineSpan], unit: str = ""
) -> MergeConflict:
    return MergeConflict(
        number=number,
        kind=refusal.kind,
        reason=refusal.reason,
        unit=unit,
        base=texts.base,
        ours=texts.ours,
        theirs=texts.theirs,
        base_lines=spans.base,
        ours_lines=spans.ours,
        theirs_lines=spans.theirs,
    )


def add_proposals(parts: Parts, language: str) -> Parts:
    """Add a proposal to each conflict whose edits can be combined, until the time limit is reached."""
    proposed = list(parts)
    context = [part if isinstance(part, str) else part.ours for part in parts]
    candidates = [
        (place, part)
        for place, part in enumerate(parts)
        if isinstance(part, MergeConflict) and len({"", part.base, part.ours, part.theirs}) == 4
    ]
    with suppress(TimeoutError, ParseError):
        for place, conflict in candidates[:_PROPOSALS_MAX]:
            before = "".join(context[:place])
            after = "".join(context[place + 1 :])
            proposed[place] = replace(conflict, proposal=_propose(conflict, before, after, language))
    return tuple(proposed)


def _propose(conflict: MergeConflict, before: str, after: str, language: str) -> str | None:
    """Merge the file again as if this were its only conflict, with the less certain rules enabled."""
    if conflict.kind in {"reference", "duplicate", "order"} or language in {"markdown", "sql"}:
        return None
    texts = Three(conflict.base, conflict.ours, conflict.theirs)
    roots = texts.map(lambda text: parse_root((before + text + after).encode(), language))
    try:
        merged = merge_cleanly(roots, TreeMerger(is_proposal=True))[0].decode()
    except Unmergeable:
        return None
    proposal = merged[len(before) : len(merged) - len(after)]
    return proposal if merged == before + proposal + after and not any(find_broken_references(roots)) else None


def _read_lines(text: bytes) -> list[bytes]:
    return io.BytesIO(text).readlines()  # Unlike `splitlines`, this does not end a line at a lone CR.


def _find_refusal(
    variants: MergeVariants, contents: Three[bytes], locators: Three[_Locator], spans: Three[LineSpan]
) -> Unmergeable:
    for refusal in variants.gate_refusals:
        if compile_word(refusal.subject).search(b"".join(contents)):
            return refusal
    for refusal, places in variants.rule_refusals:
        for locator, lines, nodes in zip(locators, spans, places, strict=True):
            if lines.count and any(locator.overlaps(lines, node.start, node.end) for node in nodes):
                return refusal
    if variants.general_refusal:
        return variants.general_refusal
    if variants.gate_refusals and contents.merge_trivially() is not None:
        return variants.gate_refusals[0]
    return Unmergeable("both_changed", "both sides changed the same or adjacent lines")
