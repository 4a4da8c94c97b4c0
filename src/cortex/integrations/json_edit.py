"""JSON as people keep it, with comments and trailing commas, changed in one place: all other text stays.

Comments and trailing commas are blanked first, which leaves strict JSON with each character at its place. The standard
decoder then says where a value ends.
"""

import json
import re
from functools import lru_cache
from typing import NamedTuple, TypeAlias

from cortex.base import limits
from cortex.errors import Invalid
from cortex.integrations.clients import Form

Step: TypeAlias = str | int
Place: TypeAlias = tuple[Step, ...]
Json: TypeAlias = "dict[str, Json] | list[Json] | str | int | float | bool | None"

# Strings come first, so that what looks like a comment in one is none. What nothing closes is taken to the end, and
# stays: looking for an end again behind each quote or slash in it would take ages.
_STRING = r'"(?:[^"\\]++|\\.|(?!))*+"?'
_COMMENTS = re.compile(rf"{_STRING}|(//[^\r\n]*|/\*.*?\*/)|/\*.*", re.DOTALL)
_TRAILING = re.compile(rf"{_STRING}|(,)(?=[ \t\r\n]*[}}\]])", re.DOTALL)
_SPACE = re.compile(r"[ \t\r\n]*")
# What ends a line: a comment there speaks of what stands before it.
_LINE_REST = re.compile(r"[ \t]*(?:/\*[^\r\n]*?\*/[ \t]*|(?!))*+(?://[^\r\n]*)?(?=\r?\n)")
_INDENTED = re.compile(r"\n([ \t]+)(?=[^ \t\r\n])")
_DECODER = json.JSONDecoder()


class _Source(NamedTuple):
    """A text, the same without comments, and without trailing commas either. All three have the same places."""

    text: str
    bare: str
    plain: str


class _Item(NamedTuple):
    """A member of an object or an element of a list: where it begins, where its value does, and where it ends."""

    name: Step
    start: int
    value: int
    end: int


def parse(text: str, form: Form = "commas") -> Json:
    """What the text says; an empty one says `{}`. Raises Invalid with the line for what is not of that form."""
    if not text.strip():
        return {}
    source = _source(text)
    read = {"json": source.text, "comments": source.bare, "commas": source.plain}[form]
    try:
        found: Json = json.loads(read)
    except json.JSONDecodeError as error:
        raise Invalid(f"line {error.lineno}, column {error.colno}: {error.msg}", "mend that line") from None
    except (RecursionError, ValueError):  # ValueError is what int() says of thousands of digits
        raise Invalid("it is nested too deeply, or has a number of thousands of digits", "mend it") from None
    return found


def get_value(document: Json, path: Place) -> Json:
    """What stands at `path`; None where nothing does."""
    for step in path:
        if isinstance(document, dict) and isinstance(step, str):
            document = document.get(step)
        elif isinstance(document, list) and isinstance(step, int) and step < len(document):
            document = document[step]
        else:
            return None
    return document


def members_of(value: Json) -> dict[str, Json]:
    """The members of an object; of anything else none."""
    return value if isinstance(value, dict) else {}


def elements_of(value: Json) -> list[Json]:
    """The elements of a list; of anything else none."""
    return value if isinstance(value, list) else []


def set_value(text: str, path: Place, value: Json) -> str:
    """The text with `value` at `path`, which makes what is missing on the way; an element goes behind the last one.

    Of an object that is there only members that differ are written, so that comments in it stay. Where more than
    HOST_PLACES_MAX do, it is written anew.

    Raises Invalid where something on the way is neither an object nor a list.
    """
    source = _source(text if text.strip() else "{}\n")
    begin = _skip(source.plain, 0)
    for depth, step in enumerate(path):
        _check_holds(source.plain, begin, path[:depth], step)
        items = _items(source.plain, begin)
        found = _named(items, step)
        if found is None:
            return _added(source, begin, items, step, _nested(path[depth + 1 :], value))
        begin = found.value
    there, end = _DECODER.raw_decode(source.plain, begin)
    if isinstance(there, dict) and isinstance(value, dict):
        gone = [name for name in there if name not in value]
        other = [name for name, member in value.items() if name not in there or there[name] != member]
        if len(gone) + len(other) <= limits.HOST_PLACES_MAX:
            for name in gone:
                text = remove_value(text, (*path, name))
            for name in other:
                text = set_value(text, (*path, name), value[name])
            return text
    inline = "\n" not in source.text[begin:end]
    return source.text[:begin] + _written(source, value, begin, inline=inline) + source.text[end:]


def remove_value(text: str, path: Place) -> str:
    """The text without what stands at `path`."""
    source = _source(text)
    begin, items = _skip(source.plain, 0), list[_Item]()
    for depth, step in enumerate(path):
        items = _items(source.plain, begin)
        found = _named(items, step)
        if found is None:
            return text
        if depth == len(path) - 1:
            return _without(source, begin, items, items.index(found))
        begin = found.value
    return text


def remove_empty(text: str, before: str, path: Place) -> str:
    """The text without an object or list that holds nothing any more and was not there before."""
    if not path or get_value(parse(text), path) not in ({}, []) or get_value(parse(before), path) is not None:
        return text
    return remove_value(text, path)


def line_end(text: str) -> str:
    """What ends the lines of a text."""
    return "\r\n" if "\r\n" in text else "\n"


# The same few texts are asked about again and again.
@lru_cache(maxsize=4)
def _source(text: str) -> _Source:
    try:
        json.loads(text)
    except (RecursionError, ValueError):
        bare = _blanked(_COMMENTS, text)
        return _Source(text, bare, _blanked(_TRAILING, bare))
    return _Source(text, text, text)  # much faster for the megabytes that Claude Code may keep there


def _blanked(pattern: re.Pattern[str], text: str) -> str:
    """The text with blanks for what the pattern's group finds; line ends stay."""
    return pattern.sub(lambda m: m[0] if m[1] is None else re.sub(r"[^\r\n]", " ", m[0]), text)


def _skip(text: str, place: int) -> int:
    found = _SPACE.match(text, place)
    assert found is not None, "the pattern matches nothing as well"
    return found.end()


def _end(plain: str, begin: int) -> int:
    return _DECODER.raw_decode(plain, begin)[1]


def _items(plain: str, begin: int) -> list[_Item]:
    """What the object or list at `begin` holds; nothing for any other value."""
    items: list[_Item] = []
    if plain[begin] not in "{[":
        return items
    place = _skip(plain, begin + 1)
    while plain[place] not in "}]":
        start = place
        name: Step = len(items)
        if plain[begin] == "{":
            name, place = _DECODER.raw_decode(plain, place)
            place = _skip(plain, _skip(plain, place) + 1)
        end = _end(plain, place)
        items.append(_Item(name, start, place, end))
        place = _skip(plain, end)
        if plain[place] == ",":
            place = _skip(plain, place + 1)
    return items


def _named(items: list[_Item], step: Step) -> _Item | None:
    """The last one of that name: it is the one that readers take."""
    return next((item for item in reversed(items) if item.name == step), None)


def _check_holds(plain: str, begin: int, path: Place, step: Step) -> None:
    wanted, name = ("{", "an object") if isinstance(step, str) else ("[", "a list")
    if plain[begin] != wanted:
        place = ".".join(map(str, path)) or "the document"
        raise Invalid(f"line {plain.count(chr(10), 0, begin) + 1}: {place} is not {name}", "mend that line")


def _nested(path: Place, value: Json) -> Json:
    for step in reversed(path):
        value = {step: value} if isinstance(step, str) else [value]
    return value


def _added(source: _Source, begin: int, items: list[_Item], step: Step, value: Json) -> str:
    """The text with one more item at the end of the object or list at `begin`."""
    text, newline = source.text, line_end(source.text)
    name = f"{json.dumps(step, ensure_ascii=False)}: " if isinstance(step, str) else ""
    inline = _is_inline(source, begin, items)
    if not items:
        close = _end(source.plain, begin) - 1
        if inline:
            return text[:close] + name + _written(source, value, begin, inline=True) + text[close:]
        outer = _indent(text, begin)
        item = name + _written(source, value, begin, inline=False, deeper=True)
        kept = text[begin + 1 : close].rstrip()
        return text[: begin + 1] + kept + newline + outer + _unit(source) + item + newline + outer + text[close:]
    last = items[-1]
    item = name + _written(source, value, last.start, inline=inline)
    comma = _skip(source.bare, last.end)
    trailing = source.bare[comma] == ","
    place = comma + 1 if trailing else last.end
    rest = None if inline else _LINE_REST.match(text, place)
    stop = rest.end() if rest else place
    between = " " if inline else newline + _indent(text, last.start)
    head = text[:place] + ("" if trailing else ",") + text[place:stop]
    return head + between + item + ("," if trailing else "") + text[stop:]


def _without(source: _Source, begin: int, items: list[_Item], index: int) -> str:
    """The text without one item, its comma and, where nothing else is on it, its line."""
    text, item = source.text, items[index]
    comma = _skip(source.bare, item.end)
    followed = source.bare[comma] == ","
    stop = comma + 1 if followed else item.end
    start = len(text[: item.start].rstrip(" \t"))
    line = len(text[:start].removesuffix("\n").removesuffix("\r"))
    # Where a comment may end the line before, nothing but the end of this line can follow it.
    if line < start and (not source.bare[line - 1].isspace() or _LINE_REST.match(text, stop)):
        start = line
    head = text[:start]
    if index and not followed:
        before = _skip(source.bare, items[index - 1].end)
        head = text[:before] + text[before + 1 : start]
    elif len(items) == 1:
        close = _end(source.plain, begin) - 1
        if not (text[begin + 1 : start] + text[stop:close]).strip():
            return text[: begin + 1] + text[close:]
    return head + text[stop:]


def _written(source: _Source, value: Json, place: int, *, inline: bool, deeper: bool = False) -> str:
    """A value as it stands on the line of `place`, or one level deeper."""
    if inline:
        return json.dumps(value, ensure_ascii=False)
    indent = _indent(source.text, place) + (_unit(source) if deeper else "")
    lines = json.dumps(value, ensure_ascii=False, indent=_unit(source)).split("\n")
    return (line_end(source.text) + indent).join(lines)


def _is_inline(source: _Source, begin: int, items: list[_Item]) -> bool:
    """Whether what is added belongs on the same line. An empty object does as the document round it does."""
    if not items:
        begin = _skip(source.plain, 0)
        items = _items(source.plain, begin)
    return bool(items) and "\n" not in source.text[begin : items[0].start]


def _indent(text: str, place: int) -> str:
    line = text[text.rfind("\n", 0, place) + 1 : place]
    return line[: len(line) - len(line.lstrip(" \t"))]


def _unit(source: _Source) -> str:
    found = _INDENTED.search(source.plain)
    return found[1] if found else "  "
