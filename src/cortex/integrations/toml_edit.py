"""Edits of a TOML text that preserve its other lines. `text` must be valid TOML.

This uses tomlrt, because tomlkit deletes the comment above the next table and reorders `[[arrays]]`.
"""

import re
import secrets
from contextlib import suppress
from typing import Any

import tomlrt
from tomlrt import Document, Table

from cortex.errors import Conflict, Invalid
from cortex.integrations.json_edit import Json, Place, detect_line_end

# tomlrt deletes an entry together with all comments above it, which may be about something else. So an entry's own
# lines get this mark instead, and are then dropped from the text.
_REMOVED = secrets.token_hex()
_REMOVED_LINE = re.compile(rf"^(?:\r?\n(?=[ \t]*\[))?.*{_REMOVED}.*\n?", re.MULTILINE)


def set_value(text: str, path: Place, value: Json) -> str:
    """Set a value, and change only the parts that differ. Raises Conflict if a parent is not a table."""
    keys = tuple(map(str, path))
    document = _load(text)
    parent: Any = document
    depth = 0
    while depth < len(keys) - 1 and keys[depth] in parent:
        parent = parent[keys[depth]]
        depth += 1
        if not isinstance(parent, Table):
            raise Conflict(f"cannot add to {keys[depth - 1]}: it is not a TOML table", "correct or remove it")
    if keys[depth] in parent:
        _update(parent, keys[depth], value)
    elif not _is_inline(parent) and isinstance(value, dict):
        return _append_table(text, keys, value)
    elif not _is_inline(parent) and depth < len(keys) - 1:
        return _append_table(text, keys[:-1], {keys[-1]: value})
    else:
        parent.install(keys[depth:], value)
    return _dump(document)


def remove_value(text: str, path: Place) -> str:
    *parents, name = map(str, path)
    document = _load(text)
    parent = document.get_entry(parents) if parents else document
    if isinstance(parent, (Document, Table)) and name in parent:
        _remove(parent, name)
    return _dump(document)


def remove_empty(text: str, before: str, path: Place) -> str:
    """Remove the table at `path` if it is empty and was not in `before`."""
    keys = tuple(map(str, path))
    if _load(text).get_entry(keys) == {} and _load(before).get_entry(keys) is None:
        return remove_value(text, path)
    return text


def _load(text: str) -> Document:
    try:
        return tomlrt.loads(text)
    except tomlrt.TOMLError as error:
        raise Invalid(f"invalid TOML: {error}", "fix that line") from None


def _dump(document: Document) -> str:
    return _REMOVED_LINE.sub("", tomlrt.dumps(document))


def _append_table(text: str, keys: tuple[str, ...], table: dict[str, Any]) -> str:
    """Add a table at the very end. tomlrt would put it between the last table and that table's commented-out keys."""
    addition = Document()
    addition.install(keys, Table.section(table))
    newline = detect_line_end(text)
    if text.strip():
        text += newline if text.endswith("\n") else 2 * newline
    return text + tomlrt.dumps(addition).replace("\n", newline)


def _is_inline(table: Document | Table) -> bool:
    return isinstance(table, Table) and table.is_inline


def _update(parent: Document | Table, name: str, value: Any) -> None:
    current = parent.get(name)
    if isinstance(current, Table) and isinstance(value, dict):
        for key, item in value.items():
            _update(current, key, item)
        for key in current.keys() - value.keys():
            _remove(current, key)
    elif current != value:
        parent[name] = value


def _remove(parent: Document | Table, name: str) -> None:
    item = parent[name]
    if _is_inline(parent):
        del parent[name]
    elif isinstance(item, Table) and not item.is_inline:
        for key in list(item):
            _remove(item, key)
        with suppress(tomlrt.TOMLError):  # a table of dotted keys or of subtables has no header
            item.header_comment = _REMOVED
    else:
        parent[name] = _REMOVED
