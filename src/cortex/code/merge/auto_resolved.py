"""Finding the lines of a merge that Cortex decided, because git would have stopped there."""

from collections.abc import Iterator

from cortex.code.merge.deadline import check_deadline, limit_time
from cortex.code.merge.diff import diff_lines, find_edits, split_lines
from cortex.code.merge.git_merge import CONFLICT_LINE
from cortex.code.merge.results import AutoResolution, FileMerge, LineSpan, PartSpan
from cortex.code.merge.versions import Three

_DIFF_SECONDS_MAX = 2


def outline_conflicts(texts: Three[bytes]) -> bytes | None:
    """Return the equivalent of `GitMerge.outline` for a machine without git."""
    lines = texts.map(split_lines)
    outline: list[bytes] = []
    for chunk in diff_lines(lines):
        if chunk.kind == "conflict":
            outline.append(CONFLICT_LINE)
        else:
            outline += chunk.cut(lines).get("theirs" if chunk.kind == "theirs" else "ours")
    return b"\n".join(outline) if CONFLICT_LINE in outline else None


def describe_edits(path: str, ours: bytes, merged: bytes) -> AutoResolution:
    """Name all the lines that a merge changed, for a file in which git stops whether or not its lines conflict."""
    lines = split_lines(merged)
    try:
        with limit_time(_DIFF_SECONDS_MAX):
            spans = tuple(
                LineSpan(new.start + 1, new.stop - new.start) for _, new in find_edits(split_lines(ours), lines)
            )
    except TimeoutError:
        spans = ()
    return AutoResolution(path, spans or (LineSpan(1, merged.count(b"\n")),))


def find_auto_resolved(merge: FileMerge, outline: bytes) -> Iterator[PartSpan]:
    """Yield the places outside open conflicts where the merge differs from git's outline."""
    texts = [part if isinstance(part, str) else part.ours for part in merge.parts]
    expected, actual = (split_lines(text.replace(b"\r\n", b"\n")) for text in (outline, "".join(texts).encode()))
    edits = [new for _, new in find_edits(expected, actual)]
    rows = []
    end = 0
    for text in texts:
        rows.append(range(end, end + text.count("\n")))
        end = rows[-1].stop
    open_rows = [span for span, part in zip(rows, merge.parts, strict=True) if not isinstance(part, str)]
    # An edit that touches an open conflict is part of it, unless it also has lines of its own.
    for edit in edits:
        check_deadline()
        is_removal = edit.start == edit.stop
        if is_removal and any(span.start <= edit.start <= span.stop for span in open_rows):
            continue
        for number, span in enumerate(rows):
            start = max(edit.start, span.start)
            count = min(edit.stop, span.stop) - start
            if isinstance(merge.parts[number], str) and (count > 0 or (is_removal and count == 0)):
                yield PartSpan(number, LineSpan(start - span.start + 1, count))
