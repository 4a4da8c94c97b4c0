"""The kind of text in each field of a request, which decides how it is screened on its way to a server."""

from collections.abc import Iterator
from typing import Any

import msgspec

from cortex.base import outgoing
from cortex.base.sensitive import credentials
from cortex.importers.transcripts.secret_text import is_distinctive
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


def screen_fields(fields: dict[str, Any], project: str, *, for_application: bool) -> dict[str, Any]:
    """Return a request's fields as they may be sent. `project` is the caller's default."""
    if fields.get("allow_secret"):
        return fields
    return _screen_object(fields, project, {}, for_application=for_application)


def _screen_object(
    fields: dict[str, Any], project: str, known: dict[str, str], *, for_application: bool
) -> dict[str, Any]:
    project = fields.get("project") or project
    has_ids = for_application or is_application_data(project, fields.get("type") or "", fields.get("thread"))
    kind: outgoing.Kind = "application data" if has_ids else "fact"
    is_stored = "id" in fields or not TEXT_FIELDS.isdisjoint(fields)
    screened = dict(fields)
    for name, value in fields.items():
        if name in SEARCH_FIELDS and isinstance(value, str):
            screened[name] = outgoing.screen(value, "search", has_ids=has_ids)
        elif name in LIST_FIELDS:
            screened[name] = [_screen_object(item, project, known, for_application=for_application) for item in value]
        elif name in TEXT_FIELDS:
            known.update(_list_secrets(value, has_ids=has_ids))
            screened[name] = _screen_value(value, kind, known, has_ids=has_ids)
        elif name == "meta" and is_stored:
            # A member's name can be the only sign of a secret. A server refuses the object whatever its shape.
            text = msgspec.json.encode(value).decode()
            if (safe := outgoing.screen(text, "application data", has_ids=True)) != text:
                screened[name] = {"meta": safe}
        elif name in LABEL_FIELDS and is_stored:
            screened[name] = _screen_value(value, "application data", {}, has_ids=has_ids or name != "source")
    return screened


def _screen_value(value: object, kind: outgoing.Kind, known: dict[str, str], *, has_ids: bool) -> object:
    if isinstance(value, str):
        return outgoing.screen(value, kind, has_ids=has_ids, known=known)
    if isinstance(value, list | tuple):
        return [_screen_value(item, kind, known, has_ids=has_ids) for item in value]
    if isinstance(value, dict):
        return {name: _screen_value(item, kind, known, has_ids=has_ids) for name, item in value.items()}
    return value


def _list_secrets(value: object, *, has_ids: bool) -> Iterator[tuple[str, str]]:
    """Yield each secret with its kind. A reply may repeat it without the words that reveal it."""
    if isinstance(value, str):
        for match in credentials.find_recognisable(value) if has_ids else credentials.find(value):
            if is_distinctive(secret := value[match.start : match.end]):
                yield secret, match.kind
    elif isinstance(value, list | tuple | dict):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _list_secrets(item, has_ids=has_ids)
