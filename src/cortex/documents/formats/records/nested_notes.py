"""Extraction of notes from nested JSON or YAML: objects with text, and scalars labelled by their key path."""

from collections.abc import Iterator
from typing import Any

from cortex.base import limits
from cortex.documents.formats.items import Entry, Passage, ReadOptions, Skip, sanitize_label
from cortex.documents.formats.records import columns
from cortex.documents.formats.records.json_records import Record

_RECORD_LISTS = columns.NOTE_LISTS | {
    "issues",
    "tasks",
    "tickets",
    "todos",
    "cards",
    "items",
    "nodes",
    "data",
    "results",
}

_JIRA_FIELDS = (
    "summary", "description", "status", "resolution", "issuetype", "priority", "assignee", "reporter", "project",
    "labels", "created", "updated", "duedate",
)  # fmt: skip
_TRELLO_FIELDS = ("id", "name", "desc", "labels", "due", "dueComplete", "url")


def is_note(value: dict[str, Any], options: ReadOptions, *, listed: bool) -> bool:
    """Check whether an object is a single note rather than a group. In a list, a title or description is enough."""
    matched = columns.match_columns(tuple(value), options.columns)
    texts = [name for name in matched.get("content", ()) if not isinstance(value[name], dict | list)]
    if "content" in value or any(options.columns or columns.is_note_key(name) for name in texts):
        return True
    if "title" in matched and isinstance(value[matched["title"][0]], str) and _is_tracked(value, has_text=bool(texts)):
        return True
    return listed and bool(texts or "title" in matched) and not _has_note_list(value)


def find_notes(
    where: str, value: Any, options: ReadOptions, path: tuple[str, ...] = (), depth: int = 0
) -> Iterator[Record | Entry]:
    """Yield a record for each note. A value's `line` attribute, if present, is used as its location."""
    where = f"line {value.line}" if hasattr(value, "line") else where
    value = flatten_tracker_record(value) if isinstance(value, dict) else value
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
        label = " > ".join(path)
        yield Record(where, {"section" if titled else "title": label, **value} if path else value, label or None)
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


def _is_tracked(value: dict[str, Any], *, has_text: bool) -> bool:
    """Check whether an object with a title is a record, such as an issue. A settings file has a name and text too."""
    if any(isinstance(inner, list) and key in _RECORD_LISTS for key, inner in value.items()):
        return False
    has_id = columns.find_id_column(tuple(value)) is not None
    has_status = not {"status", "state"}.isdisjoint(map(columns.normalize_name, value))
    is_flat = not any(
        isinstance(inner, dict | list) for key, inner in value.items() if columns.find_field(key) != "tags"
    )
    return (
        (has_id and has_status)
        or ((has_id or has_status) and (has_text or is_flat))
        or (is_flat and has_text and "title" in value)
    )


def _is_record(value: Any) -> bool:
    if not isinstance(value, dict):
        return False
    names = tuple(flatten_tracker_record(value))
    has_title = "title" in columns.match_columns(names, ())
    return any(map(columns.is_note_key, names)) or (has_title and columns.find_id_column(names) is not None)


def _has_note_list(value: dict[str, Any]) -> bool:
    return any(
        key in columns.NOTE_LISTS
        or (isinstance(inner[0], dict) and any(map(columns.is_note_key, inner[0])))
        or (key in _RECORD_LISTS and _is_record(inner[0]))
        for key, inner in value.items()
        if inner and isinstance(inner, list)
    )


def flatten_tracker_record(value: dict[str, Any]) -> dict[str, Any]:
    """Return a Jira issue, a Trello board or card, or a GraphQL edge in a plain form. Other objects are unchanged."""
    if isinstance(fields := value.get("fields"), dict) and "summary" in fields and value.keys() & {"id", "key"}:
        issue = {"id": value.get("key", value.get("id")), **{name: fields.get(name) for name in _JIRA_FIELDS}}
        issue["description"] = _extract_text(issue["description"]).strip()
        others = {name: inner for name, inner in fields.items() if name not in issue and inner not in (None, "", [])}
        return issue | {"meta": {"fields": others}} if others else issue
    if isinstance(value.get("cards"), list) and isinstance(lists := value.get("lists"), list):
        names = {str(one.get("id")): one for one in lists if isinstance(one, dict)}
        cards = [_flatten_card(card, names) if isinstance(card, dict) else card for card in value["cards"]]
        rest = {name: inner for name, inner in value.items() if name not in {"cards", "lists"}}
        return {"cards": cards, "metadata": rest}
    if "idList" in value and "name" in value:
        return _flatten_card(value, {})
    if isinstance(node := value.get("node"), dict) and value.keys() <= {"node", "cursor"}:
        return node
    return value


def _flatten_card(card: dict[str, Any], lists: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Give a Trello card the name of its list, which is its status. Trello calls an archived card or list closed."""
    column = card["list"] if isinstance(card.get("list"), dict) else lists.get(str(card.get("idList")), {})
    flat = {name: card[name] for name in _TRELLO_FIELDS if name in card}
    flat |= {"list name": column.get("name"), "closed": card.get("closed") or column.get("closed")}
    return flat | {"meta": {"card": {name: inner for name, inner in card.items() if name not in flat}}}


def _extract_text(node: Any, depth: int = 0) -> str:
    """Return the text of a Jira description, which is a string or a tree in the Atlassian Document Format."""
    if not isinstance(node, dict) or depth > limits.META_DEPTH_MAX:
        return node if isinstance(node, str) else ""
    children = node["content"] if isinstance(node.get("content"), list) else []
    attributes = node["attrs"] if isinstance(node.get("attrs"), dict) else {}
    own = node.get("text") or attributes.get("text") or attributes.get("url") or ""
    text = str(own) + "".join(_extract_text(child, depth + 1) for child in children)
    return f"{text}\n" if node.get("type") in ("paragraph", "heading", "codeBlock", "hardBreak") else text
