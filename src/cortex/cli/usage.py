"""Parsing of `Cli.usage` strings, and handling of argument values that start with a dash."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cortex.errors import Invalid

_POSITIONAL = re.compile(r"(\[)?([A-Z][A-Z0-9_-]*)(\.\.\.)?(\])?(\.\.\.)?")
_WORD = re.compile(r"[a-z][a-z0-9-]*")
_LONG_OPTION = re.compile(r"(--[a-z][a-z0-9-]*)(=.*)?", re.DOTALL)
# A prefix for values that the parser would mistake for options. Real arguments cannot contain a NUL.
MARK = "\0"


@dataclass(frozen=True)
class Positional:
    """A positional argument. With `many`, it takes all remaining values."""

    shown: str
    field: str
    required: bool
    many: bool


@dataclass(frozen=True)
class Usage:
    """A parsed usage string."""

    words: tuple[str, ...]
    positionals: tuple[Positional, ...]

    @property
    def places(self) -> str:
        return " ".join(_format_positional(place) for place in self.positionals)


def parse_usage(usage: str) -> Usage:
    """Parse a string such as `project rename OLD NEW` into lowercase command words and uppercase arguments."""
    words: list[str] = []
    positionals: list[Positional] = []
    for token in usage.split():
        if _WORD.fullmatch(token) and not positionals:
            words.append(token)
            continue
        matched = _POSITIONAL.fullmatch(token)
        assert matched is not None, f"{token!r} in {usage!r} is neither a command word nor an argument"
        name = matched[2]
        positionals.append(
            Positional(
                shown=name,
                field=name.lower().replace("-", "_"),
                required=matched[1] is None,
                many=bool(matched[3] or matched[5]),
            )
        )
    greedy = [place for place in positionals if place.many]
    optional = [place for place in positionals if not place.required]
    assert not greedy or optional in ([], greedy), f"the arguments of {usage!r} are ambiguous"
    assert len(greedy) <= 1, f"{usage!r} has more than one variadic argument"
    return Usage(tuple(words), tuple(positionals))


def assign_values(positionals: Sequence[Positional], values: Sequence[str]) -> dict[Positional, list[str]]:
    """Assign values to positional arguments: required ones first, then optional ones from the left."""
    missing = [place for place in positionals if place.required][len(values) :]
    if missing:
        raise Invalid(f"{missing[0].shown} is missing")
    spare = len(values) - sum(place.required for place in positionals)
    remaining = list(values)
    assigned: dict[Positional, list[str]] = {}
    for place in positionals:
        extra = spare if place.many else min(spare, 1) * (not place.required)
        spare -= extra
        taken = int(place.required) + extra
        if taken:
            assigned[place] = remaining[:taken]
            del remaining[:taken]
    if remaining:
        raise Invalid(f"unexpected argument {remaining[0][:60]!r}", "put quotes around text that contains spaces")
    return assigned


def mark_dash_values(args: Sequence[str], options: Mapping[str, bool]) -> list[str]:
    """Prefix values that start with a dash with MARK. `options` maps each option to whether it takes a value.

    `--word` always counts as an option, even if it is unknown, so that a mistyped option is not stored as content.
    Everything after `--` is a value.
    """
    marked: list[str] = []
    tokens = iter(args)
    for token in tokens:
        option = _LONG_OPTION.fullmatch(token)
        if token == "--":  # noqa: S105  # not a password
            marked += map(_mark_value, tokens)
        elif option or token in options:
            marked.append(token)
            if options.get(token):
                marked += [value for value in (next(tokens, None),) if value is not None]
        else:
            marked.append(_mark_value(token))
    return marked


def unmark_dash_values(value: str) -> str:
    return value.removeprefix(MARK)


def _mark_value(token: str) -> str:
    return MARK + token if token.startswith(("-", MARK)) else token


def _format_positional(place: Positional) -> str:
    name = f"{place.shown}..." if place.many else place.shown
    return name if place.required else f"[{name}]"
