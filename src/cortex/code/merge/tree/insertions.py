"""Rules for combining and ordering elements that both sides inserted at the same position."""

import re

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.tokens import compile_word
from cortex.code.merge.tree import kinds
from cortex.code.merge.tree.elements import ListElement, is_file_header
from cortex.code.merge.tree.entries.expectations import list_expectations
from cortex.code.merge.tree.entries.expressions import fold_spelling
from cortex.code.merge.tree.entries.items import read_package
from cortex.code.merge.tree.entries.model import Expectation, ListEntry, are_contradictory, are_independent, are_rivals
from cortex.code.merge.tree.entries.reading import read_declaration, read_entry
from cortex.code.merge.tree.import_order import ImportPlace
from cortex.code.merge.tree.list_rules import ListRule
from cortex.code.merge.tree.matching import ElementKey, KeyedElements
from cortex.code.merge.tree.names import is_keyword_argument, is_prototype, read_name, read_overload, unwrap_declaration
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.tree.positions import has_fixed_position
from cortex.code.merge.tree.records import belongs_last, is_required_field, read_stored_value
from cortex.code.merge.versions import Three

_RUN_IN_ORDER = kinds.SCRIPT_LANGUAGES | {"python"}
_CATCH_ALL_TYPE = re.compile(rb"\b(any|unknown|object)\b")
_REQUIRE = re.compile(rb"var \w+ = require\(|require(_relative)? [\"']")
# TypeScript accepts only one compiler option of each group.
_EXCLUSIVE_OPTIONS = {
    **dict.fromkeys((b'"noEmit"', b'"emitDeclarationOnly"'), b"output"),
    **dict.fromkeys((b'"sourceMap"', b'"inlineSourceMap"'), b"source map"),
}


def can_insert_both(ours: KeyedElements, theirs: KeyedElements, rule: ListRule, keyed: Three[KeyedElements]) -> bool:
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


def order_insertions(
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
