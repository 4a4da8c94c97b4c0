"""Resolving a merged file's conflicts, writing them between markers, and reporting the rest. Loads no grammar."""

import io
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import accumulate, takewhile
from typing import Literal

from msgspec.structs import replace

from cortex.code.merge.results import AutoResolution, CheckOutcome, FileMerge, LineSpan, MergeConflict, Side
from cortex.errors import Invalid, NotFound

ConflictChoice = Literal["ours", "theirs", "base", "proposal"]

_SPANS_SHOWN_MAX = 20
_CHECK_REMARKS: dict[CheckOutcome, str] = {
    "not_run": "no check has run on the result, so review and test it",
    "passed": "the check passed on the result",
    "failed": "the check failed on the result",
}


@dataclass(frozen=True)
class MarkerStyle:
    """The labels and length of conflict markers, and whether the base is shown between the sides."""

    ours: str = "ours"
    base: str = "base"
    theirs: str = "theirs"
    size: int = 7
    shows_base: bool = False


def resolve_by_choice(merge: FileMerge, number: int, choice: ConflictChoice) -> FileMerge:
    conflict = _find_conflict(merge, number)
    text: str | None = getattr(conflict, choice)
    if text is None:
        raise Invalid(f"conflict {number} has no proposal", "choose a side or supply a text")
    return _replace_conflict(merge, conflict, text)


def resolve_with_text(merge: FileMerge, number: int, text: str) -> FileMerge:
    conflict = _find_conflict(merge, number)
    if conflict.kind == "binary":
        raise Invalid("this file is not merged as text", "choose a side")
    if "\r\n" not in conflict.ours + conflict.theirs:
        text = text.replace("\r\n", "\n")
    merge.text_format.encode(text)  # Fail now if the text cannot be encoded.
    return _replace_conflict(merge, conflict, text and text.removesuffix("\n") + "\n")


def resolve_all(merge: FileMerge, side: Side) -> FileMerge:
    """Let one side win every open conflict. The other side's changes outside the conflicts are kept."""
    return replace(merge, parts=tuple(part if isinstance(part, str) else getattr(part, side) for part in merge.parts))


def render_markers(merge: FileMerge, style: MarkerStyle) -> bytes:
    """Return the file with git's markers around each open conflict. For a binary file, return ours, as git does."""
    text_format = merge.text_format
    if merge.parts and isinstance(merge.parts[-1], MergeConflict):
        text_format = replace(text_format, omits_last_line_end=False)
    texts = (part if isinstance(part, str) else _mark(part, style, text_format.encoding) for part in merge.parts)
    return text_format.encode("".join(texts))


def list_auto_resolved(merge: FileMerge, path: str, style: MarkerStyle | None = None) -> list[AutoResolution]:
    """Return the file's entry for a report, if it needs one. Line numbers count the markers of open conflicts."""
    if not merge.auto_resolved:
        return []
    texts = (part if isinstance(part, str) else _mark(part, style or MarkerStyle(), "utf-8") for part in merge.parts)
    offsets = [0, *accumulate(text.count("\n") for text in texts)]
    spans: list[LineSpan] = []
    for place in merge.auto_resolved:
        start = offsets[place.part] + place.lines.start
        end = start + place.lines.count
        if spans and spans[-1].start + spans[-1].count == start:
            start = spans.pop().start
        spans.append(LineSpan(start, end - start))
    return [AutoResolution(path, tuple(spans))]


def format_auto_resolved(resolutions: Iterable[AutoResolution]) -> Iterator[str]:
    """Yield one printable line for each file."""
    for resolution in resolutions:
        path = resolution.path if resolution.path.isprintable() else repr(resolution.path)
        lines = ",".join(map(_format_span, resolution.lines[:_SPANS_SHOWN_MAX]))
        if len(resolution.lines) > _SPANS_SHOWN_MAX:
            lines += f" and {len(resolution.lines) - _SPANS_SHOWN_MAX:,} more places"
        yield f"{path}:{lines}: Cortex resolved a conflict that git could not; {_CHECK_REMARKS[resolution.check]}"


def _format_span(span: LineSpan) -> str:
    return f"{span.start}-{span.start + span.count - 1}" if span.count > 1 else str(span.start)


def _mark(conflict: MergeConflict, style: MarkerStyle, encoding: str) -> str:
    if conflict.kind == "binary":
        return conflict.ours

    def format_marker(sign: str, label: str) -> str:
        line = sign * style.size + " " + " ".join(label.splitlines())
        return line.encode(encoding, "replace").decode(encoding) + "\n"

    if style.shows_base:
        before = ""
        ours = conflict.ours + format_marker("|", style.base) + conflict.base
        theirs = conflict.theirs
        after = ""
    else:
        before, ours, theirs, after = _split_common_lines(conflict.ours, conflict.theirs)
    return (
        before
        + format_marker("<", style.ours)
        + ours
        + "=" * style.size
        + "\n"
        + theirs
        + format_marker(">", style.theirs)
        + after
    )


def _split_common_lines(ours: str, theirs: str) -> tuple[str, ...]:
    """Return the common leading lines, the rest of ours, the rest of theirs, and the common trailing lines."""
    first, second = (io.StringIO(text).readlines() for text in (ours, theirs))
    start = _count_equal_lines(first, second)
    tail = _count_equal_lines(first[start:][::-1], second[start:][::-1])
    end = len(first) - tail
    return tuple(map("".join, (first[:start], first[start:end], second[start : len(second) - tail], first[end:])))


def _count_equal_lines(first: list[str], second: list[str]) -> int:
    return sum(takewhile(bool, map(str.__eq__, first, second, strict=False)))


def _find_conflict(merge: FileMerge, number: int) -> MergeConflict:
    for conflict in merge.conflicts:
        if conflict.number == number:
            return conflict
    raise NotFound(f"the file has no open conflict {number}")


def _replace_conflict(merge: FileMerge, conflict: MergeConflict, text: str) -> FileMerge:
    return replace(merge, parts=tuple(text if part is conflict else part for part in merge.parts))
