"""Matching URLs against the patterns of routes. Both may have parts that are known only at run time."""

import re
from enum import IntEnum
from fnmatch import fnmatchcase
from functools import lru_cache

from cortex.code.answers.web.sources import HOLE

# In a pattern, these stand for one parameter, and a `HOLE` stands for any number of segments.
PARAMETER = "*"
_NUMBER = "#"
_CACHED_PATHS_MAX = 4_096
_CONVERTER = re.compile(r"<(?:(\w+)[^<>:]*:)?\w+>|\{\w+(?::(\w+))?\}")
_INNER_GROUP = re.compile(r"\([^()]*\)[?*+]?")
_REPEATED_CLASS = re.compile(r"(?:\[[^\]]*\]|\\[dwS])(?:[+*?]|\{[\d,]*\})*")
_ORIGIN = re.compile(r"^(?:https?|wss?)://[^/]*")


class UrlFit(IntEnum):
    """The quality of a match between a URL and a pattern. A `WEAK` match depends on an unknown value."""

    NONE = 0
    WEAK = 1
    GOOD = 2


def convert_rule(rule: str) -> str:
    """Convert a rule such as `/cart/<int:id>` or `/cart/{id}` to a pattern."""
    return _CONVERTER.sub(lambda match: {"int": _NUMBER, "path": HOLE}.get(match[1] or match[2], PARAMETER), rule)


def convert_regex(regex: str) -> str:
    """Convert a regular expression to a pattern that matches at least as much. A project's regex is never run."""
    pattern = re.sub(r"\.[*+]\??", HOLE, _REPEATED_CLASS.sub(_convert_class, regex.replace("\\\\", "\\")))
    count = 1
    while count:
        pattern, count = _INNER_GROUP.subn(lambda group: HOLE if {"/", HOLE} & {*group[0]} else PARAMETER, pattern)
    return re.sub(r"\\Z|[\\^$]", "", re.sub(r".\?", PARAMETER, pattern.replace("/?", "/")))


def make_url(pattern: str) -> str:
    """Build the URL that reversing a pattern yields."""
    return "/" + pattern.replace(PARAMETER, HOLE).replace(_NUMBER, HOLE)


def extract_path(url: str) -> str:
    """Return the path of a URL, or "" if the text does not look like one."""
    path = _ORIGIN.sub("/", re.split(r"[?#]", url)[0])
    if "/" not in path or "<" in path or (" " in path and not path.startswith("/")):
        return ""
    path = re.sub(r"\{\w*\}|%[sd]", HOLE, path)
    return path if path.startswith(("/", HOLE)) else f"{HOLE}/{path}"


def match_url(path: str, pattern: str) -> tuple[UrlFit, int]:
    """Return how well a path fits a pattern, and the number of literal segments that they share."""
    segments = _split_path(path)
    has_unknown_base = path.startswith(HOLE)
    # Each state is a number of consumed segments of the path, with the best score that gets there.
    states = {0: (UrlFit.GOOD, 0)}
    if has_unknown_base:
        states[1] = states[0]
    for expected in _split_path(pattern):
        reached = {1: (UrlFit.GOOD, 0)} if has_unknown_base else {}
        for position, (fit, shared) in states.items():
            for end, step, is_shared in _list_moves(segments, position, expected):
                reached[end] = max(reached.get(end, (UrlFit.NONE, 0)), (min(fit, step), shared + is_shared))
        states = reached
    # A trailing unknown part may be empty, or a query string.
    fit, shared = states.get(len(segments), (UrlFit.NONE, 0))
    if not fit and segments[-1:] == (HOLE,) and len(segments) - 1 in states:
        return UrlFit.WEAK, states[len(segments) - 1][1]
    if not shared and (has_unknown_base or HOLE in pattern):
        return min(fit, UrlFit.WEAK), 0
    return fit, shared


def _list_moves(segments: tuple[str, ...], position: int, expected: str) -> list[tuple[int, UrlFit, bool]]:
    """List the positions in a path at which one segment of a pattern may end."""
    if HOLE in expected:
        wildcard = expected.replace(HOLE, PARAMETER).replace(_NUMBER, PARAMETER)
        ends = range(position, len(segments) + 1)
        matching = (end for end in ends if fnmatchcase("/".join(segments[position:end]), wildcard))
        return [(end, UrlFit.GOOD, bool(wildcard.strip(PARAMETER))) for end in matching]
    if position == len(segments):
        # A trailing unknown part may hold further segments.
        return [(position, UrlFit.WEAK, False)] if segments and segments[-1].endswith(HOLE) else []
    segment = segments[position]
    if segment.strip(HOLE) == expected:
        return [(position + 1, UrlFit.GOOD, True)]
    if fnmatchcase(segment.replace(HOLE, "0"), expected.replace(_NUMBER, "[0-9]*")):
        return [(position + 1, UrlFit.GOOD, False)]
    if HOLE in segment and fnmatchcase(expected, segment.replace(HOLE, PARAMETER)):
        return [(position + 1, UrlFit.WEAK, False)]
    return []


def _convert_class(match: re.Match[str]) -> str:
    return HOLE if "/" in match[0] and not match[0].startswith("[^") else PARAMETER


@lru_cache(_CACHED_PATHS_MAX)
def _split_path(path: str) -> tuple[str, ...]:
    return tuple(filter(None, path.split("/")))
