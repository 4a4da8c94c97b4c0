"""One table of a TOML file, written or taken out as text: every other line stays, and those in it that say the same."""

import json
import re
import tomllib
from collections.abc import Iterator
from itertools import pairwise
from typing import cast

from cortex.base import limits
from cortex.errors import Conflict, Invalid
from cortex.integrations.json_edit import Json, get_value, line_end, members_of

# A text between three quotes may end with two of its own.
_TEXTS = re.compile(r'"""(?:[^\\]|\\.)*?"{3,5}|\'\'\'.*?\'{3,5}|"(?:[^"\\\n]|\\.)*"|\'[^\'\n]*\'|#[^\n]*', re.DOTALL)
_BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")


def parse(text: str) -> Json:
    """What the text says. Raises Invalid with the line for what is no TOML."""
    try:
        return cast("Json", tomllib.loads(text))
    except (RecursionError, ValueError) as error:  # TOMLDecodeError, and what int() says of thousands of digits
        raise Invalid(f"not TOML: {error}", "mend that line") from None


def set_value(text: str, path: tuple[str, ...], table: dict[str, Json]) -> str:
    """The text with `table` at `path`, where that stood before or else at the end.

    Raises Conflict where that stands in another form, which only its owner can change.
    """
    after = _put(text, path, table)
    try:
        tomllib.loads(after)
    except tomllib.TOMLDecodeError:
        name = ".".join(path)
        raise Conflict(f"{path[0]} stands there in a form that is closed", f"write it as [{name}]") from None
    return after


def _put(text: str, path: tuple[str, ...], table: dict[str, Json]) -> str:
    if _body(text, path) is not None:
        there = members_of(get_value(parse(text), path))
        names = [*table, *(name for name in there if name not in table)]
        if len(names) > limits.HOST_PLACES_MAX:
            return _put(remove_value(text, path), path, table)
        for name in names:
            value = table.get(name)
            if there.get(name) != value:
                below = (*path, name)
                if isinstance(value, dict) and _body(text, below) is not None:
                    text = _put(text, below, value)
                else:
                    text = _set(remove_value(text, below), path, name, value)
        return text
    newline = line_end(text)
    lines = [f"[{'.'.join(map(_key, path))}]", *(f"{_key(name)} = {_value(value)}" for name, value in table.items())]
    if text.strip():
        text += newline if text.endswith("\n") else 2 * newline
    return text + newline.join(lines) + newline


def _set(text: str, path: tuple[str, ...], name: str, value: Json) -> str:
    """The text with another value in the lines of a table; None takes the name out."""
    body = _body(text, path)
    assert body is not None, "the table is there"
    found = [(start, end) for said, start, end in _statements(text, *body) if said == name]
    start, end = found[0] if found else (body[1], body[1])
    # What is behind the value, which may be a comment.
    rest = text[start + len(_masked(text[start:end]).rstrip()) : end] or line_end(text)
    before = "" if text[:start].endswith("\n") else line_end(text)
    line = "" if value is None else f"{before}{_key(name)} = {_value(value)}{rest}"
    return text[:start] + line + _without(text, found)[start:]


def _body(text: str, path: tuple[str, ...]) -> tuple[int, int] | None:
    """Where the lines of that very table stand, behind its header."""
    for start, end in _spans(text, path):
        body = text.find("\n", start) + 1 or end
        if _header(text[start:body]) == path:
            return min(body, end), end
    return None


def _statements(text: str, start: int, end: int) -> Iterator[tuple[str | None, int, int]]:
    """The name that each statement sets, and where it stands. Within brackets and texts a line's end is not its end."""
    depth = 0
    for stop, char in enumerate(_masked(text[start:end]), start + 1):
        depth += (char in "[{") - (char in "]}")
        if stop == end or (char == "\n" and not depth):
            yield next(iter(tomllib.loads(text[start:stop])), None), start, stop
            start = stop


def remove_value(text: str, path: tuple[str, ...]) -> str:
    """The text without the table at `path`, those below it, and the empty line before it."""
    spans = _spans(text, path)
    if not spans:
        return text
    start, end = spans[0]
    before = re.search(r"(?<=\n)\r?\n\Z", text[:start])
    return _without(text, [(before.start() if before else start, end), *spans[1:]])


def _spans(text: str, path: tuple[str, ...]) -> list[tuple[int, int]]:
    """Where the table at `path` and those below it stand. Comments and blanks behind one belong to the next."""
    masked = _masked(text)
    places = [found.start() for found in re.finditer(r"^[ \t]*\[", masked, re.MULTILINE)]
    spans = []
    for start, stop in pairwise([*places, len(text)]):
        if _header(text[start : text.find("\n", start) + 1 or None])[: len(path)] == path:
            filled = len(masked[start:stop].rstrip())
            end = text.find("\n", start + filled) + 1 or len(text)
            spans.append((start, min(end, stop)))
    return spans


def _masked(text: str) -> str:
    """The text with blanks for comments, and with nothing in its strings that could mean something."""
    return _TEXTS.sub(lambda m: (" " if m[0][0] == "#" else "x") * len(m[0]), text)


def _without(text: str, spans: list[tuple[int, int]]) -> str:
    for start, end in reversed(spans):
        text = text[:start] + text[end:]
    return text


def _header(line: str) -> tuple[str, ...]:
    """The path that a line such as `[a."b.c"]` names; nothing for another line that begins so."""
    try:
        inner: object = tomllib.loads(line)
    except tomllib.TOMLDecodeError:
        return ()
    path: list[str] = []
    while isinstance(inner, dict) and len(inner) == 1:
        name, inner = next(iter(inner.items()))
        path.append(name)
    return tuple(path)


def _key(name: str) -> str:
    return name if _BARE_KEY.fullmatch(name) else json.dumps(name, ensure_ascii=False)


def _value(value: Json) -> str:
    """A value on one line. JSON writes texts and numbers as TOML does."""
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{_key(name)} = {_value(each)}" for name, each in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(_value, value)) + "]"
    if value is None:
        raise Invalid("TOML has no null", "leave the key out")
    return json.dumps(value, ensure_ascii=False)
