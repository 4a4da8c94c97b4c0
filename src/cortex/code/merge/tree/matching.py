"""Matching of elements across the three versions of an unordered list, by name, similarity and position."""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.tokens import count_tokens, measure_overlap, measure_similarity, strip_layout
from cortex.code.merge.tree.elements import ElementList, ListElement
from cortex.code.merge.tree.entries.reading import read_title
from cortex.code.merge.tree.kinds import MATCHED_EXACTLY, SCRIPT_LANGUAGES, VISIBILITIES, parse_kinds
from cortex.code.merge.tree.list_rules import ListRule
from cortex.code.merge.tree.names import read_name, read_overload, read_scalar, unwrap_declaration
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three

_SIMILARITY_MIN = 0.6
_LEAD_OVER_RIVAL_MIN = 0.1
_SIMILARITY_IN_PLACE_MIN = 0.3
_CANDIDATE_PAIRS_MAX = 2_500

_CLASS_LANGUAGES = SCRIPT_LANGUAGES | {"java", "kotlin", "csharp", "php"}
_PROPERTIES = parse_kinds("""
    pair method_definition shorthand_property_identifier pair_pattern shorthand_property_identifier_pattern
""")


class ElementKey(NamedTuple):
    """The identity of an element. If a name is repeated, `repetition` distinguishes elements by text and count."""

    category: str
    name: bytes
    repetition: tuple[bytes, int] | None = None


KeyedElements = dict[ElementKey, ListElement]


def match_elements(lists: Three[ElementList], rule: ListRule) -> Three[KeyedElements]:
    """Return each version's elements by key, in order. A renamed or rewritten element keeps its key from the base."""
    base, *sides = key_elements(lists, rule)
    if rule.mode != "modifiers":
        for match in (_match_by_similarity, _match_by_place):
            sides = [_adopt_keys(side, match(base, side), other) for side, other in (sides, sides[::-1])]
    return Three(base, *sides)


def key_elements(lists: Sequence[ElementList], rule: ListRule) -> list[KeyedElements]:
    make_key = _key_modifier if rule.mode == "modifiers" else _key_element
    versions = [[(make_key(element), element) for element in each.elements] for each in lists]
    repeated = {key for pairs in versions for key, count in Counter(key for key, _ in pairs).items() if count > 1}
    return [_number_repetitions(pairs, repeated) for pairs in versions]


def group_by_predecessor(keys: list[ElementKey], anchors: set[ElementKey]) -> dict[ElementKey | None, list[ElementKey]]:
    groups: dict[ElementKey | None, list[ElementKey]] = {}
    anchor = None
    for key in keys:
        if key in anchors:
            anchor = key
        else:
            groups.setdefault(anchor, []).append(key)
    return groups


def _number_repetitions(pairs: list[tuple[ElementKey, ListElement]], repeated: set[ElementKey]) -> KeyedElements:
    keyed: KeyedElements = {}
    seen = Counter[bytes]()
    for key, element in pairs:
        if key in repeated:
            text = strip_layout(element.text)
            seen[text] += 1
            keyed[key._replace(repetition=(text, seen[text]))] = element
        else:
            keyed[key] = element
    return keyed


def _key_modifier(element: ListElement) -> ElementKey:
    if element.main.text in VISIBILITIES:
        return ElementKey("visibility", b"")
    name = read_name(element.main) if "annotation" in element.kind else None
    return ElementKey("annotation", name) if name else ElementKey("unnamed", strip_layout(element.main.text))


def _key_element(element: ListElement) -> ElementKey:
    if element.main.is_comment:
        return ElementKey("comment", strip_layout(element.text))
    name = read_name(element.main)
    if name is None:
        return ElementKey("unnamed", read_title(element.main) or strip_layout(element.main.text))
    return ElementKey(_categorize(element.main), name + read_overload(element.main))


def _categorize(node: MergeNode) -> str:
    inner = unwrap_declaration(node).kind
    is_exported = inner in {"function_declaration", "class_declaration"} and not node.find_child("default")
    kind = inner if is_exported else node.kind
    if kind in {"function_definition", "class_definition", "decorated_definition"}:
        return "definition"
    if kind.endswith("field_definition") or (kind.endswith("declaration") and node.language in _CLASS_LANGUAGES):
        return "function" if any(word in kind for word in ("method", "function", "constructor")) else "declaration"
    return "property" if kind in _PROPERTIES else kind


def _adopt_keys(side: KeyedElements, base_keys: dict[ElementKey, ElementKey], other: KeyedElements) -> KeyedElements:
    allowed = {new: old for new, old in base_keys.items() if old.category != "unnamed" or new.category == "unnamed"}
    # If the other side has both the new element and the old one, they are different elements.
    allowed = {new: old for new, old in allowed.items() if not (new in other and old in other)}
    return {allowed.get(key, key): element for key, element in side.items()}


def _may_match(old: ListElement, new: ListElement) -> bool:
    values = {read_scalar(old.main), read_scalar(new.main)} - {None}
    if len(values) > 1 and read_name(old.main) != read_name(new.main):
        return False  # Both key and value differ, so only the punctuation is similar.
    return old.kind == new.kind and old.kind not in MATCHED_EXACTLY and not old.main.is_comment


def _list_leftovers(version: KeyedElements, other: KeyedElements) -> list[ElementKey]:
    return [key for key, element in version.items() if key not in other and element.kind not in MATCHED_EXACTLY]


def _match_by_similarity(base: KeyedElements, side: KeyedElements) -> dict[ElementKey, ElementKey]:
    removed = _list_leftovers(base, side)
    added = _list_leftovers(side, base)
    if not 0 < len(removed) * len(added) <= _CANDIDATE_PAIRS_MAX:
        return {}
    tokens = {key: count_tokens((base.get(key) or side[key]).text) for key in removed + added}
    pairs = [(old, new) for old in removed for new in added if _may_match(base[old], side[new])]
    scores = {(old, new): measure_overlap(tokens[old], tokens[new]) for old, new in pairs}
    pairs.sort(key=scores.__getitem__)
    matches = {}
    while pairs and scores[pairs[-1]] >= _SIMILARITY_MIN:
        check_deadline()
        old, new = pairs.pop()
        rivals = {pair for pair in pairs if old in pair or new in pair}
        if all(scores[rival] <= scores[old, new] - _LEAD_OVER_RIVAL_MIN for rival in rivals):
            matches[new] = old
        pairs = [pair for pair in pairs if pair not in rivals]
    return matches


def _match_by_place(base: KeyedElements, side: KeyedElements) -> dict[ElementKey, ElementKey]:
    """Match a removed element with an added one, if they are the only such elements after the same neighbour."""
    common = base.keys() & side.keys()
    additions = group_by_predecessor(list(side), common)
    matches = {}
    for anchor, removed in group_by_predecessor(list(base), common).items():
        added = additions.get(anchor, [])
        if len(removed) == len(added) == 1:
            old = base[removed[0]]
            new = side[added[0]]
            if _may_match(old, new) and measure_similarity(old.text, new.text) >= _SIMILARITY_IN_PLACE_MIN:
                matches[added[0]] = removed[0]
    return matches
