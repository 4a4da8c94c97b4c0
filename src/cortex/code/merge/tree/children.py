"""Merging a node that is not a list, child by child. Children are matched by field or kind, and by position."""

from collections import Counter
from typing import NamedTuple

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import diff_three
from cortex.code.merge.tokens import count_tokens, measure_overlap, quote_code, strip_layout
from cortex.code.merge.tree.context import MergeContext, refuse_node
from cortex.code.merge.tree.kinds import VISIBILITIES, parse_kinds
from cortex.code.merge.tree.layout import merge_gaps, merge_layout
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.tree.unions import unite_sets
from cortex.code.merge.versions import Three, Unmergeable

_OPERATORS = parse_kinds("&& || and or + - * / < > <= >= == != === !==")
# Optional parts of a declaration in Java, TypeScript, C# and Rust, in the order in which they are written.
_OPTIONAL_PARTS = (
    *("visibility_modifier", "function_modifiers", "accessibility_modifier", "static", "readonly", "async"),
    *("type_parameters", "superclass", "interfaces", "permits"),
)

# A child's field or kind, and its position among the children with the same one.
_Slot = tuple[str, int]


class _Child(NamedTuple):
    node: MergeNode
    gap: bytes | None


def merge_children(context: MergeContext, nodes: Three[MergeNode], *, in_statement: bool) -> bytes:
    _check_operators(nodes)
    slots = nodes.map(_read_slots)
    rows = {slot: Three(*(version.get(slot) for version in slots)) for slot in slots.base | slots.ours | slots.theirs}
    texts = {slot: row.map(lambda child: child.node.text if child else None) for slot, row in rows.items()}
    order = _order_slots(slots.map(list))
    changes = sum(text.ours != text.theirs for text in texts.values())
    if order is None or (in_statement and changes > 1 and not context.is_proposal):
        raise refuse_node(nodes.base)
    if any(len(set(texts[slot]) - {None}) > 1 for slot in slots.base.keys() - order):
        raise Unmergeable("deleted_and_changed", "one side deleted a part that the other changed")
    if any(_is_displaced(slot, slots) for slot, text in texts.items() if len(set(text) - {None}) == len(text)):
        raise Unmergeable("both_changed", "one side changed a part that the other side moved or deleted")
    parts = [merge_layout(nodes.map(lambda node: node.source[node.start : node.children[0].start]))]
    for place, slot in enumerate(order):
        gap = merge_gaps(rows[slot].map(lambda child: child.gap if child else None))
        children = rows[slot].map(lambda child: child.node if child else None)
        if gap is None:  # The child came first in its version, so no gap precedes it.
            gap = b" "
        parts += [gap if place else b"", _merge_slot(context, children, in_statement=in_statement)]
    return b"".join(parts) + merge_layout(nodes.map(lambda node: node.source[node.children[-1].end : node.end]))


def _order_slots(slots: Three[list[_Slot]]) -> list[_Slot] | None:
    """Merge the children's order. Return None if changes collide, unless both add optional parts like `extends`."""
    order: list[_Slot] = []
    for chunk in diff_three(slots):
        base, ours, theirs = stretch = chunk.cut(slots)
        if (merged := stretch.merge_trivially()) is None:
            if base or any(role not in _OPTIONAL_PARTS for role, _ in ours + theirs):
                return None
            merged = sorted({*ours, *theirs}, key=lambda slot: _OPTIONAL_PARTS.index(slot[0]))
        order += merged
    return order


def _is_displaced(slot: _Slot, slots: Three[dict[_Slot, _Child]]) -> bool:
    """Check whether a side moved another child into this slot, as happens after deleting the first of two."""
    if not any((slot[0], 2) in version for version in slots):
        return False
    check_deadline()
    # Ignore a leading `---`, because every document of a YAML file has it except the first.
    base, *sides = slots.map(
        lambda version: {
            other: count_tokens(child.node.text.removeprefix(b"---"))
            for other, child in version.items()
            if other[0] == slot[0]
        }
    )
    return any(
        measure_overlap(one[slot], rival) >= measure_overlap(one[slot], other[slot])
        for side in sides
        for one, other in ((base, side), (side, base))
        for place, rival in other.items()
        if place != slot and one.get(place) != rival
    )


def _check_operators(nodes: Three[MergeNode]) -> None:
    if any(child.field == "operator" or child.kind in _OPERATORS for child in nodes.base.children):
        operators = nodes.map(lambda node: [child.text for child in node.children if not child.raw.is_named])
        if not operators.are_equal():
            raise Unmergeable("both_changed", "one side changed an operator, and the other changed the same expression")


def _read_slots(node: MergeNode) -> dict[_Slot, _Child]:
    slots: dict[_Slot, _Child] = {}
    seen = Counter[str]()
    previous_end = node.children[0].start
    for child in node.children:
        role = _name_role(child)
        seen[role] += 1
        slots[role, seen[role]] = _Child(child, node.source[previous_end : child.start] if slots else None)
        previous_end = child.end
    return slots


def _name_role(child: MergeNode) -> str:
    if child.kind == "modifier" and child.text in VISIBILITIES:  # C# has one kind for all modifiers.
        return "visibility_modifier"
    if child.kind == "modifier" and child.text.decode() in _OPTIONAL_PARTS:
        return child.text.decode()
    return child.field or ("comment" if child.is_comment else child.kind)


def _merge_slot(context: MergeContext, children: Three[MergeNode | None], *, in_statement: bool) -> bytes:
    base, ours, theirs = children
    if base and ours and theirs:
        return context.merge_nodes(Three(base, ours, theirs), in_statement=in_statement)
    added = ours or theirs
    if base or added is None:
        raise Unmergeable("deleted_and_changed", "one side deleted a part that the other moved")
    if ours and theirs and strip_layout(ours.text) != strip_layout(theirs.text):
        if united := unite_sets(ours, theirs):
            return united
        raise Unmergeable("both_changed", f"ours added {quote_code(ours.text)}, and theirs {quote_code(theirs.text)}")
    return added.text
