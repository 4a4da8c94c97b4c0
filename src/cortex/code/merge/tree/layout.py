"""The text between the elements of a merged list: brackets, separators and white space."""

import re
from collections import Counter
from typing import NamedTuple

from cortex.code.merge.results import Side
from cortex.code.merge.tokens import strip_layout
from cortex.code.merge.tree.elements import ElementList, ListElement
from cortex.code.merge.tree.kinds import TAGS
from cortex.code.merge.versions import Three, Unmergeable

_BROKEN_GAP = re.compile(rb"([,;]?)\n(?:[ \t]*\n)*([ \t]*)")


class MergedElement(NamedTuple):
    """An element of the result. If `gap` is None, the list's most common gap is used.

    `line_breaks` overrides the number of line breaks in a gap that has at least one and contains no comment.
    """

    text: bytes
    gap: bytes | None
    remark: bytes = b""
    line_breaks: int | None = None


def copy_element(element: ListElement) -> MergedElement:
    return MergedElement(element.text, element.gap, element.remark)


def merge_layout(texts: Three[bytes]) -> bytes:
    """Merge the text between elements. A change of white space loses to any other change."""
    if (merged := texts.merge_trivially()) is not None:
        return merged
    base, ours, theirs = texts.map(strip_layout)
    if ours == base:
        return texts.theirs
    if theirs in {base, ours}:
        return texts.ours
    raise Unmergeable("both_changed", "both sides changed the text between two elements")


def merge_gaps(gaps: Three[bytes | None]) -> bytes | None:
    """Merge like `merge_layout`, but allow the text to be missing in some versions."""
    base, ours, theirs = gaps
    if base is None or ours is None or theirs is None:
        return theirs if ours is None else ours
    return merge_layout(Three(base, ours, theirs))


def join_elements(
    elements: list[MergedElement], lists: Three[ElementList], separator: bytes, layout_side: Side | None = None
) -> bytes:
    """Return the text of the merged list. Prefer the gaps of `layout_side`, the side that reformatted the list."""
    if not elements:
        return _write_empty_list(lists)
    head = merge_gaps(lists.map(lambda each: each.head if each.elements else None))
    tail = merge_gaps(lists.map(lambda each: each.tail if each.elements else None))
    if head is None or tail is None:
        head = lists.base.head
        tail = lists.base.tail
    usual = _find_usual_gap(lists, layout_side)
    if usual is None:
        usual = _invent_gap(lists, head, separator)
    gaps = [_complete_gap(element, usual, separator) for element in elements[1:]]
    if lists.base.node.kind in {"object_type", "interface_body"}:
        gaps = [_terminate_member(element, gap, lists) for element, gap in zip(elements, gaps, strict=False)]
    following = zip(elements, [*gaps, tail], strict=True)
    return head + b"".join(element.text + _attach_remark(element.remark, gap) for element, gap in following)


def _write_empty_list(lists: Three[ElementList]) -> bytes:
    if lists.base.node.parent is None:
        return b""
    if not any(each.elements for each in lists):
        return merge_layout(lists.map(lambda each: each.node.text))
    for each in lists:
        if not each.elements:
            return each.node.text
    raise Unmergeable("both_changed", "together the sides delete every element of a list")


def _find_usual_gap(lists: Three[ElementList], layout_side: Side | None) -> bytes | None:
    preferred = lists.get(layout_side).elements[1:] if layout_side else []
    gaps = Counter(element.gap for element in preferred or lists.ours.elements[1:] + lists.theirs.elements[1:])
    return gaps.most_common(1)[0][0] if gaps else None


def _invent_gap(lists: Three[ElementList], head: bytes, separator: bytes) -> bytes:
    if separator not in {b"", b","}:
        return b" " + separator + b" "
    if line_break := re.search(rb"\n[ \t]*$", head):
        return separator + line_break[0]
    if separator or lists.base.node.kind in TAGS:
        return separator + b" "
    return b"\n" + re.sub(rb"[^\t]", b" ", lists.base.node.line_prefix)


def _complete_gap(element: MergedElement, usual: bytes, separator: bytes) -> bytes:
    gap = usual if element.gap is None else element.gap
    # The methods of an enum have no comma before them.
    if element.gap is None and separator not in gap and not element.text.startswith(b";"):
        gap = separator + gap
    parts = _BROKEN_GAP.fullmatch(gap)
    if parts and element.line_breaks and element.line_breaks != gap.count(b"\n"):
        return parts[1] + b"\n" * element.line_breaks + parts[2]
    return gap


def _terminate_member(member: MergedElement, gap: bytes, lists: Three[ElementList]) -> bytes:
    """Add the `;` or `,` that the last member of a TypeScript type needs once another member follows it."""
    is_usual = all(each.text.endswith((b";", b",")) for side in lists[1:] for each in side.elements[:-1])
    may_omit = b"//" in member.text or not is_usual or all(len(side.elements) < 2 for side in lists[1:])
    if (b"\n" in gap and may_omit) or gap.strip() or member.text.endswith((b";", b",", b"*/")):
        return gap
    return (b"," if any(each.node.find_child(",") for each in lists) else b";") + gap


def _attach_remark(remark: bytes, gap: bytes) -> bytes:
    if not remark:
        return gap
    line_end = re.search(rb"\r?\n", gap)
    if line_end is None:
        raise Unmergeable("both_changed", "one side joined lines, and the other has a comment at the end of one")
    return gap[: line_end.start()] + remark + gap[line_end.start() :]
