"""Text edits of one table in a TOML file. All other lines, and the table's unchanged lines, are preserved."""

import json
import re
import tomllib
from collections.abc import Iterator
from itertools import pairwise
from typing import cast

from cortex.base import limits
from cortex.errors import Conflict, Invalid
from cortex.integrations.json_edit import Json, detect_line_end, get_members, get_value

# A triple-quoted string may end with up to two quotes of its own.
_TEXTS = re.compile(r'"""(?:[^\\]|\\.)*?"{3,5}|\'\'\'.*?\'{3,5}|"(?:[^"\\\n]|\\.)*"|\'[^\'\n]*\'|#[^\n]*', re.DOTALL)
_BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")


def parse(text: str) -> Json:
    try:
        return cast("Json", tomllib.loads(text))
    except (RecursionError, ValueError) as error:  # TOMLDecodeError, or int() with thousands of digits
        raise Invalid(f"invalid TOML: {error}", "fix that line") from None


def set_value(text: str, path: tuple[str, ...], table: dict[str, Json]) -> str:
    """Set the table at `path`, in its existing position or at the end.

    Raises Conflict if its parent is an inline table or similar, which the user must rewrite.
    """
    after = _put_table(text, path, table)
    try:
        tomllib.loads(after)
    except tomllib.TOMLDecodeError:
        name = ".".join(path)
        raise Conflict(
            f"cannot add to {path[0]}: it is not written as a standard TOML table", f"write it as [{name}]"
        ) from None
    return after


def set_single_value(text: str, path: tuple[str, ...], value: Json) -> str:
    """Set a key at the top level or in a top-level table, or remove it if `value` is None. `text` must be valid.

    An inline table is not edited, so the caller must check the result.
    """
    newline = detect_line_end(text)
    if text and not text.endswith("\n"):
        text += newline
    table = path[:-1]
    if table and _find_body(text, table) is not None:
        return _set_key(text, table, path[-1], value)
    line = "" if value is None else f"{'.'.join(map(_format_key, path))} = {_format_value(value)}"
    position = 0
    for key, start, end in _list_statements(text, 0, len(text)):
        statement = text[start:end]
        if statement.lstrip().startswith("["):
            break
        if _parse_header(f"[{statement.partition('=')[0]}]") == path:
            rest = statement[len(_mask(statement).rstrip()) :] if line else ""
            return text[:start] + line + rest + text[end:]
        if key is not None:
            position = end
    if value is None:
        return text
    if table and get_value(parse(text), table) is None:
        return _put_table(text, table, {path[-1]: value})
    return text[:position] + line + newline + text[position:]


def _put_table(text: str, path: tuple[str, ...], table: dict[str, Json]) -> str:
    if _find_body(text, path) is not None:
        current = get_members(get_value(parse(text), path))
        names = [*table, *(name for name in current if name not in table)]
        if len(names) > limits.HOST_PLACES_MAX:
            return _put_table(remove_value(text, path), path, table)
        for name in names:
            value = table.get(name)
            if current.get(name) != value:
                below = (*path, name)
                if isinstance(value, dict) and _find_body(text, below) is not None:
                    text = _put_table(text, below, value)
                else:
                    text = _set_key(remove_value(text, below), path, name, value)
        return text
    newline = detect_line_end(text)
    lines = [
        f"[{'.'.join(map(_format_key, path))}]",
        *(f"{_format_key(name)} = {_format_value(value)}" for name, value in table.items()),
    ]
    if text.strip():
        text += newline if text.endswith("\n") else 2 * newline
    return text + newline.join(lines) + newline


def _set_key(text: str, path: tuple[str, ...], name: str, value: Json) -> str:
    """Set one key in a table's lines, or remove it if `value` is None."""
    body = _find_body(text, path)
    assert body is not None, "the table exists"
    spans = [(start, end) for key, start, end in _list_statements(text, *body) if key == name]
    start, end = spans[0] if spans else (body[1], body[1])
    # Keep the rest of the line, which may be a comment.
    rest = text[start + len(_mask(text[start:end]).rstrip()) : end] or detect_line_end(text)
    before = "" if text[:start].endswith("\n") else detect_line_end(text)
    line = "" if value is None else f"{before}{_format_key(name)} = {_format_value(value)}{rest}"
    return text[:start] + line + _remove_spans(text, spans)[start:]


def _find_body(text: str, path: tuple[str, ...]) -> tuple[int, int] | None:
    for start, end in _find_spans(text, path):
        body = text.find("\n", start) + 1 or end
        if _parse_header(text[start:body]) == path:
            return min(body, end), end
    return None


def _list_statements(text: str, start: int, end: int) -> Iterator[tuple[str | None, int, int]]:
    """Yield each statement's key and offsets. A line break inside brackets or a string does not end a statement."""
    depth = 0
    for stop, char in enumerate(_mask(text[start:end]), start + 1):
        depth += (char in "[{") - (char in "]}")
        if stop == end or (char == "\n" and not depth):
            yield next(iter(tomllib.loads(text[start:stop])), None), start, stop
            start = stop


def remove_value(text: str, path: tuple[str, ...]) -> str:
    spans = _find_spans(text, path)
    if not spans:
        return text
    start, end = spans[0]
    before = re.search(r"(?<=\n)\r?\n\Z", text[:start])
    return _remove_spans(text, [(before.start() if before else start, end), *spans[1:]])


def _find_spans(text: str, path: tuple[str, ...]) -> list[tuple[int, int]]:
    """Return the offsets of a table and its subtables. Trailing comments and blank lines belong to the next table."""
    masked = _mask(text)
    places = [match.start() for match in re.finditer(r"^[ \t]*\[", masked, re.MULTILINE)]
    spans = []
    for start, stop in pairwise([*places, len(text)]):
        if _parse_header(text[start : text.find("\n", start) + 1 or None])[: len(path)] == path:
            filled = len(masked[start:stop].rstrip())
            end = text.find("\n", start + filled) + 1 or len(text)
            spans.append((start, min(end, stop)))
    return spans


def _mask(text: str) -> str:
    """Replace comments with spaces and strings with x's, so that neither can be mistaken for syntax."""
    return _TEXTS.sub(lambda m: (" " if m[0][0] == "#" else "x") * len(m[0]), text)


def _remove_spans(text: str, spans: list[tuple[int, int]]) -> str:
    for start, end in reversed(spans):
        text = text[:start] + text[end:]
    return text


def _parse_header(line: str) -> tuple[str, ...]:
    """Return the path in a header such as `[a."b.c"]`, or () for any other line that starts with a bracket."""
    try:
        inner: object = tomllib.loads(line)
    except tomllib.TOMLDecodeError:
        return ()
    path: list[str] = []
    while isinstance(inner, dict) and len(inner) == 1:
        name, inner = next(iter(inner.items()))
        path.append(name)
    return tuple(path)


def _format_key(name: str) -> str:
    return name if _BARE_KEY.fullmatch(name) else json.dumps(name, ensure_ascii=False)


def _format_value(value: Json) -> str:
    """Format a value on one line. JSON strings and numbers are valid TOML."""
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{_format_key(name)} = {_format_value(each)}" for name, each in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(_format_value, value)) + "]"
    if value is None:
        raise Invalid("TOML has no null", "leave the key out")
    return json.dumps(value, ensure_ascii=False)
