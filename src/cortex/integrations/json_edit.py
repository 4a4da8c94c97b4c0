"""Edits of JSON with comments and trailing commas that change one value and preserve all other text.

Comments and trailing commas are first replaced with spaces. That leaves strict JSON with every character at its
original offset, so the standard decoder can find where a value ends.
"""

import json
import re
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from cortex.base import limits
from cortex.errors import Invalid
from cortex.integrations.clients import Form
from cortex.integrations.clients import Json as Json  # noqa: PLC0414  # the editors are used with this type

type Step = str | int
type Place = tuple[Step, ...]

# Strings are matched first, so that `//` inside one is not a comment. An unclosed string or comment matches to the end
# of the text and is kept. Searching for its end again from each quote or slash would take quadratic time.
_STRING = r'"(?:[^"\\]++|\\.)*+"?'
_COMMENTS = re.compile(rf"{_STRING}|(//[^\r\n]*|/\*.*?\*/)|/\*.*", re.DOTALL)
_TRAILING = re.compile(rf"{_STRING}|(,)(?=[ \t\r\n]*[}}\]])", re.DOTALL)
_SPACE = re.compile(r"[ \t\r\n]*")
# The rest of a line. A comment there belongs to the item before it.
_LINE_REST = re.compile(r"[ \t]*(?:/\*[^\r\n]*?\*/[ \t]*)*+(?://[^\r\n]*)?(?=\r?\n)")
_INDENTED = re.compile(r"\n([ \t]+)(?=[^ \t\r\n])")
_DECODER = json.JSONDecoder()


class _Source(NamedTuple):
    """A text, a copy without comments, and a copy without comments or trailing commas. All share the same offsets."""

    text: str
    bare: str
    plain: str


class _Item(NamedTuple):
    """An object member or list element, with the offsets of its start, its value and its end."""

    name: Step
    start: int
    value: int
    end: int


def parse(text: str, form: Form = "commas") -> Json:
    """Parse a text, treating an empty one as `{}`. Raises Invalid with the line number if it violates `form`."""
    source = _prepare_source(text)
    if not (source.bare if form == "commas" else text).strip():
        return {}
    strict = {"json": source.text, "comments": source.bare, "commas": source.plain}[form]
    try:
        document: Json = json.loads(strict)
    except json.JSONDecodeError as error:
        fault = error.msg
        hint = "fix that line"
        with suppress(ValueError, RecursionError):
            json.loads(source.plain)
            extra = "comment" if strict.startswith("/", error.pos) else "trailing comma"
            fault, hint = f"this client cannot read a file with a {extra}", f"remove the {extra}"
        raise Invalid(f"line {error.lineno}, column {error.colno}: {fault}", hint) from None
    except RecursionError, ValueError:  # int() raises ValueError for thousands of digits
        raise Invalid(
            "the JSON is nested too deeply, or has a number with thousands of digits", "fix the file"
        ) from None
    return document


def get_value(document: Json, path: Place) -> Json:
    for step in path:
        if isinstance(document, dict) and isinstance(step, str):
            document = document.get(step)
        elif isinstance(document, list) and isinstance(step, int) and step < len(document):
            document = document[step]
        else:
            return None
    return document


def get_members(value: Json) -> dict[str, Json]:
    return value if isinstance(value, dict) else {}


def get_elements(value: Json) -> list[Json]:
    return value if isinstance(value, list) else []


def set_value(text: str, path: Place, value: Json) -> str:
    """Set `value` at `path`, creating missing parents. A new list element is appended.

    In an existing object, only the members that differ are written, which preserves its comments. If more than
    HOST_PLACES_MAX differ, the object is rewritten. Raises Invalid if a parent has the wrong type.
    """
    if not _prepare_source(text).bare.strip():  # the file is empty or has only comments
        text = detect_line_end(text).join([*filter(None, [text.rstrip()]), "{}", ""])
    source = _prepare_source(text)
    begin = _skip_space(source.plain, 0)
    for depth, step in enumerate(path):
        _check_container(source.plain, begin, path[:depth], step)
        items = _list_items(source.plain, begin)
        item = _find_item(items, step)
        if item is None:
            return _append_item(source, begin, items, step, nest_value(path[depth + 1 :], value))
        begin = item.value
    current, end = _DECODER.raw_decode(source.plain, begin)
    if isinstance(current, dict) and isinstance(value, dict):
        removed = [name for name in current if name not in value]
        changed = [name for name, member in value.items() if name not in current or current[name] != member]
        if len(removed) + len(changed) <= limits.HOST_PLACES_MAX:
            for name in removed:
                text = remove_value(text, (*path, name))
            for name in changed:
                text = set_value(text, (*path, name), value[name])
            return text
    inline = "\n" not in source.text[begin:end]
    return source.text[:begin] + _format_value(source, value, begin, inline=inline) + source.text[end:]


def remove_value(text: str, path: Place) -> str:
    source = _prepare_source(text)
    begin = _skip_space(source.plain, 0)
    items = list[_Item]()
    for depth, step in enumerate(path):
        items = _list_items(source.plain, begin)
        item = _find_item(items, step)
        if item is None:
            return text
        if depth == len(path) - 1:
            return _remove_item(source, begin, items, items.index(item))
        begin = item.value
    return text


def remove_empty(text: str, before: str, path: Place) -> str:
    if not path or get_value(parse(text), path) not in ({}, []) or get_value(parse(before), path) is not None:
        return text
    return remove_value(text, path)


def detect_line_end(text: str) -> str:
    return "\r\n" if "\r\n" in text else "\n"


# One edit parses the same few texts many times.
@lru_cache(maxsize=4)
def _prepare_source(text: str) -> _Source:
    try:
        json.loads(text)
    except RecursionError, ValueError:
        bare = _blank_out(_COMMENTS, text)
        return _Source(text, bare, _blank_out(_TRAILING, bare))
    return _Source(text, text, text)  # much faster for Claude Code's files, which may have megabytes


def _blank_out(pattern: re.Pattern[str], text: str) -> str:
    """Replace the matches of the pattern's group with spaces, keeping line breaks."""
    return pattern.sub(lambda m: m[0] if m[1] is None else re.sub(r"[^\r\n]", " ", m[0]), text)


def _skip_space(text: str, place: int) -> int:
    match = _SPACE.match(text, place)
    assert match is not None, "the pattern also matches an empty string"
    return match.end()


def _find_end(plain: str, begin: int) -> int:
    return _DECODER.raw_decode(plain, begin)[1]


def _list_items(plain: str, begin: int) -> list[_Item]:
    items: list[_Item] = []
    if plain[begin] not in "{[":
        return items
    place = _skip_space(plain, begin + 1)
    while plain[place] not in "}]":
        start = place
        name: Step = len(items)
        if plain[begin] == "{":
            name, place = _DECODER.raw_decode(plain, place)
            place = _skip_space(plain, _skip_space(plain, place) + 1)
        end = _find_end(plain, place)
        items.append(_Item(name, start, place, end))
        place = _skip_space(plain, end)
        if plain[place] == ",":
            place = _skip_space(plain, place + 1)
    return items


def _find_item(items: list[_Item], step: Step) -> _Item | None:
    """Return the last item with this name, since that is the one that parsers use."""
    return next((item for item in reversed(items) if item.name == step), None)


def _check_container(plain: str, begin: int, path: Place, step: Step) -> None:
    wanted, name = ("{", "an object") if isinstance(step, str) else ("[", "a list")
    if plain[begin] != wanted:
        place = ".".join(map(str, path)) or "the document"
        raise Invalid(f"line {plain.count(chr(10), 0, begin) + 1}: {place} is not {name}", "fix that line")


def nest_value(path: Place, value: Json) -> Json:
    for step in reversed(path):
        value = {step: value} if isinstance(step, str) else [value]
    return value


def _append_item(source: _Source, begin: int, items: list[_Item], step: Step, value: Json) -> str:
    text = source.text
    newline = detect_line_end(source.text)
    name = f"{json.dumps(step, ensure_ascii=False)}: " if isinstance(step, str) else ""
    inline = _is_inline(source, begin, items)
    if not items:
        close = _find_end(source.plain, begin) - 1
        if inline:
            return text[:close] + name + _format_value(source, value, begin, inline=True) + text[close:]
        outer = _get_indent(text, begin)
        item = name + _format_value(source, value, begin, inline=False, deeper=True)
        inner = text[begin + 1 : close].rstrip()
        return (
            text[: begin + 1]
            + inner
            + newline
            + outer
            + _detect_indent_unit(source)
            + item
            + newline
            + outer
            + text[close:]
        )
    last = items[-1]
    item = name + _format_value(source, value, last.start, inline=inline)
    comma = _skip_space(source.bare, last.end)
    trailing = source.bare[comma] == ","
    place = comma + 1 if trailing else last.end
    rest = None if inline else _LINE_REST.match(text, place)
    stop = rest.end() if rest else place
    between = " " if inline else newline + _get_indent(text, last.start)
    head = text[:place] + ("" if trailing else ",") + text[place:stop]
    return head + between + item + ("," if trailing else "") + text[stop:]


def _remove_item(source: _Source, begin: int, items: list[_Item], index: int) -> str:
    text = source.text
    item = items[index]
    comma = _skip_space(source.bare, item.end)
    followed = source.bare[comma] == ","
    stop = comma + 1 if followed else item.end
    start = len(text[: item.start].rstrip(" \t"))
    line = len(text[:start].removesuffix("\n").removesuffix("\r"))
    # If the previous line ends with a comment, joining the lines would comment out any JSON after the item.
    if line < start and (not source.bare[line - 1].isspace() or _LINE_REST.match(text, stop)):
        start = line
    head = text[:start]
    if index and not followed:
        before = _skip_space(source.bare, items[index - 1].end)
        head = text[:before] + text[before + 1 : start]
    elif len(items) == 1:
        close = _find_end(source.plain, begin) - 1
        if not (text[begin + 1 : start] + text[stop:close]).strip():
            return text[: begin + 1] + text[close:]
    return head + text[stop:]


def _format_value(source: _Source, value: Json, place: int, *, inline: bool, deeper: bool = False) -> str:
    if inline:
        return json.dumps(value, ensure_ascii=False)
    indent = _get_indent(source.text, place) + (_detect_indent_unit(source) if deeper else "")
    lines = json.dumps(value, ensure_ascii=False, indent=_detect_indent_unit(source)).split("\n")
    return (detect_line_end(source.text) + indent).join(lines)


def _is_inline(source: _Source, begin: int, items: list[_Item]) -> bool:
    """Check whether a new item belongs on the same line. An empty object follows the style of the document."""
    if not items:
        begin = _skip_space(source.plain, 0)
        items = _list_items(source.plain, begin)
    return bool(items) and "\n" not in source.text[begin : items[0].start]


def _get_indent(text: str, place: int) -> str:
    line = text[text.rfind("\n", 0, place) + 1 : place]
    return line[: len(line) - len(line.lstrip(" \t"))]


def _detect_indent_unit(source: _Source) -> str:
    match = _INDENTED.search(source.plain)
    return match[1] if match else "  "
