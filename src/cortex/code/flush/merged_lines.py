"""The lines that a resolution merged where git would have stopped. They are reported until a flush writes them."""

from collections.abc import Iterable

from cortex.code.merge.diff import find_edits, split_lines
from cortex.code.merge.results import LineSpan
from cortex.code.sessions.flush_marks import MergedLines
from cortex.code.trees.tree import Tree


def locate_merged_lines(tree: Tree, merged: MergedLines, content: bytes) -> tuple[LineSpan, ...]:
    """Find the merged lines in a later version of their file. Return all lines if the merged version was pruned."""
    original = tree.read_blob(merged.blob)
    if original is None:
        return (LineSpan(1, len(content.splitlines())),)
    edits = list(find_edits(split_lines(original), split_lines(content)))
    return join_spans(_move_span(span, edits) for span in merged.lines)


def join_spans(spans: Iterable[LineSpan]) -> tuple[LineSpan, ...]:
    """Sort the spans, and join those that touch."""
    joined: list[LineSpan] = []
    for span in sorted(spans, key=lambda span: span.start):
        if joined and span.start <= joined[-1].start + joined[-1].count:
            last = joined.pop()
            joined.append(LineSpan(last.start, max(last.count, span.start + span.count - last.start)))
        else:
            joined.append(span)
    return tuple(joined)


def _move_span(span: LineSpan, edits: list[tuple[slice, slice]]) -> LineSpan:
    """Shift a span by the edits above it, and extend it over those that overlap it."""
    start = old_start = span.start - 1
    end = old_end = old_start + span.count
    for old, new in edits:
        if old.stop <= old_start:
            start = new.stop + old_start - old.stop
        elif old.start <= old_start:
            start = new.start
        if old.start < old_end:
            end = new.stop + max(0, old_end - old.stop)
    return LineSpan(start + 1, max(0, end - start))
