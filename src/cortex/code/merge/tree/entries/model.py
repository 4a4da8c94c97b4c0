"""List entries with their claims, reads and writes, and the check that two sides' entries are independent."""

import re
from collections.abc import Iterable, Sequence
from itertools import product
from typing import NamedTuple

from cortex.code.merge.deadline import check_deadline

# A variable or member, such as ("self", "cache"). A path includes every longer path that starts with it.
Path = tuple[str, ...]

_ORDER_WARNING = re.compile(
    r"(?i)\b(in (this |the following |\w+ )?order(?! to)|order (matters|is \w+|of)|ordered|precedence|priority|lowest"
    r"|highest|(first|last) (match|one|wins)|(must|keep|needs? to|has to)\b.*\b(first|last|before|after))\b"
)
_WILDCARD = re.compile(r"[{<:*(\[]")
_CATCH_ALL = re.compile(r"\*|:path\}|<path:|\.\.|\?|\+")
_NUMBER_PARAMETER = re.compile(r"<int:\w+>|\{\w+:(int|long)\}")


class UrlPattern(NamedTuple):
    """A URL pattern and its HTTP methods. Without methods, it matches any."""

    path: str
    methods: frozenset[str] = frozenset()


class Expectation(NamedTuple):
    """The result that a test expects. `situation` is a hash of the code that leads to it."""

    situation: int
    result: str


class ListEntry(NamedTuple):
    """An element of a list whose effect is known well enough to tell whether its position matters.

    `name` identifies it across versions. Two entries clash if they share a name or a claim, if one writes what the
    other reads or writes, if one has a role that the other excludes, if their routes overlap, or if their
    expectations contradict each other.
    """

    name: str
    claims: frozenset[str] = frozenset()
    writes: frozenset[Path] = frozenset()
    reads: frozenset[Path] = frozenset()
    roles: frozenset[str] = frozenset()
    excludes: frozenset[str] = frozenset()
    routes: tuple[UrlPattern, ...] = ()
    expectations: frozenset[Expectation] = frozenset()
    # The variable that a call configures, and the one that holds a new router or subcommand.
    receiver: str = ""
    creates: str = ""
    # True for an unknown call, which is harmless only on an object that the same side created.
    needs_own_receiver: bool = False
    # A `case` that falls through, and one that the case above falls into.
    continues_below: bool = False
    continues_above: bool = False


def warns_of_order(comment: str) -> bool:
    """Check whether a comment or heading says that the order of what it describes matters."""
    return bool(_ORDER_WARNING.search(comment))


def combine_entries(name: str, entries: Sequence[ListEntry]) -> ListEntry:
    """Return one entry with the effects of all the given ones."""
    return ListEntry(
        name,
        claims=frozenset(claim for entry in entries for claim in entry.claims),
        writes=frozenset(path for entry in entries for path in entry.writes),
        reads=frozenset(path for entry in entries for path in entry.reads),
        roles=frozenset(role for entry in entries for role in entry.roles),
        excludes=frozenset(role for entry in entries for role in entry.excludes),
        routes=tuple(route for entry in entries for route in entry.routes),
    )


def are_independent(ours: Sequence[ListEntry | None], theirs: Sequence[ListEntry | None]) -> bool:
    """Check whether two sides' entries have the same effect in either order. None stands for unknown code."""
    first = _drop_private_effects(ours)
    second = _drop_private_effects(theirs)
    return first is not None and second is not None and not any(_clash(*pair) for pair in product(first, second))


def are_rivals(ours: Iterable[ListEntry | None], theirs: Iterable[ListEntry | None]) -> bool:
    """Check whether two sides' entries compete for a name or a route, wherever they are in their list."""
    first, second = (
        _drop_private_effects([entry for entry in side if entry and not entry.needs_own_receiver]) or []
        for side in (ours, theirs)
    )
    return any(_compete(*pair) for pair in product(first, second))


def are_contradictory(ours: Iterable[Expectation], theirs: Iterable[Expectation]) -> bool:
    results = dict(ours)
    return any(results.get(situation, result) != result for situation, result in theirs)


def can_routes_overlap(route: str, other: str) -> bool:
    first, second = (path.lower().strip("/").split("/") for path in (route, other))
    for one, two in zip(first, second, strict=False):
        if _CATCH_ALL.search(f"{one} {two}"):
            return True
        if one != two and not (one and two and (_can_match(one, two) or _can_match(two, one))):
            return False
    rest = first[len(second) :] + second[len(first) :]
    return not rest or "?" in rest[0] or rest[0].startswith("(")


def _can_match(pattern: str, segment: str) -> bool:
    if _NUMBER_PARAMETER.fullmatch(pattern):
        return segment.isdigit() or bool(_WILDCARD.search(segment))
    return bool(_WILDCARD.search(pattern))


def _drop_private_effects(entries: Sequence[ListEntry | None]) -> list[ListEntry] | None:
    """Ignore what is registered on a side's own new objects. Return None if other code has unknown effects."""
    created = {entry.creates for entry in entries if entry and entry.creates}
    public = []
    for entry in entries:
        if entry and entry.receiver in created:
            public.append(ListEntry("", reads=entry.reads, writes=entry.writes))
        elif entry and not entry.needs_own_receiver:
            public.append(entry)
        else:
            return None
    return public


def _compete(first: ListEntry, second: ListEntry) -> bool:
    check_deadline()
    if (first.name and first.name == second.name) or first.claims & second.claims:
        return True
    if are_contradictory(first.expectations, second.expectations):
        return True
    return any(
        (not one.methods or not two.methods or one.methods & two.methods) and can_routes_overlap(one.path, two.path)
        for one, two in product(first.routes, second.routes)
    )


def _clash(first: ListEntry, second: ListEntry) -> bool:
    return _compete(first, second) or _affects(first, second) or _affects(second, first)


def _affects(writer: ListEntry, other: ListEntry) -> bool:
    pairs = product(writer.writes, other.reads | other.writes)
    return bool(writer.roles & other.excludes) or any(one[: len(two)] == two[: len(one)] for one, two in pairs)
