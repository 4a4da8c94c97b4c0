"""Merging a list whose order does not matter, such as imports, members or keys."""

import re
from collections.abc import Callable, Iterator
from itertools import islice, pairwise, permutations

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import match_items
from cortex.code.merge.results import Side
from cortex.code.merge.tokens import compile_word, quote_code, strip_layout
from cortex.code.merge.tree import kinds
from cortex.code.merge.tree.elements import (
    ElementList,
    ListElement,
    MergeContext,
    is_file_header,
    read_comments_above,
    split_list,
)
from cortex.code.merge.tree.entries.expressions import fold_spelling
from cortex.code.merge.tree.entries.items import read_package
from cortex.code.merge.tree.entries.model import Expectation, ListEntry, are_contradictory, are_independent, are_rivals
from cortex.code.merge.tree.entries.reading import read_declaration, read_entry
from cortex.code.merge.tree.entries.statements import list_expectations
from cortex.code.merge.tree.import_order import ImportPlace, place_imports, sort_names
from cortex.code.merge.tree.kinds import (
    ENUM_BODIES,
    FUNCTIONS,
    IMPORTS,
    KEYED_ENTRIES,
    SCRIPT_LANGUAGES,
    SUPERTYPE_LISTS,
    parse_kinds,
)
from cortex.code.merge.tree.layout import MergedElement, copy_element, join_elements, merge_gaps, merge_layout
from cortex.code.merge.tree.list_rules import ListRule, find_list_rule
from cortex.code.merge.tree.matching import (
    ElementKey,
    KeyedElements,
    group_by_predecessor,
    key_elements,
    match_elements,
)
from cortex.code.merge.tree.names import is_keyword_argument, is_prototype, read_name, read_overload, unwrap_declaration
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.tree.positions import has_fixed_position
from cortex.code.merge.tree.records import belongs_last, is_required_field, read_stored_value
from cortex.code.merge.versions import Three, Unmergeable, VersionName

_RUN_IN_ORDER = kinds.SCRIPT_LANGUAGES | {"python"}
_CATCH_ALL_TYPE = re.compile(rb"\b(any|unknown|object)\b")
_REQUIRE = re.compile(rb"var \w+ = require\(|require(_relative)? [\"']")
# TypeScript accepts only one compiler option of each group.
_EXCLUSIVE_OPTIONS = {
    **dict.fromkeys((b'"noEmit"', b'"emitDeclarationOnly"'), b"output"),
    **dict.fromkeys((b'"sourceMap"', b'"inlineSourceMap"'), b"source map"),
}

_SIDES: tuple[Side, Side] = ("ours", "theirs")
_Successors = dict[ElementKey, ElementKey]

# These nodes only wrap a single list, so merging them means merging that list.
_WRAPPERS = parse_kinds("""
    super_interfaces extends_interfaces class_heritage import_statement import_clause import_declaration
    use_declaration scoped_use_list namespace_use_declaration attribute_item attribute
""")
_MAPPINGS = parse_kinds("object block_mapping flow_mapping table inline_table")
_SECTION_WRAPPERS = parse_kinds("pair block_mapping_pair block_node flow_node")
_DEFINITION_GROUPS = re.compile(
    rb"(?i)(jobs|services|dependencies|schemas|definitions|properties|resources|servers)\W*$"
)
_JOB_KEY = re.compile(rb"\n +(script|trigger|steps):")

_Uniter = Callable[[MergeNode, MergeNode], bytes | None]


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
    _drop_repeated_headings(order, keyed, merged)
    return join_elements(_space_elements(order, keyed, merged, places), lists, rule.separator, layout_side)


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
    unite = unite_sets if ours.kind in IMPORTS else _unite_sections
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
        if not (ours and theirs) or _can_insert_both(ours, theirs, rule, keyed):
            yield from _order_insertions(ours, theirs, places)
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


def _can_insert_both(ours: KeyedElements, theirs: KeyedElements, rule: ListRule, keyed: Three[KeyedElements]) -> bool:
    """Check whether the insertions at one place can be combined. `keyed` has the complete lists."""
    if all(any(map(_is_order_significant, side.values())) for side in (ours, theirs)):
        return False
    if _list_settings(ours) & _list_settings(theirs):
        return False
    if are_contradictory(_list_expectations(ours), _list_expectations(theirs)):
        return False
    if any(
        _mentions_value(side, other) or _needs_declaration(side, other) or _shadows_overload(side, other)
        for side, other in ((ours, theirs), (theirs, ours))
    ):
        return False
    if _are_order_free(ours, rule) and _are_order_free(theirs, rule):
        return True
    first, second = (_read_entries(side, rule) for side in (ours, theirs))
    return rule.mode == "declarations" and are_independent(first, second) and not _have_rivals(keyed, rule)


def _order_insertions(
    ours: KeyedElements, theirs: KeyedElements, places: dict[ElementKey, ImportPlace]
) -> list[ElementKey]:
    """Put ours first, unless the language or sorted imports need theirs earlier. Each side keeps its order."""
    order: list[ElementKey] = []

    def goes_before(their_key: ElementKey, our_key: ElementKey) -> bool:
        if their_key in places and our_key in places:
            return places[their_key] < places[our_key]
        if their_key in places and order and order[-1] in places:  # Our imports have ended, and other code follows.
            return True
        return _rank(theirs[their_key].main) < _rank(ours[our_key].main)

    waiting = list(reversed(theirs))
    for key in ours:
        while waiting and goes_before(waiting[-1], key):
            order.append(waiting.pop())
        order.append(key)
    return order + waiting[::-1]


def _rank(node: MergeNode) -> int:
    """Return a node's sort rank. Lower ranks come earlier in the file."""
    if is_file_header(node):
        return -1
    if node.kind == "future_import_statement":
        return 0
    if node.kind == "namespace_definition" and not node.find_field("body"):  # In PHP, this contains all later code.
        has_earlier = node.parent and node.parent.find_child(node.kind) is not node
        return 3 if has_earlier else 0
    if node.parent and node.parent.kind == "modifiers" and b"\n" in node.following_space:
        return 1  # An annotation on its own line.
    is_import = (node.kind in kinds.IMPORTS and node.language != "rust") or _REQUIRE.match(node.text)
    # Below a new table, the key would belong to that table.
    is_toml_key = node.language == "toml" and node.kind == "pair"
    if is_import or is_toml_key or is_required_field(node):
        return 1
    return 3 if belongs_last(node) else 2


def _read_entries(inserted: KeyedElements, rule: ListRule) -> list[ListEntry | None]:
    return [
        read_declaration(element.main) if _is_order_free(key, element, rule) else read_entry(element.main)
        for key, element in inserted.items()
    ]


def _have_rivals(keyed: Three[KeyedElements], rule: ListRule) -> bool:
    base, ours, theirs = keyed
    first, second = (
        _read_entries({key: side[key] for key in side if key not in base and key not in other}, rule)
        for side, other in ((ours, theirs), (theirs, ours))
    )
    return are_rivals(first, second)


def _are_order_free(inserted: KeyedElements, rule: ListRule) -> bool:
    """Check whether the order of all inserted elements is irrelevant. Comments inserted along with code are ignored."""
    code = {key: element for key, element in inserted.items() if not element.main.is_comment}
    return all(_is_order_free(key, element, rule) for key, element in (code or inserted).items())


def _is_order_free(key: ElementKey, element: ListElement, rule: ListRule) -> bool:
    if rule.mode == "set":
        return element.kind not in kinds.SPREADS
    if key.repetition and not element.main.is_comment and element.kind not in kinds.IMPORTS:
        return False
    if rule.mode == "keywords":
        return is_keyword_argument(element.main)
    if (element.main.language, element.kind) in {("python", "expression_statement"), ("ruby", "assignment")}:
        return read_name(element.main) is not None
    return rule.mode == "modifiers" or element.kind in kinds.DECLARATIONS or bool(_REQUIRE.match(element.main.text))


def _list_expectations(inserted: KeyedElements) -> list[Expectation]:
    return [each for element in inserted.values() for each in list_expectations(element.text.decode(errors="replace"))]


def _list_settings(inserted: KeyedElements) -> set[bytes]:
    return {setting for element in inserted.values() if (setting := _identify_setting(element.main))}


def _identify_setting(node: MergeNode) -> bytes | None:
    """Return what a key or attribute sets, if one with another name can set it too."""
    if node.kind == "jsx_attribute":  # A component takes either `value` or `defaultValue`.
        return (read_name(node) or b"").lower().removeprefix(b"default")
    if node.language == "yaml" and node.kind in kinds.KEYED_ENTRIES:
        return fold_spelling((read_name(node) or b"").decode(errors="replace")).encode()
    if node.language == "json" and node.read_field("value") == b"true":
        return _EXCLUSIVE_OPTIONS.get(node.read_field("key"))
    if node.language == "toml" and node.kind == "string" and b" :: " not in node.text:
        # A requirement sets its package, whatever its extras are. `Framework :: Django` is a classifier.
        package = read_package(node.text[1:-1].decode(errors="replace"))
        return package.name.encode() if package else None
    return read_stored_value(node)


def _mentions_value(users: KeyedElements, definers: KeyedElements) -> bool:
    values = b"\n".join(each.main.text for each in users.values() if each.kind in kinds.VALUE_DECLARATIONS)
    for element in definers.values():
        check_deadline()
        name = read_name(element.main) if element.kind in kinds.VALUE_DECLARATIONS else None
        if name and not is_prototype(element.main) and compile_word(name).search(values):
            return True
    return False


def _needs_declaration(users: KeyedElements, definers: KeyedElements) -> bool:
    """Check whether a value or base class refers to a declaration from the other side, which might be placed later."""
    names = {read_name(element.main) for element in definers.values()}
    declarations = (unwrap_declaration(element.main) for element in users.values())
    pending = [
        node if node.kind in kinds.VALUE_DECLARATIONS else node.find_field("superclasses") for node in declarations
    ]
    while pending:
        node = pending.pop()
        if node and node.language in _RUN_IN_ORDER and node.kind not in kinds.FUNCTION_VALUES:
            if node.kind == "identifier" and node.field not in {"name", "attribute"} and node.text in names:
                return True
            pending += node.children
    return False


def _is_order_significant(element: ListElement) -> bool:
    """Check whether an element's order matters, as for an initializer, a bare import or a positional field."""
    node = element.main
    if node.parent and node.parent.kind in kinds.SUPERTYPE_LISTS:  # A base class must come first.
        return element.gap is None or node.find_child("constructor_invocation") is not None
    if node.find_child("wildcard_import") and node.language == "python":  # The last one wins a name that both have.
        return True
    is_bare_import = node.kind == "import_statement" and node.children[1].field == "source"
    return is_bare_import or node.kind in kinds.INITIALIZERS or has_fixed_position(node) or is_file_header(node)


def _shadows_overload(first: KeyedElements, second: KeyedElements) -> bool:
    """Check whether a catch-all signature could hide another overload. TypeScript uses the first one that matches."""
    names = {read_name(element.main) for element in second.values()}
    signatures = (element.main for element in first.values() if element.kind == "method_signature")
    return any(read_name(node) in names and _CATCH_ALL_TYPE.search(read_overload(node)) for node in signatures)


def _space_elements(
    order: list[ElementKey],
    keyed: Three[KeyedElements],
    merged: dict[ElementKey, MergedElement],
    places: dict[ElementKey, ImportPlace],
) -> list[MergedElement]:
    """Return the merged elements in order. Neighbours keep the spacing of the side on which they are adjacent."""
    successors = keyed.map(lambda version: dict(pairwise(version)))
    spaced = [merged[key] for key in order[:1]]
    for previous, key in pairwise(order):
        sides = [keyed.get(side) for side in _SIDES if successors.get(side).get(previous) == key]
        element = merged[key]
        above = keyed.ours.get(previous) or keyed.theirs.get(previous)
        if len(sides) < 2 and above and above.main.parent and above.main.parent.kind == "modifiers":
            element = element._replace(gap=above.main.following_space)
        elif len(sides) == 1:
            element = element._replace(line_breaks=_count_line_breaks(sides[0], key))
        elif not sides and previous in places and key in places:
            element = element._replace(line_breaks=1 if places[previous].group == places[key].group else 2)
        elif not sides:
            element = element._replace(line_breaks=_choose_line_breaks(previous, key, keyed, successors))
        spaced.append(element)
    return spaced


def _drop_repeated_headings(
    order: list[ElementKey], keyed: Three[KeyedElements], merged: dict[ElementKey, MergedElement]
) -> None:
    """Remove duplicates of a comment when both sides inserted elements between it and the element below it."""
    inserted: list[ElementKey] = []
    for key in order:
        if key not in keyed.base:
            inserted.append(key)
            continue
        heading = read_comments_above(keyed.base[key]) if len(inserted) > 1 else b""
        if heading and not merged[key].text.startswith(heading):
            for repeater in [new for new in inserted if merged[new].text.startswith(heading)][1:]:
                merged[repeater] = merged[repeater]._replace(text=merged[repeater].text.removeprefix(heading))
        inserted = []


def _choose_line_breaks(
    previous: ElementKey, key: ElementKey, keyed: Three[KeyedElements], successors: Three[_Successors]
) -> int | None:
    """Choose the spacing between elements from different sides. Use the gaps below the first and above the second."""
    for upper, lower in permutations(_SIDES):
        first = keyed.get(upper).get(previous)
        second = keyed.get(lower).get(key)
        if first is None or second is None:
            continue
        if first.kind in IMPORTS and _is_first_import(key, keyed.get(lower)):
            return 1
        successor = successors.get(upper).get(previous)
        below = _count_line_breaks(keyed.get(upper), successor)
        above = _count_line_breaks(keyed.get(lower), key)
        if _is_function(first) or _is_function(second):
            above = above or _count_line_breaks(keyed.get(lower), successors.get(lower).get(key))
            return max(above or 0, below or 0)
        return (below or above) if above in {None, _count_line_breaks(keyed.base, successor)} else above
    return None


def _count_line_breaks(version: KeyedElements, key: ElementKey | None) -> int | None:
    """Count the line breaks above an element. Return None if it is the first or is missing from the version."""
    gap = version[key].gap if key and key in version else None
    return None if gap is None else gap.count(b"\n")


def _is_first_import(key: ElementKey, version: KeyedElements) -> bool:
    return key == next((other for other, element in version.items() if element.kind in IMPORTS), None)


def _is_function(element: ListElement) -> bool:
    return unwrap_declaration(element.main).kind in FUNCTIONS and b"\n" in element.main.text


def unite_sets(ours: MergeNode, theirs: MergeNode) -> bytes | None:
    """Return ours plus the elements that only theirs has. Return None if they are not sets or an element differs."""
    if ours.kind != theirs.kind or ours.kind in SUPERTYPE_LISTS:
        return None
    if ours.kind in _WRAPPERS:
        return _unite_inner_sets(ours, theirs)
    rule = find_list_rule(ours)
    if rule and rule == find_list_rule(theirs) and rule.mode in {"set", "modifiers"}:
        return _unite_elements(ours, theirs, rule)
    return None


def _unite_sections(ours: MergeNode, theirs: MergeNode) -> bytes | None:
    """Combine two versions of a new key of JSON, YAML or TOML whose values are mappings with different keys."""
    if ours.language not in {"json", "yaml", "toml"} or ours.kind != theirs.kind or _is_definition(ours):
        return None
    if ours.kind in _MAPPINGS:
        return _unite_elements(ours, theirs, find_list_rule(ours) or ListRule("set"), _unite_sections)
    return _unite_inner_sets(ours, theirs, _unite_sections) if ours.kind in _SECTION_WRAPPERS else None


def _is_definition(node: MergeNode) -> bool:
    """Check whether a key names one thing, such as a job or a dependency. Its two versions are then alternatives."""
    owners = (each for each in node.list_ancestors() if each.kind in KEYED_ENTRIES or each.kind == "table")
    name = b"".join(read_name(each) or b"" for each in islice(owners, 1))
    if node.kind == "table":
        name = (read_name(node) or b"").rpartition(b".")[0]
    is_named = node.kind in KEYED_ENTRIES | {"table"}
    return is_named and bool(_DEFINITION_GROUPS.search(name) or _JOB_KEY.search(node.text))


def unite_alternatives(nodes: Three[MergeNode]) -> bytes | None:
    """Return the combined union type if each side added alternatives to a single type, otherwise None."""
    for side in (nodes.ours, nodes.theirs):
        rule = find_list_rule(side) if side.kind == "union_type" else None
        if rule is None or nodes.base.text not in [each.text for each in split_list(side, rule).elements]:
            return None
    return unite_sets(nodes.ours, nodes.theirs)


def _unite_inner_sets(ours: MergeNode, theirs: MergeNode, unite: _Uniter = unite_sets) -> bytes | None:
    pairs = zip(ours.children, theirs.children, strict=False)
    differing = [(first, second) for first, second in pairs if strip_layout(first.text) != strip_layout(second.text)]
    if len(ours.children) != len(theirs.children) or len(differing) != 1:
        return None
    inner, other = differing[0]
    united = unite(inner, other)
    return united and ours.source[ours.start : inner.start] + united + ours.source[inner.end : ours.end]


def _unite_elements(ours: MergeNode, theirs: MergeNode, rule: ListRule, unite: _Uniter | None = None) -> bytes | None:
    """Return the union of two sets. `unite` combines the two versions of an element that differs."""
    ours_list = split_list(ours, rule)
    first, second = key_elements([ours_list, split_list(theirs, rule)], rule)
    united = (first | second | first).values()
    has_comments = any(each.remark or each.nodes[0].is_comment for each in united)
    differing = [key for key in first.keys() & second.keys() if first[key].read_content() != second[key].read_content()]
    texts = {key: unite(first[key].main, second[key].main) if unite else None for key in differing}
    disagree = None in texts.values()
    gap = ours.following_space if rule.mode == "modifiers" else None
    if has_comments or disagree or not first or gap not in {None, theirs.following_space}:
        return None
    elements = {key: copy_element(element)._replace(gap=gap) for key, element in second.items()}
    elements |= {key: copy_element(each)._replace(text=texts.get(key) or each.text) for key, each in first.items()}
    ordered = [elements[key] for key in sort_names(first, second)]
    return join_elements(ordered, Three(ours_list, ours_list, ours_list), rule.separator)
