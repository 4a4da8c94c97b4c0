"""Whether, and in which order, elements that the two sides inserted at the same place can stand together."""

import re

from cortex.merge.deadline import check_deadline
from cortex.merge.tokens import compile_word
from cortex.merge.tree import kinds
from cortex.merge.tree.elements import ListElement
from cortex.merge.tree.list_rules import ListRule
from cortex.merge.tree.matching import ElementKey, KeyedElements
from cortex.merge.tree.names import read_name
from cortex.merge.tree.nodes import MergeNode

_RECORD_CLASS = re.compile(rb"dataclass|NamedTuple|Struct\b|@(attrs?\.|define|frozen)")


def can_insert_both(ours: KeyedElements, theirs: KeyedElements, rule: ListRule) -> bool:
    inserted = ours | theirs
    return (
        all(_is_order_free(key, element, rule) for key, element in inserted.items())
        and not _mentions_value(ours, theirs)
        and not _mentions_value(theirs, ours)
        and _list_enum_values(ours).isdisjoint(_list_enum_values(theirs))
    )


def order_insertions(ours: KeyedElements, theirs: KeyedElements) -> list[ElementKey]:
    """Ours first, except for those of theirs that the language requires to stand higher. Each side keeps its order."""
    order: list[ElementKey] = []
    waiting = list(reversed(theirs))
    for key, element in ours.items():
        while waiting and _rank(theirs[waiting[-1]].main) < _rank(element.main):
            order.append(waiting.pop())
        order.append(key)
    return order + waiting[::-1]


def _rank(node: MergeNode) -> int:
    if node.kind == "future_import_statement":
        return 0
    if node.kind in kinds.IMPORTS and node.language != "rust":
        return 1
    if node.language == "toml" and node.kind == "pair":
        return 1  # Below a new table the key would belong to that table.
    field = node.find_child("assignment")
    if field and not field.find_field("right") and _RECORD_CLASS.search(_read_class_head(node)):
        return 1  # A field without a default cannot follow one that has a default.
    return 2


def _is_order_free(key: ElementKey, element: ListElement, rule: ListRule) -> bool:
    if rule.mode == "set":
        return element.kind not in kinds.SPREADS
    if key.repetition and not element.main.is_comment:
        return False
    if rule.mode == "keywords":
        return element.kind == "keyword_argument"
    if element.main.language == "python" and element.kind == "expression_statement":
        return read_name(element.main) is not None
    return rule.mode == "modifiers" or element.kind in kinds.DECLARATIONS


def _mentions_value(users: KeyedElements, definers: KeyedElements) -> bool:
    values = b"\n".join(element.text for element in users.values() if element.kind in kinds.VALUE_DECLARATIONS)
    for element in definers.values():
        check_deadline()
        name = read_name(element.main) if element.kind in kinds.VALUE_DECLARATIONS else None
        if name and not element.main.find_child("function_declarator") and compile_word(name).search(values):
            return True
    return False


def _list_enum_values(elements: KeyedElements) -> set[bytes]:
    """The explicit values of enum members: two members with one value would be aliases."""
    values = set()
    for element in elements.values():
        if element.kind in kinds.ENUM_MEMBERS:
            values.add(element.main.read_field("value"))
        elif (member := element.main.find_child("assignment")) and re.search(
            rb"(Enum|Flag|Choices)\)", _read_class_head(element.main)
        ):
            values.add(member.read_field("right"))
    return {value for value in values if value and not value.endswith(b"auto()")}


def _read_class_head(member: MergeNode) -> bytes:
    """The decorators, name and bases of the Python class of a member."""
    body = member.parent
    if body is None or body.parent is None or body.parent.kind != "class_definition":
        return b""
    outer = body.parent.parent
    start = outer.start if outer and outer.kind == "decorated_definition" else body.parent.start
    return member.source[start : body.start]
