"""Extraction of notes from nested JSON or YAML: objects with text, and scalars labelled by their key path."""

from collections.abc import Iterator
from typing import Any

from cortex.base import limits
from cortex.importers.items import Entry, Passage, ReadOptions, Skip, sanitize_label
from cortex.importers.records import columns
from cortex.importers.records.json_records import Record


def is_note(value: dict[str, Any], options: ReadOptions, *, listed: bool) -> bool:
    """Check whether an object is a single note rather than a group. In a list, a title or description is enough."""
    matched = columns.match_columns(tuple(value), options.columns)
    texts = [name for name in matched.get("content", ()) if not isinstance(value[name], dict | list)]
    if "content" in value or any(options.columns or columns.is_note_key(name) for name in texts):
        return True
    return listed and bool(texts or "title" in matched) and not _has_note_list(value)


def find_notes(
    where: str, value: Any, options: ReadOptions, path: tuple[str, ...] = (), depth: int = 0
) -> Iterator[Record | Entry]:
    """Yield a record for each note. A value's `line` attribute, if present, is used as its location."""
    where = f"line {value.line}" if hasattr(value, "line") else where
    if depth > limits.META_DEPTH_MAX:
        yield Skip(where, f"it is nested deeper than {limits.META_DEPTH_MAX}")
    elif value in (None, "", [], {}):
        yield Passage(where)
    elif isinstance(value, list):
        for element in value:
            yield from find_notes(where, element, options, path, depth + 1)
    elif not isinstance(value, dict):
        text = str(value).lower() if isinstance(value, bool) else str(value)
        yield Record(where, {"content": f"{' > '.join(path)}: {text}" if path else text})
    elif is_note(value, options, listed=depth > 0):
        titled = "title" in columns.match_columns(tuple(value), options.columns)
        yield Record(where, {"section" if titled else "title": " > ".join(path), **value} if path else value)
    elif depth and len(value) > 1 and not any(isinstance(inner, dict | list) for inner in value.values()):
        # Keep the properties of a flat object together, as they mean little on their own.
        text = "; ".join(f"{key}: {inner}" for key, inner in value.items() if inner is not None)
        yield from find_notes(where, text, options, path, depth)
    else:
        yield from find_in_group(where, value, options, path, depth, wraps=not depth and _has_note_list(value))


def find_in_group(
    where: str, group: dict[str, Any], options: ReadOptions, path: tuple[str, ...] = (), depth: int = 0, *, wraps: bool
) -> Iterator[Record | Entry]:
    """Yield the notes under each key. If the object `wraps` a list of notes, skip one-word values as metadata."""
    for key, value in group.items():
        name = columns.normalize_name(key)
        if name in {"trashednotes", "trash", "deleted"} and isinstance(value, list):
            yield from (Skip(where, "it is marked as deleted", loss=False) for _ in value)
        elif wraps and (name in {"meta", "metadata"} or not (isinstance(value, dict | list) or " " in str(value))):
            yield Skip(where, sanitize_label(f"{key[:40]!r} is file metadata, not a note"), loss=False)
        else:
            inner = path if name in columns.NOTE_LISTS or name in {"items", "data", "results"} else (*path, key)
            yield from find_notes(where, value, options, inner, depth + 1)


def _has_note_list(value: dict[str, Any]) -> bool:
    return any(
        key in columns.NOTE_LISTS or (isinstance(inner[0], dict) and any(map(columns.is_note_key, inner[0])))
        for key, inner in value.items()
        if inner and isinstance(inner, list)
    )
