"""The kind and position of sensitive data in a text. A match never contains the data itself."""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

from cortex.base.sensitive.lazy_pattern import compile_lazily

# If a text still shows new secrets after this many scans, everything from its first secret on counts as one.
_SCANS_MAX = 16
_NOTE = compile_lazily(r"\[[\w .-]{1,40} removed\]")
# Stands for a secret in text for a server. It is valid in any syntax, and counts as a secret of the kind that it names.
_WITHHELD = "cortexWithheld"
_MARKER = compile_lazily(rf"{_WITHHELD}_([\w.-]{{1,40}}?)_end")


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
        elif match.end > disjoint[-1].end:
            disjoint[-1] = disjoint[-1]._replace(end=match.end)
    return tuple(disjoint)


def find_exhaustively(text: str, find: Callable[[str], Sequence[Match]]) -> tuple[Match, ...]:
    """Return the matches of `find`, and those that show only once their neighbours are redacted."""
    matches = remove_overlaps([*_find_markers(text), *find(text)] if _WITHHELD in text else list(find(text)))
    for _ in range(_SCANS_MAX):
        if not matches or not (later := find(redact(text, matches))):
            return matches
        matches = remove_overlaps([*matches, *_locate_in_original(later, matches)])
    return (matches[0]._replace(end=len(text)),)


def _find_markers(text: str) -> Iterator[Match]:
    return (Match(marker[1].replace("_", " "), *marker.span()) for marker in _MARKER().finditer(text))


def _locate_in_original(later: Sequence[Match], redacted: tuple[Match, ...]) -> Iterator[Match]:
    """Move matches from a redacted text to the original. A position within a note moves into the note's match."""
    shifts = [0, *accumulate(match.end - match.start - len(_write_note(match)) for match in redacted)]
    note_starts = [match.start - shift for match, shift in zip(redacted, shifts, strict=False)]

    def move(position: int) -> int:
        notes = bisect_right(note_starts, position)
        return max(position + shifts[notes], redacted[notes - 1].start) if notes else position

    for match in later:
        yield Match(match.kind, move(match.start), move(match.end - 1) + 1)


def describe_place(text: str, match: Match) -> str:
    line = text.count("\n", 0, match.start) + 1
    character = match.start - text.rfind("\n", 0, match.start)
    return f"line {line}, character {character}" if "\n" in text else f"character {character}"


def redact(text: str, matches: tuple[Match, ...]) -> str:
    """Replace each match with a note that names its kind."""
    return _replace(text, matches, _write_note)


def withhold(text: str, matches: tuple[Match, ...]) -> str:
    """Replace each match with a marker, and keep the numbers of the lines."""

    def write_marker(match: Match) -> str:
        return f"{_WITHHELD}_{match.kind.replace(' ', '_')}_end" + "\n" * text.count("\n", match.start, match.end)

    return _replace(text, matches, write_marker)


def is_withheld(secret: str) -> bool:
    return _WITHHELD in secret


def _replace(text: str, matches: tuple[Match, ...], write: Callable[[Match], str]) -> str:
    parts = []
    done = 0
    for match in matches:
        parts += [text[done : match.start], write(match)]
        done = match.end
    return "".join([*parts, text[done:]])


def is_note(text: str, match: Match) -> bool:
    """Check whether a match is only the start of a note, such as `[GitHub` after `password:`."""
    note = _NOTE().match(text, match.start)
    return note is not None and match.end <= note.end()


def _write_note(match: Match) -> str:
    return f"[{match.kind} removed]"
