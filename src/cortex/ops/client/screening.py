"""The kind of text in each field of a request, which decides how it is screened on its way to a server."""

from collections.abc import Iterator
from typing import Any

import msgspec

from cortex.base import outgoing
from cortex.base.sensitive import credentials
from cortex.base.sensitive.secret_text import is_distinctive
from cortex.memory.facts.fact_secrets import is_application_data

# A field's name means the same in every request. `containing` is sent as typed, because it must find a leaked secret.
SEARCH_FIELDS = frozenset({"query", "prompt", "entity", "start", "end"})
TEXT_FIELDS = frozenset(
    {"content", "text", "reason", "task", "lessons", "patterns", "subject", "predicate", "object", "messages", "reply"}
)
# Next to a text, these are stored with it. Otherwise they are filters, which must match exactly.
LABEL_FIELDS = frozenset({"source", "key", "thread", "tags", "type", "meta"})
# These hold lists of objects that have such fields.
LIST_FIELDS = frozenset({"facts", "files", "votes"})


def screen_fields(fields: dict[str, Any], project: str, *, for_application: bool) -> None:
    """Replace the fields of a request with what may be sent. `project` is the caller's default."""
    if fields.get("allow_secret"):
        return
    project = fields.get("project") or project
    items = []
    for item in (fields, *(item for name in LIST_FIELDS for item in fields.get(name, ()))):
        is_data = is_application_data(item.get("project") or project, item.get("type") or "", item.get("thread"))
        items.append((item, for_application or is_data))
    # One message may have a secret without the words that reveal it in another.
    known: dict[str, str] = {}
    for item, is_data in items:
        known.update(_list_secrets([item[name] for name in TEXT_FIELDS & item.keys()], has_ids=is_data))
    for item, is_data in items:
        _screen_item(item, known, is_data=is_data)


def _screen_item(item: dict[str, Any], known: dict[str, str], *, is_data: bool) -> None:
    kind: outgoing.Kind = "application data" if is_data else "fact"
    is_stored = "id" in item or not TEXT_FIELDS.isdisjoint(item)
    for name, value in item.items():
        if name in SEARCH_FIELDS and isinstance(value, str):
            item[name] = outgoing.screen(value, "search", has_ids=is_data)
        elif name in TEXT_FIELDS:
            item[name] = _screen_value(value, kind, known, has_ids=is_data)
        elif name == "meta" and is_stored:
            # A member's name can be the only sign of a secret. A server refuses the object whatever its shape.
            text = msgspec.json.encode(value).decode()
            if (safe := outgoing.screen(text, kind, has_ids=True)) != text:
                item[name] = {"meta": safe}
        elif name in LABEL_FIELDS and is_stored:
            item[name] = _screen_value(value, kind, {}, has_ids=is_data or name != "source")


def _screen_value(value: object, kind: outgoing.Kind, known: dict[str, str], *, has_ids: bool) -> object:
    if isinstance(value, str):
        return outgoing.screen(value, kind, has_ids=has_ids, known=known)
    if isinstance(value, list | tuple):
        return [_screen_value(item, kind, known, has_ids=has_ids) for item in value]
    if isinstance(value, dict):
        return {name: _screen_value(item, kind, known, has_ids=has_ids) for name, item in value.items()}
    return value


def _list_secrets(value: object, *, has_ids: bool) -> Iterator[tuple[str, str]]:
    if isinstance(value, str):
        for match in credentials.find_recognisable(value) if has_ids else credentials.find(value):
            if is_distinctive(secret := value[match.start : match.end]):
                yield secret, match.kind
    elif isinstance(value, list | tuple | dict):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _list_secrets(item, has_ids=has_ids)
