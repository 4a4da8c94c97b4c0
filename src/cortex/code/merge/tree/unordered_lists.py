"""Merging a list whose order does not matter, such as imports, members or keys."""

from collections.abc import Iterator

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import match_items
from cortex.code.merge.results import Side
from cortex.code.merge.tokens import quote_code, strip_layout
from cortex.code.merge.tree.context import MergeContext
from cortex.code.merge.tree.elements import ElementList, ListElement
from cortex.code.merge.tree.import_order import ImportPlace, place_imports
from cortex.code.merge.tree.insertions import can_insert_both, order_insertions
from cortex.code.merge.tree.kinds import ENUM_BODIES, IMPORTS, SCRIPT_LANGUAGES, SUPERTYPE_LISTS
from cortex.code.merge.tree.layout import MergedElement, copy_element, join_elements, merge_gaps, merge_layout
from cortex.code.merge.tree.list_rules import ListRule
from cortex.code.merge.tree.matching import ElementKey, KeyedElements, group_by_predecessor, match_elements
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.spacing import drop_repeated_headings, space_elements
from cortex.code.merge.tree.unions import unite_sections, unite_sets
from cortex.code.merge.versions import Three, Unmergeable, VersionName


def merge_unordered(context: MergeContext, lists: Three[ElementList], rule: ListRule) -> bytes:
    keyed = match_elements(lists, rule)
    moved = _find_moved_keys(keyed)
    merged = {
        key: element
        for key in keyed.base | keyed.ours | keyed.theirs
        if (element := _combine(context, Three(*(version.get(key) for version in keyed)), lists, is_moved=key in moved))
    }
    _check_replacements(context, keyed, merged)
    layout_side = _find_layout_side(keyed)
    if layout_side and rule.separator:
        merged |= {key: merged[key]._replace(gap=None) for key in merged.keys() - keyed.get(layout_side).keys()}
    places = place_imports(keyed.ours, keyed.theirs, context.path)
    order = list(_order_keys(context, keyed, set(merged), rule, places))
    drop_repeated_headings(order, keyed, merged)
    return join_elements(space_elements(order, keyed, merged, places), lists, rule.separator, layout_side)


def _find_moved_keys(keyed: Three[KeyedElements]) -> set[ElementKey]:
    """Return the keys that a side moved. Imports are left out, because formatters sort them."""
    base = [key for key, element in keyed.base.items() if not _is_import(element)]
    moved = set[ElementKey]()
    for side in (keyed.ours, keyed.theirs):
        in_place = {base[place] for place, _ in match_items(base, list(side))}
        moved |= (side.keys() & base) - in_place
    return moved


def _is_import(element: ListElement) -> bool:
    return any(node.kind in IMPORTS for node in (element.main, *element.main.list_ancestors()))


def _combine(
    context: MergeContext, versions: Three[ListElement | None], lists: Three[ElementList], *, is_moved: bool
) -> MergedElement | None:
    """Merge the versions of one element. Return None if it was deleted."""
    base, ours, theirs = versions
    survivor = ours or theirs
    if survivor is None:
        return None
    try:
        gap = merge_gaps(versions.map(lambda element: element.gap if element else None))
        if base and ours and theirs:
            remark = merge_layout(Three(base.remark, ours.remark, theirs.remark))
            return MergedElement(context.merge_elements(Three(base, ours, theirs)), gap, remark)
        if base and is_moved:
            reason = f"one side moved {_quote_element(base)}, and the other deleted it"
            raise Unmergeable("deleted_and_changed", reason)
        if base:
            _check_deletion(base, survivor, lists, "theirs" if ours else "ours")
            return None
        if ours and theirs and ours.read_content() != theirs.read_content():
            return MergedElement(_unite_additions(ours, theirs), gap)
        return MergedElement(survivor.text, gap, survivor.remark)
    except Unmergeable as refusal:
        winner = versions.get(
            context.choose_winner(refusal, versions.map(lambda element: [element] if element else []))
        )
        return copy_element(winner) if winner else None


def _unite_additions(ours: ListElement, theirs: ListElement) -> bytes:
    """Combine two different new elements with the same key: imports from one source, or sections of a data file."""
    unite = unite_sets if ours.kind in IMPORTS else unite_sections
    if len(ours.nodes) == len(theirs.nodes) == 1 and (united := unite(ours.main, theirs.main)):
        return united
    raise Unmergeable("both_added", f"both sides added different versions of {_quote_element(ours)}")


def _quote_element(element: ListElement) -> str:
    return quote_code(read_name(element.main) or element.main.text)


def _check_deletion(base: ListElement, survivor: ListElement, lists: Three[ElementList], deleter: Side) -> None:
    keeper: Side = "theirs" if deleter == "ours" else "ours"
    code = _quote_element(base)
    if _imports_everything(base) and len(lists.get(keeper).node.text) > len(lists.base.node.text):
        check_deadline()
        if strip_layout(base.text) not in strip_layout(lists.get(deleter).node.source):
            raise Unmergeable("reference", f"{deleter} removed {code}, and {keeper} added code that may need it")
    if survivor.read_content() != base.read_content():
        raise Unmergeable("deleted_and_changed", f"{deleter} deleted {code}, and {keeper} changed it")


def _imports_everything(element: ListElement) -> bool:
    if element.kind == "preproc_include" or (element.kind == "using_directive" and b"=" not in element.text):
        return True
    return element.kind in IMPORTS and b"*" in element.text and element.main.language not in SCRIPT_LANGUAGES


def _choose_winning_keys(
    context: MergeContext, refusal: Unmergeable, keyed: Three[KeyedElements], keys: Three[list[ElementKey]]
) -> VersionName:
    elements = ([version[key] for key in chosen] for version, chosen in zip(keyed, keys, strict=True))
    return context.choose_winner(refusal, Three(*elements))


def _check_replacements(
    context: MergeContext, keyed: Three[KeyedElements], merged: dict[ElementKey, MergedElement]
) -> None:
    for key, element in keyed.base.items():
        if key in keyed.ours or key in keyed.theirs:
            continue
        check_deadline()
        ours, theirs = (_find_replacements(key, keyed.base, side) for side in (keyed.ours, keyed.theirs))
        rivals = Three([key], [new for new in ours if new not in theirs], [new for new in theirs if new not in ours])
        may_be_base_class = element.main.parent and element.main.parent.kind in SUPERTYPE_LISTS and element.gap is None
        if (rivals.ours and rivals.theirs) or (may_be_base_class and (rivals.ours or rivals.theirs)):
            refusal = Unmergeable("both_changed", f"both sides replaced {_quote_element(element)} with different code")
            winner = _choose_winning_keys(context, refusal, keyed, rivals)
            for loser in {*rivals.ours, *rivals.theirs} - {*rivals.get(winner)}:
                merged.pop(loser, None)
            if winner == "base":
                merged[key] = copy_element(element)


def _find_replacements(removed: ElementKey, base: KeyedElements, side: KeyedElements) -> KeyedElements:
    """Return the elements that a side added between the remaining neighbours of a removed element."""
    base_keys = list(base)
    side_keys = list(side)
    place = base_keys.index(removed)
    start = next((side_keys.index(key) + 1 for key in reversed(base_keys[:place]) if key in side), 0)
    end = next((side_keys.index(key) for key in base_keys[place:] if key in side), len(side))
    return {key: side[key] for key in side_keys[start:end] if key not in base}


def _order_keys(
    context: MergeContext,
    keyed: Three[KeyedElements],
    alive: set[ElementKey],
    rule: ListRule,
    places: dict[ElementKey, ImportPlace],
) -> Iterator[ElementKey]:
    """Yield shared keys in the order of the side that reordered them. Put every other key after its predecessor."""
    anchors = alive & keyed.ours.keys() & keyed.theirs.keys()
    groups = keyed.map(lambda version: group_by_predecessor([key for key in version if key in alive], anchors))
    for anchor in [None, *(key for key in _choose_order(keyed, rule) if key in anchors)]:
        if anchor:
            yield anchor
        keys = Three(*(group.get(anchor, []) for group in groups))
        yield from (key for key in keys.base if key not in keyed.ours and key not in keyed.theirs)
        ours = {key: keyed.ours[key] for key in keys.ours}
        theirs = {key: keyed.theirs[key] for key in keys.theirs}
        if not (ours and theirs) or can_insert_both(ours, theirs, rule, keyed):
            yield from order_insertions(ours, theirs, places)
        else:
            refusal = Unmergeable(
                "order", "both sides inserted code here that depends on its position or on the other side's code"
            )
            keys = keys._replace(base=[key for key in ours | theirs if key in keyed.base])
            yield from keys.get(_choose_winning_keys(context, refusal, keyed, keys))


def _choose_order(keyed: Three[KeyedElements], rule: ListRule) -> KeyedElements:
    common = keyed.base.keys() & keyed.ours.keys() & keyed.theirs.keys()
    orders = keyed.map(lambda version: [key for key in version if key in common])
    is_enum = any(each.main.parent and each.main.parent.kind in ENUM_BODIES for each in keyed.base.values())
    if orders.merge_trivially() is None and (is_enum or rule.mode not in {"set", "modifiers"}):
        raise Unmergeable("order", "both sides reordered the same list")
    return keyed.theirs if orders.ours == orders.base != orders.theirs else keyed.ours


def _find_layout_side(keyed: Three[KeyedElements]) -> Side | None:
    ours, theirs = (_is_reformatted(keyed.base, side) for side in (keyed.ours, keyed.theirs))
    if ours == theirs:
        return None
    return "ours" if ours else "theirs"


def _is_reformatted(base: KeyedElements, side: KeyedElements) -> bool:
    if len(base) == 1:  # There are no gaps to compare, but the element may have moved to its own line.
        return any(
            base[key].main.line_prefix.strip() and side[key].main.line_prefix.isspace() for key in base if key in side
        )
    gaps = [(base[key].gap, side[key].gap) for key in base if key in side]
    changed = [old != new for old, new in gaps if old is not None and new is not None and old.split() == new.split()]
    return 2 * sum(changed) > len(changed)
