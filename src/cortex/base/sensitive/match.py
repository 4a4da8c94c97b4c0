"""The kind and position of sensitive data in a text. A match never contains the data itself."""

from collections.abc import Callable
from typing import NamedTuple


class Match(NamedTuple):
    """The kind of a sensitive value, and its range of characters in the text."""

    kind: str
    start: int
    end: int


# A function that says where a match in a text is.
Locate = Callable[[str, Match], str]


def remove_overlaps(matches: list[Match]) -> tuple[Match, ...]:
    disjoint: list[Match] = []
    for match in sorted(matches, key=lambda match: (match.start, -match.end)):
        if not disjoint or match.start >= disjoint[-1].end:
            disjoint.append(match)
    return tuple(disjoint)


def describe_place(text: str, match: Match) -> str:
    line = text.count("\n", 0, match.start) + 1
    character = match.start - text.rfind("\n", 0, match.start)
    return f"line {line}, character {character}" if "\n" in text else f"character {character}"


def redact(text: str, matches: tuple[Match, ...]) -> str:
    """Replace each match with a note that names its kind."""
    parts = []
    done = 0
    for match in matches:
        parts += [text[done : match.start], f"[{match.kind} removed]"]
        done = match.end
    return "".join([*parts, text[done:]])
