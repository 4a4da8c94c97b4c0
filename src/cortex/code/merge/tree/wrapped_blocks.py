"""A line merge that ignores indentation, for when one side wraps code in `if` or `try` and the other edits it."""

import re
from collections import Counter
from collections.abc import Iterator

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import DiffChunk, diff_three, split_lines
from cortex.code.merge.results import Side
from cortex.code.merge.tokens import measure_indentation, measure_similarity
from cortex.code.merge.versions import Three

Lines = list[bytes]

# These may open a multi-line string, in which indentation is content.
_MULTILINE_QUOTES = (b'"""', b"'''", b"`", b"<<", b'@"', b'r#"', b'R"')
_EDIT_SIMILARITY_MIN = 0.5
# The effect of these statements depends on the enclosing loop or function.
_JUMP = re.compile(rb"\b(?:return|break|continue|yield|await)\b|^next\b")
_LOOP_OR_FUNCTION = re.compile(
    rb"\b(?:for|foreach|while|until|loop|do|switch|def|fn|fun|func|function)\b"
    rb"|[-=]>\s*\{|\| \{|\{ \|"  # the start of a lambda or closure
)
_OTHER_SIDE: dict[Side, Side] = {"ours": "theirs", "theirs": "ours"}


class _Ambiguous(Exception):
    """The position or indentation of a line cannot be determined from the versions."""


def merge_wrapped(texts: Three[bytes]) -> bytes | None:
    """Merge the texts, indenting edited lines like those that they replace. Return None if that is ambiguous."""
    lines = texts.map(split_lines)
    if any(quote in text for text in texts for quote in _MULTILINE_QUOTES) or any(lines.map(_mixes_tabs_and_spaces)):
        return None
    merged = _merge(lines) or _find_merged_side(lines)
    return None if merged is None else b"\n".join(merged)


def _find_merged_side(lines: Three[Lines]) -> Lines | None:
    """Return a side that already has the other's edit. Removing that edit and merging it again must reproduce it."""
    for side, other in ((lines.ours, lines.theirs), (lines.theirs, lines.ours)):
        if not (_shifts_lines(lines.base + other, side) or _shifts_lines(lines.base, other)):
            continue
        candidates = (
            _merge(Three(other, side, lines.base)),
            _transfer_edits(other, lines.base, side),
            _transfer_edits(other, side, lines.base),
        )
        if any(candidate and _merge(Three(lines.base, candidate, other)) == side for candidate in candidates):
            return side
    return None


def _shifts_lines(old: Lines, new: Lines) -> bool:
    return not {line.lstrip() for line in {*old} - {*new} if line.strip()}.isdisjoint(map(bytes.lstrip, new))


def _transfer_edits(old: Lines, new: Lines, target: Lines) -> Lines | None:
    """Apply the line-for-line edits from `old` to `new` to `target`, keeping the indentation of `target`."""
    if len(old) != len(new):
        return None
    edits = {before.lstrip(): after.lstrip() for before, after in zip(old, new, strict=True) if before != after}
    return [line[: measure_indentation(line)] + edits.get(line.lstrip(), line.lstrip()) for line in target]


def _mixes_tabs_and_spaces(lines: Lines) -> bool:
    return any({*b" \t"} <= {*line[: measure_indentation(line)]} for line in lines)


def _merge(lines: Three[Lines]) -> Lines | None:
    stripped = lines.map(lambda version: [line.strip() for line in version])
    if any(_breaks_edit(stripped, wrapper) for wrapper in _OTHER_SIDE):
        return None
    try:
        chunks = [part for chunk in diff_three(stripped) for part in _separate_wrapper(chunk, stripped)]
        return [line for place in range(len(chunks)) for line in _merge_chunk(chunks, place, lines)]
    except _Ambiguous:
        return None


def _breaks_edit(stripped: Three[Lines], wrapper: Side) -> bool:
    """Check whether `wrapper` copied an edited line, or added a loop or function while the other side added a jump."""
    editor = _OTHER_SIDE[wrapper]
    counts = stripped.map(Counter)
    copied_and_edited = (counts.get(wrapper) - counts.base) & (counts.base - counts.get(editor))
    return any(re.search(rb"\w", line) for line in copied_and_edited) or (
        _adds_match(counts, wrapper, _LOOP_OR_FUNCTION) and _adds_match(counts, editor, _JUMP)
    )


def _adds_match(counts: Three[Counter[bytes]], side: Side, pattern: re.Pattern[bytes]) -> bool:
    """Check whether `pattern` matches more of the lines that only this side added than of the lines that it removed."""
    own = counts.get(side)
    other = counts.get(_OTHER_SIDE[side])
    added, removed = (
        Counter(match for line in lines.elements() for match in pattern.findall(line))
        for lines in (own - (counts.base | other), counts.base - own)
    )
    return bool(added - removed)


def _separate_wrapper(chunk: DiffChunk, stripped: Three[Lines]) -> list[DiffChunk]:
    """Split a conflict in three if one side only wrapped lines that the other side edited line for line."""
    if chunk.kind != "conflict":
        return [chunk]
    versions = chunk.cut(stripped)
    size = len(versions.base)
    for wrapper, editor in _OTHER_SIDE.items():
        wrapped = versions.get(wrapper)
        edited = versions.get(editor)
        if len(edited) != size or not all(map(_is_edit, versions.base, edited, strict=False)):
            continue
        for offset in range(len(wrapped) - size + 1):
            check_deadline()
            if wrapped[offset : offset + size] == versions.base:
                outer = chunk.spans.get(wrapper)
                inner = chunk.spans._replace(**{wrapper: slice(outer.start + offset, outer.start + offset + size)})
                pairs = list(zip(chunk.spans, inner, strict=True))
                opening = Three(*(slice(whole.start, part.start) for whole, part in pairs))
                closing = Three(*(slice(part.stop, whole.stop) for whole, part in pairs))
                return [DiffChunk(wrapper, opening), DiffChunk(editor, inner), DiffChunk(wrapper, closing)]
    raise _Ambiguous


def _is_edit(old: bytes, new: bytes) -> bool:
    """Check whether `new` is a small edit of `old`. A new `return` is not, as it would skip the other side's code."""
    is_similar = old == new or measure_similarity(old, new) >= _EDIT_SIMILARITY_MIN
    return is_similar and _JUMP.findall(old) == _JUMP.findall(new)


def _merge_chunk(chunks: list[DiffChunk], place: int, lines: Three[Lines]) -> Lines:
    check_deadline()
    kind = chunks[place].kind
    versions = chunks[place].cut(lines)
    if kind == "unchanged":
        return list(map(_merge_indentation, *versions, strict=False))
    if kind == "both":
        if versions.ours != versions.theirs:
            raise _Ambiguous
        return versions.ours
    editor: Side = "ours" if kind == "ours" else "theirs"
    if not versions.base and not versions.get(editor):
        return []
    shifts = _find_shifts(chunks, place, lines, _OTHER_SIDE[editor])
    if None in shifts and _is_only_wrapper(chunks, lines, editor):
        return versions.get(editor)  # The wrapper opens above the first line or closes below the last.
    if len(shifts) != 1 or (shift := shifts.pop()) is None:
        raise _Ambiguous
    if shift and shift in (own := _find_shifts(chunks, place, lines, editor)) and 0 not in own:
        raise _Ambiguous  # Both sides indented the lines, possibly for different wrappers.
    return [_shift_line(line, shift) for line in versions.get(editor)]


def _is_only_wrapper(chunks: list[DiffChunk], lines: Three[Lines], side: Side) -> bool:
    """Check whether a side indented existing lines while the other side changed no indentation."""
    other = _OTHER_SIDE[side]
    retained = (chunk.cut(lines) for chunk in chunks if chunk.kind in {"unchanged", other})
    has_indented = any(shift > 0 for versions in retained for shift in _measure_shifts(versions, side))
    return has_indented and not any(any(_measure_shifts(chunk.cut(lines), other)) for chunk in chunks)


def _find_shifts(chunks: list[DiffChunk], place: int, lines: Three[Lines], side: Side) -> set[int | None]:
    """Return a side's indentation changes for a chunk's lines or, for an insertion, for the lines around it."""
    versions = chunks[place].cut(lines)
    if versions.base:
        return set(_measure_shifts(versions, side))
    above = (shifts[-1] for shifts in _list_stable_shifts(chunks[:place][::-1], lines, side))
    below = (shifts[0] for shifts in _list_stable_shifts(chunks[place:], lines, side))
    return {next(above, None), next(below, None)}


def _merge_indentation(base: bytes, ours: bytes, theirs: bytes) -> bytes:
    indentation = Three(base, ours, theirs).map(measure_indentation).merge_trivially()
    if indentation is None:
        raise _Ambiguous
    return ours if ours != base and measure_indentation(ours) == indentation else theirs


def _measure_shifts(versions: Three[Lines], side: Side) -> list[int]:
    pairs = zip(versions.base, versions.get(side), strict=False)
    return [measure_indentation(new) - measure_indentation(old) for old, new in pairs if old.strip() and new.strip()]


def _list_stable_shifts(chunks: list[DiffChunk], lines: Three[Lines], side: Side) -> Iterator[list[int]]:
    return filter(None, (_measure_shifts(chunk.cut(lines), side) for chunk in chunks if chunk.kind == "unchanged"))


def _shift_line(line: bytes, shift: int) -> bytes:
    if not line.strip():
        return line
    indentation = measure_indentation(line) + shift
    if indentation < 0:
        raise _Ambiguous
    return (b"\t" if line.startswith(b"\t") else b" ") * indentation + line.lstrip()
