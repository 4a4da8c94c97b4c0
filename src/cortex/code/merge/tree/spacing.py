"""Blank lines and headings between elements of an unordered list that become neighbours in the merge."""

from itertools import pairwise, permutations

from cortex.code.merge.results import Side
from cortex.code.merge.tree.elements import ListElement, read_comments_above
from cortex.code.merge.tree.import_order import ImportPlace
from cortex.code.merge.tree.kinds import FUNCTIONS, IMPORTS
from cortex.code.merge.tree.layout import MergedElement
from cortex.code.merge.tree.matching import ElementKey, KeyedElements
from cortex.code.merge.tree.names import unwrap_declaration
from cortex.code.merge.versions import Three

_SIDES: tuple[Side, Side] = ("ours", "theirs")
_Successors = dict[ElementKey, ElementKey]


def space_elements(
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


def drop_repeated_headings(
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
