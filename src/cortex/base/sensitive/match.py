"""What a text holds that should not be remembered, and where: never the thing itself."""

from typing import NamedTuple


class Match(NamedTuple):
    """Something found in a text: what kind of thing, and which characters of the text it is."""

    kind: str
    start: int
    end: int


def without_overlaps(found: list[Match]) -> tuple[Match, ...]:
    """In their order, without what lies within or over one before it."""
    kept: list[Match] = []
    for one in sorted(found, key=lambda one: (one.start, -one.end)):
        if not kept or one.start >= kept[-1].end:
            kept.append(one)
    return tuple(kept)


def describe_place(text: str, found: Match) -> str:
    """Where it stands, in words: `character 12`, with the line where there are several."""
    line = text.count("\n", 0, found.start) + 1
    character = found.start - text.rfind("\n", 0, found.start)
    return f"line {line}, character {character}" if "\n" in text else f"character {character}"


def redact(text: str, found: tuple[Match, ...]) -> str:
    """The text with the name of its kind in place of each."""
    parts, done = [], 0
    for one in found:
        parts += [text[done : one.start], f"[{one.kind} removed]"]
        done = one.end
    return "".join([*parts, text[done:]])
