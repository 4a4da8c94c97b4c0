"""The tree merger, which walks three syntax trees and chooses a rule for each node that both sides changed."""

from collections import Counter
from itertools import pairwise
from typing import NamedTuple

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import ChunkKind, diff_three, merge_lines, merge_lines_preferring
from cortex.code.merge.tokens import count_tokens, measure_overlap, measure_similarity, quote_code, strip_layout
from cortex.code.merge.tree.elements import (
    ElementList,
    ListElement,
    MergeContext,
    Places,
    read_structure,
    refuse_node,
    split_list,
)
from cortex.code.merge.tree.entry_lists import merge_entries
from cortex.code.merge.tree.kinds import (
    DATA_LANGUAGES,
    KEYED_ENTRIES,
    MERGED_BY_CHILD,
    SEQUENCES,
    VISIBILITIES,
    parse_kinds,
)
from cortex.code.merge.tree.layout import MergedElement, copy_element, join_elements, merge_gaps, merge_layout
from cortex.code.merge.tree.list_rules import ListRule, find_list_rule
from cortex.code.merge.tree.names import is_keyword_argument, read_name, read_scalar, unwrap_declaration
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.tree.reformatting import merge_reformatted
from cortex.code.merge.tree.unordered_lists import merge_unordered, unite_alternatives, unite_sets
from cortex.code.merge.tree.wrapped_blocks import merge_wrapped
from cortex.code.merge.versions import Three, Unmergeable, VersionName

_OPERATORS = parse_kinds("&& || and or + - * / < > <= >= == != === !==")
# Optional parts of a declaration in Java, TypeScript, C# and Rust, in the order in which they are written.
_OPTIONAL_PARTS = (
    *("visibility_modifier", "function_modifiers", "accessibility_modifier", "static", "readonly", "async"),
    *("type_parameters", "superclass", "interfaces", "permits"),
)

# A child's field or kind, and its position among the children with the same one.
_Slot = tuple[str, int]

_PAIR_SIMILARITY_MIN = 0.4


class TreeMerger:
    """A merger that succeeds cleanly or raises Unmergeable. `is_proposal` also enables the less certain rules."""

    def __init__(self, path: str = "", *, is_proposal: bool = False) -> None:
        self.path = path
        self.is_proposal = is_proposal
        self.has_shifted_lines = False
        self._outcomes: dict[tuple[Three[MergeNode], bool], bytes | Unmergeable] = {}

    def merge_roots(self, roots: Three[MergeNode]) -> bytes:
        before = merge_layout(roots.map(lambda root: root.source[: root.start]))
        after = merge_layout(roots.map(lambda root: root.source[root.end :]))
        merged = self.merge_nodes(roots)
        return merged and (before + merged + after).removesuffix(b"\n") + b"\n"

    def merge_nodes(self, nodes: Three[MergeNode], *, in_statement: bool = False) -> bytes:
        if (nodes, in_statement) not in self._outcomes:
            try:
                self._outcomes[nodes, in_statement] = self._apply_rules(nodes, in_statement=in_statement)
            except Unmergeable as refusal:
                self._outcomes[nodes, in_statement] = refusal
        outcome = self._outcomes[nodes, in_statement]
        if isinstance(outcome, Unmergeable):
            raise outcome
        return outcome

    def merge_elements(self, elements: Three[ListElement], *, in_statement: bool = False) -> bytes:
        if (merged := elements.map(lambda element: element.text).merge_trivially()) is not None:
            return merged
        main = self.merge_nodes(elements.map(lambda element: element.main), in_statement=in_statement)
        trailing = _merge_attached(elements.map(lambda each: each.main.source[each.main.end : each.end]))
        return self._merge_leading(elements) + main + trailing

    def choose_winner(self, refusal: Unmergeable, places: Places) -> VersionName:
        raise refusal

    def _apply_rules(self, nodes: Three[MergeNode], *, in_statement: bool) -> bytes:
        check_deadline()
        if (merged := nodes.map(lambda node: node.text).merge_trivially()) is not None:
            return merged
        if _differ_only_in_layout(nodes.ours, nodes.theirs):
            return nodes.ours.text
        if not self.is_proposal and (_is_list_item(nodes.base) or _is_key_changed(nodes)):
            return self._merge_indivisible(nodes)
        try:
            return self._merge_by_kind(nodes, in_statement=in_statement)
        except Unmergeable:
            is_one_kind = nodes.map(lambda node: node.kind).are_equal()
            if is_one_kind and (merged := merge_entries(self, nodes)) is not None:
                return merged
            if (merged := merge_reformatted(nodes)) is None:
                raise
            self.has_shifted_lines = True
            return merged

    def _merge_indivisible(self, nodes: Three[MergeNode]) -> bytes:
        """Merge an item no further than git would, because one side may have replaced it with a different item."""
        if (merged := merge_lines(nodes.map(lambda node: node.text))) is not None:
            return merged
        if (merged := merge_reformatted(nodes)) is None:
            raise Unmergeable("both_changed", "both sides changed the same item")
        self.has_shifted_lines = True
        return merged

    def _merge_by_kind(self, nodes: Three[MergeNode], *, in_statement: bool) -> bytes:
        if not nodes.map(lambda node: node.kind).are_equal():
            return unite_alternatives(nodes) or self._merge_decorated(nodes)
        if rule := find_list_rule(nodes.base):
            return self._merge_list(nodes, rule, in_statement=in_statement)
        return self._merge_fixed_shape(nodes, in_statement=in_statement)

    def _merge_decorated(self, nodes: Three[MergeNode]) -> bytes:
        """Merge a declaration that gained or lost `export` or all of its decorators."""
        inner = nodes.map(unwrap_declaration)
        prefix = nodes.map(lambda node: node.source[node.start : unwrap_declaration(node).start]).merge_trivially()
        ends_alike = all(outer.end == node.end for outer, node in zip(nodes, inner, strict=True))
        if prefix is None or not ends_alike or not inner.map(lambda node: node.kind).are_equal():
            raise refuse_node(nodes.base)
        return prefix + self.merge_nodes(inner)

    def _merge_list(self, nodes: Three[MergeNode], rule: ListRule, *, in_statement: bool) -> bytes:
        if rule.mode != "ordered":
            if not nodes.map(find_list_rule).are_equal():
                raise Unmergeable("order", "one side added an entry whose position matters, and both changed the list")
            lists = nodes.map(lambda node: split_list(node, rule))
            if rule.mode != "keywords" or lists.map(_list_positional).are_equal():
                return merge_unordered(self, lists, rule)
        if (merged := self._merge_by_lines(nodes)) is not None:
            return merged
        lists = nodes.map(lambda node: split_list(node, ListRule("ordered", rule.separator)))
        return _merge_ordered(self, lists, rule.separator, in_statement=in_statement)

    def _merge_fixed_shape(self, nodes: Three[MergeNode], *, in_statement: bool) -> bytes:
        """Merge a node that is not a list. Declarations are tried by child first, other nodes by line first."""
        in_statement = in_statement or not _has_independent_children(nodes)
        if in_statement and (merged := self._merge_by_lines(nodes)) is not None:
            return merged
        try:
            if not _has_matchable_children(nodes):
                raise refuse_node(nodes.base)
            return _merge_children(self, nodes, in_statement=in_statement)
        except Unmergeable as refusal:
            # If both sides added an element in different places, a line merge would keep both versions.
            if in_statement or refusal.kind == "both_added" or (merged := self._merge_by_lines(nodes)) is None:
                raise
            return merged

    def _merge_by_lines(self, nodes: Three[MergeNode]) -> bytes | None:
        texts = nodes.map(lambda node: node.text)
        if b"\n" not in texts.base:
            return None
        merged = merge_lines(texts)
        if merged is not None or nodes.base.language in {"markdown", "yaml", "sql"}:
            return merged
        # Restore the first line's indentation, unless the node starts in the middle of that line.
        prefixes = nodes.map(lambda node: None if node.line_prefix.strip() else node.line_prefix)
        prefix = prefixes.base or b""
        merged = merge_wrapped(texts.map(lambda text: prefix + text)) if prefixes.are_equal() else None
        if merged is None or not merged.startswith(prefix):
            return None
        self.has_shifted_lines = True
        return merged.removeprefix(prefix)

    def _merge_leading(self, elements: Three[ListElement]) -> bytes:
        """Merge the comments and attributes above an element as text. Failing that, merge them one by one."""
        try:
            return _merge_attached(elements.map(lambda each: each.main.source[each.start : each.main.start]))
        except Unmergeable:
            leading = elements.map(lambda each: each.nodes[: each.nodes.index(each.main)])
            keyed = leading.map(_key_annotations)
            order = keyed.map(list).merge_trivially()
            if order is None or keyed.base.keys() - order:
                raise
        longer: VersionName = "ours" if list(keyed.ours) == order else "theirs"
        parts = []
        for key, (node, following) in zip(order, pairwise(elements.get(longer).nodes), strict=False):
            if key in keyed.base:
                parts.append(self.merge_nodes(Three(*(version[key] for version in keyed))))
            elif all(version.get(key, node).text == node.text for version in keyed):
                parts.append(node.text)
            elif united := unite_sets(keyed.ours[key], keyed.theirs[key]):
                parts.append(united)
            else:
                raise Unmergeable("both_added", "both sides added different versions of the same attribute")
            parts.append(node.source[node.end : following.start])
        return b"".join(parts)


class SettlingMerger(TreeMerger):
    """A merger that continues after a conflict. It records the refusal and uses the version named by `winner`."""

    def __init__(self, clean: TreeMerger, winner: VersionName) -> None:
        super().__init__(clean.path)
        self._clean = clean
        self._winner: VersionName = winner
        self.refusals: list[tuple[Unmergeable, Places]] = []

    def merge_nodes(self, nodes: Three[MergeNode], *, in_statement: bool = False) -> bytes:
        # Try the clean merge first, because a rule for a parent node may succeed where a rule for its child fails.
        try:
            return self._clean.merge_nodes(nodes, in_statement=in_statement)
        except Unmergeable:
            return self._merge_or_take_winner(nodes, in_statement=in_statement)

    def choose_winner(self, refusal: Unmergeable, places: Places) -> VersionName:
        self.refusals.append((refusal, places))
        return self._winner

    def _merge_or_take_winner(self, nodes: Three[MergeNode], *, in_statement: bool) -> bytes:
        try:
            return self._apply_rules(nodes, in_statement=in_statement)
        except Unmergeable as refusal:
            winner = self.choose_winner(refusal, nodes.map(lambda node: [node]))
        texts = nodes.map(lambda node: node.text)
        # If the lines merge cleanly, that would hide the conflict. In that case, treat the whole node as the conflict.
        return merge_lines_preferring(texts, winner) if merge_lines(texts) is None else texts.get(winner)


def _is_list_item(node: MergeNode) -> bool:
    if node.parent is None:
        return False
    if node.kind == "document":
        return sum(sibling.kind == "document" for sibling in node.parent.children) > 1
    return node.kind == "table_array_element" or (node.parent.kind in SEQUENCES and not _has_key(node))


def _is_key_changed(nodes: Three[MergeNode]) -> bool:
    return _has_key(nodes.base) and not nodes.map(read_name).are_equal()


def _has_key(node: MergeNode) -> bool:
    is_php_entry = node.kind == "array_element_initializer" and node.find_child("=>") is not None
    return is_php_entry or node.kind in KEYED_ENTRIES or node.kind == "table"


def _has_independent_children(nodes: Three[MergeNode]) -> bool:
    base = nodes.base
    if base.language == "python" and base.kind == "attribute":  # In Python this kind is `a.b`, not an annotation.
        return False
    if base.kind == "arrow_function":
        return base.find_child("statement_block") is not None
    # A renamed key cannot be distinguished from a different key with the same scalar value.
    if read_scalar(base) and not nodes.map(lambda node: node.children[0].text.strip(b"\"'")).are_equal():
        return False
    return base.kind in MERGED_BY_CHILD


def _has_matchable_children(nodes: Three[MergeNode]) -> bool:
    counts = nodes.map(lambda node: len(node.children))
    if nodes.base.language == "markdown":  # Only top-level sections are matched, by position.
        return nodes.base.parent is None and counts.are_equal() and all(counts)
    return nodes.base.language != "sql" and all(counts)


def _differ_only_in_layout(ours: MergeNode, theirs: MergeNode) -> bool:
    return (
        ours.language not in {"python", "yaml", "markdown"}
        and strip_layout(ours.text) == strip_layout(theirs.text)
        and read_structure(ours) == read_structure(theirs)
    )


def _list_positional(arguments: ElementList) -> list[bytes]:
    return [element.text for element in arguments.elements if not is_keyword_argument(element.main)]


def _key_annotations(nodes: list[MergeNode]) -> dict[tuple[bytes, int, int], MergeNode]:
    """Key each comment or attribute by its name, the count of nodes with that name, and its position among them."""
    names = [read_name(node.find_child("attribute")) or node.kind.encode() for node in nodes]
    return {(name, names.count(name), names[:place].count(name)): nodes[place] for place, name in enumerate(names)}


def _merge_attached(texts: Three[bytes]) -> bytes:
    base, *sides = texts.map(strip_layout)
    merged = merge_layout(texts) if base in sides else merge_lines(texts)
    if merged is None:
        raise Unmergeable("both_changed", "both sides changed the same comment or attribute")
    return merged


# Merging a node that is not a list, child by child. Children are matched by field or kind, and by position.


class _Child(NamedTuple):
    node: MergeNode
    gap: bytes | None


def _merge_children(context: MergeContext, nodes: Three[MergeNode], *, in_statement: bool) -> bytes:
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


def _merge_ordered(context: MergeContext, lists: Three[ElementList], separator: bytes, *, in_statement: bool) -> bytes:
    elements = lists.map(lambda each: each.elements)
    chunks = list(diff_three(elements.map(lambda version: [element.read_content() for element in version])))
    changes = sum(chunk.kind not in {"unchanged", "both"} for chunk in chunks)
    if in_statement and separator and changes > 1 and not context.is_proposal:
        raise refuse_node(lists.base.node)
    merged = [element for chunk in chunks for element in _merge_stretch(context, chunk.kind, chunk.cut(elements))]
    return join_elements(merged, lists, separator)


def _merge_stretch(context: MergeContext, kind: ChunkKind, stretch: Three[list[ListElement]]) -> list[MergedElement]:
    rows = [Three(*row) for row in zip(*stretch, strict=True)] if stretch.map(len).are_equal() else []
    changed = stretch.theirs if kind == "theirs" else stretch.ours
    if kind == "unchanged":
        texts = [merge_layout(row.map(lambda element: element.text)) for row in rows]
    elif kind == "conflict":
        if not stretch.base:
            raise Unmergeable("order", "both sides inserted code at the same place, and its order matters")
        texts = _merge_pairs(context, rows)
    elif kind != "both" and rows:
        texts = [element.text for element in changed]
    else:
        return [copy_element(element) for element in changed]
    gaps = (merge_gaps(row.map(lambda element: element.gap)) for row in rows)
    return [MergedElement(text, gap) for text, gap in zip(texts, gaps, strict=True)]


def _merge_pairs(context: MergeContext, rows: list[Three[ListElement]]) -> list[bytes]:
    """Merge a conflicting range element by element. If it has several elements, the result is only a proposal."""
    if not rows or (len(rows) > 1 and not context.is_proposal) or not all(map(_is_same_element, rows)):
        raise Unmergeable("both_changed", "both sides changed the same or adjacent lines")
    base, *sides = rows[0].map(lambda element: _read_scalar_entries(element.main))
    if not context.is_proposal and not all(base <= side for side in sides):
        raise Unmergeable("both_changed", "one side changed a value of an object that the other side edited")
    return [context.merge_elements(row, in_statement=True) for row in rows]


def _is_same_element(row: Three[ListElement]) -> bool:
    base, *sides = row.map(lambda element: element.text)
    is_data = row.base.main.language in DATA_LANGUAGES
    is_similar = base in sides or all(
        measure_similarity(base, side) >= _PAIR_SIMILARITY_MIN or (is_data and count_tokens(base) <= count_tokens(side))
        for side in sides
    )
    return is_similar and row.map(lambda element: element.kind).are_equal()


def _read_scalar_entries(argument: MergeNode) -> set[bytes]:
    """Return the entries that may identify an object that is matched by position."""
    return {child.text for child in argument.children if child.kind in KEYED_ENTRIES and read_scalar(child)}
