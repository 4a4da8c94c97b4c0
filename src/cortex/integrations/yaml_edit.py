"""Text edits of one value in a YAML file. All other text, including comments, is preserved."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

import yaml

from cortex.errors import Conflict, Invalid
from cortex.integrations.json_edit import Json, Place, Step, detect_line_end, get_value, nest_value

_INDENT = "  "
_PLAIN_KEY = re.compile(r"[A-Za-z_][A-Za-z0-9_-]*")
_LINE_REST = re.compile(r"[^\r\n]*(?:\r?\n)?")
_AFTER_KEY = re.compile(r"[ \t]*:")
_COMMA = re.compile(r"\s*,[ \t]*")


class _Node(NamedTuple):
    """A value's offsets. A block collection ends with its last item, and anything else is `inline`.

    `items` is None for a scalar or an alias.
    """

    start: int
    end: int
    inline: bool = True
    items: list[_Item] | None = None


class _Item(NamedTuple):
    """A mapping's member or a list's element. For an element, `key` is the value itself."""

    name: Step
    key: _Node
    value: _Node


def parse(text: str) -> Json:
    """Parse a text, treating one without content as `{}`. Raises Invalid with the line number if it is damaged."""
    try:
        document: Json = yaml.safe_load(text)
    except yaml.MarkedYAMLError as error:
        line = "" if error.problem_mark is None else f"line {error.problem_mark.line + 1}: "
        raise Invalid(f"{line}invalid YAML: {error.problem}", "fix that line") from None
    except (yaml.YAMLError, RecursionError, ValueError) as error:  # ValueError is for an impossible date or number
        raise Invalid(f"invalid YAML: {error}", "fix the file") from None
    return {} if document is None else document


def set_value(text: str, path: Place, value: Json) -> str:
    """Set `value` at `path`, creating missing parents. A new list element is appended.

    In an existing mapping, only the members that differ are written. Raises Invalid if a parent has the wrong type, and
    Conflict if the value is written in a way that cannot be edited, such as through an alias.
    """
    document = parse(text)
    for depth, step in enumerate(path):
        wanted, name = (dict, "a mapping") if isinstance(step, str) else (list, "a list")
        if not isinstance(get_value(document, path[:depth]), wanted | None):
            raise Invalid(f"{'.'.join(map(str, path[:depth])) or 'the document'} is not {name}", "fix the file")
    current = get_value(document, path)
    if isinstance(current, dict) and isinstance(value, dict):
        for name in current.keys() - value.keys():
            text = remove_value(text, (*path, name))
        for name, member in value.items():
            text = text if name in current and current[name] == member else set_value(text, (*path, name), member)
        return text
    return _check_edit(_put_value(text, path, value), path, value)


def remove_value(text: str, path: Place) -> str:
    """Remove the value at `path`. A collection that loses its last item is written as `{}` or `[]`."""
    if not (trail := _follow_path(text, path)) or len(trail) <= len(path):
        return text
    parent = trail[-2]
    item = trail[-1]
    items = parent.value.items or []
    if parent.value.inline:
        return _check_edit(_remove_inline(text, items, items.index(item)))
    start = _find_line_start(text, item.key.start)
    end = _find_line_end(text, item.value.end)
    text = text[:start] + text[end:]
    if len(items) == 1 and len(path) > 1:
        colon = _skip_colon(text, parent)
        text = f"{text[:colon]} {'{}' if isinstance(item.name, str) else '[]'}{text[colon:]}"
    return _check_edit(text)


def remove_empty(text: str, before: str, path: Place) -> str:
    """Remove an empty collection that the text `before` lacked. If `before` had the bare key, keep the key."""
    if not path or get_value(parse(text), path) not in ({}, []) or get_value(parse(before), path) is not None:
        return text
    parent = get_value(parse(before), path[:-1])
    trail = _follow_path(text, path)
    if isinstance(parent, dict) and path[-1] in parent and len(trail) > len(path):
        return text[: _skip_colon(text, trail[-1])] + text[trail[-1].value.end :]
    return remove_value(text, path)


def _check_edit(text: str, path: Place = (), value: Json = None) -> str:
    """Return an edited text if it is valid and, unless `path` is empty, has `value` there. Otherwise raise Conflict."""
    with suppress(Invalid):
        if get_value(parse(text), path) == value or not path:
            return text
    raise _make_style_error()


def _make_style_error() -> Conflict:
    return Conflict("cannot edit this style of YAML", "make the changes that `cortex install --dry-run` shows by hand")


def _put_value(text: str, path: Place, value: Json) -> str:
    trail = _follow_path(text, path)
    if not trail:
        return _insert_lines(text, len(text), _format_block(nest_value(path, value), ""))
    item = trail[-1]
    rest = path[len(trail) - 1 :]
    node = item.value
    value = nest_value(rest, value)
    if rest and node.items is not None:
        if node.inline:
            place = node.items[-1].value.end if node.items else node.end - 1
            return f"{text[:place]}{', ' if node.items else ''}{_format_inline(value)[1:-1]}{text[place:]}"
        indent = _get_indent(text, node.items[-1].key.start)
        return _insert_lines(text, _find_line_end(text, node.end), _format_block(value, indent))
    if rest and text.startswith("*", node.start):
        raise _make_style_error()  # the members of an alias belong to another value
    if len(trail) == 1:  # the document has markers such as `---`, but no content
        return _insert_lines(text, len(text), _format_block(value, ""))
    head = text[: _skip_colon(text, item)] if isinstance(item.name, str) else text[: node.start].rstrip(" ")
    if trail[-2].value.inline or not (isinstance(value, dict) and value):
        return f"{head} {_format_inline(value)}{text[node.end :]}"
    text = head + text[node.end :]
    indent = _get_indent(text, item.key.start) + _INDENT
    return _insert_lines(text, _find_line_end(text, len(head)), _format_block(value, indent))


def _remove_inline(text: str, items: list[_Item], index: int) -> str:
    item = items[index]
    if comma := _COMMA.match(text, item.value.end):
        return text[: item.key.start] + text[comma.end() :]
    head = text[: item.key.start]
    if index and (comma := _COMMA.match(head, items[index - 1].value.end)):
        head = head[: comma.start()] + head[comma.end() :]
    return head + text[item.value.end :]


def _follow_path(text: str, path: Place) -> list[_Item]:
    """Return the document and the items along `path`, as far as they exist. A text without a document has none."""
    events = yaml.parse(text, Loader=yaml.SafeLoader)
    first = next((event for event in events if isinstance(event, yaml.NodeEvent)), None)
    if first is None:
        return []
    root = _read_node(first, events)
    trail = [_Item("", root, root)]
    for step in path:
        item = next((each for each in reversed(trail[-1].value.items or []) if each.name == step), None)
        if item is None:
            break
        trail.append(item)
    return trail


def _read_node(event: yaml.Event, events: Iterator[yaml.Event]) -> _Node:
    """Read a value from the parser's events. PyYAML's own nodes would give an alias the offsets of its anchor."""
    assert event.start_mark is not None, "the parser sets the marks"
    items: list[_Item] | None = None
    start = event.start_mark.index
    inline = True
    if isinstance(event, yaml.CollectionStartEvent):
        items = []
        inline = bool(event.flow_style)
        is_mapping = isinstance(event, yaml.MappingStartEvent)
        while not isinstance(event := next(events), yaml.CollectionEndEvent):
            key = _read_node(event, events)
            name = event.value if isinstance(event, yaml.ScalarEvent) else ""
            items.append(
                _Item(name, key, _read_node(next(events), events)) if is_mapping else _Item(len(items), key, key)
            )
    assert event.end_mark is not None, "the parser sets the marks"
    return _Node(start, items[-1].value.end if items and not inline else event.end_mark.index, inline, items)


def _skip_colon(text: str, item: _Item) -> int:
    match = _AFTER_KEY.match(text, item.key.end)
    return match.end() if match else item.key.end


def _find_line_start(text: str, place: int) -> int:
    return text.rfind("\n", 0, place) + 1


def _find_line_end(text: str, place: int) -> int:
    """Return the start of the line after a value that ends at `place`. A block scalar includes its line break."""
    match = None if text[place - 1] == "\n" else _LINE_REST.match(text, place)
    return match.end() if match else place


def _get_indent(text: str, place: int) -> str:
    line = text[_find_line_start(text, place) : place]
    return line.removesuffix(line.lstrip(" "))


def _insert_lines(text: str, place: int, lines: Iterator[str]) -> str:
    gap = [""] if place and text[place - 1] != "\n" else []
    return text[:place] + detect_line_end(text).join([*gap, *lines, ""]) + text[place:]


def _format_block(value: Json, indent: str) -> Iterator[str]:
    if not isinstance(value, dict):
        yield from (f"{indent}- {_format_inline(element)}" for element in (value if isinstance(value, list) else []))
        return
    for name, member in value.items():
        key = name if _PLAIN_KEY.fullmatch(name) else _format_inline(name)
        if isinstance(member, dict) and member:
            yield f"{indent}{key}:"
            yield from _format_block(member, indent + _INDENT)
        else:
            yield f"{indent}{key}: {_format_inline(member)}"


def _format_inline(value: Json) -> str:
    """Format a value as JSON, which is also YAML. A date, which only a user's own value can be, becomes a string."""
    return json.dumps(value, ensure_ascii=False, default=str)
