"""Encoding of requests as HTTP calls."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from itertools import starmap
from typing import Any
from urllib.parse import quote

import msgspec
from msgspec import Struct, structs

from cortex.base import outgoing
from cortex.base.sensitive import credentials
from cortex.base.sensitive.secret_text import is_distinctive
from cortex.errors import Invalid
from cortex.memory.facts.fact_secrets import is_application_data
from cortex.ops import file_fields
from cortex.ops.operation import Operation, encode_custom

# A longer filter goes in a body. A short one keeps the usual route, whose responses can be cached.
URL_FILTER_BYTES_MAX = 1_000

_fields_of = cache(structs.fields)

# A field's name means the same in every request. `containing` is sent as typed, because it must find a leaked secret.
SEARCH_FIELDS = frozenset({"query", "prompt", "entity", "start", "end"})
TEXT_FIELDS = frozenset(
    {"content", "text", "reason", "task", "lessons", "patterns", "subject", "predicate", "object", "messages", "reply"}
)
# Next to a text, these are stored with it. Otherwise they are filters, which must match exactly.
LABEL_FIELDS = frozenset({"source", "key", "thread", "tags", "type", "meta"})
# These hold lists of objects that have such fields.
LIST_FIELDS = frozenset({"facts", "files", "votes"})


@dataclass(frozen=True)
class HttpCall:
    """An HTTP request. `fields` go in the query string for GET and DELETE, and in the body otherwise."""

    method: str
    path: str
    fields: dict[str, Any]

    @property
    def bodiless(self) -> bool:
        return self.method in {"GET", "DELETE"}


def to_http(operation: Operation, request: Struct, project: str = "") -> HttpCall:
    """Screen `request`, and encode it as an HTTP call. Raises Invalid if the operation has no HTTP route.

    `project` is the caller's default.
    """
    plain = _drop_defaults(request, msgspec.to_builtins(request, enc_hook=encode_custom))
    fields = {name: value for name, value in plain.items() if value is not None}
    if operation.order != "home":  # A server's own workspace needs its files as they are.
        _screen_fields(fields, project, for_application="prefix" in request.__struct_fields__)
    method, _, path = _choose_route(operation, fields).partition(" ")
    for name in [name for name in fields if f"{{{name}}}" in path]:
        path = path.replace(f"{{{name}}}", _quote_segment(str(fields.pop(name))))
    return HttpCall(method, path, fields)


def _drop_defaults(value: object, plain: Any) -> Any:
    """Remove default-valued fields from `plain`, which keeps requests short and lets the server fill them in."""
    if isinstance(value, list):
        return list(map(_drop_defaults, value, plain, strict=False))
    if not (isinstance(value, Struct) and isinstance(plain, dict)):
        return plain
    for field in _fields_of(type(value)):
        field_value = getattr(value, field.name)
        if field_value == (field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()):
            plain.pop(field.encode_name, None)
        else:
            plain[field.encode_name] = _drop_defaults(field_value, plain[field.encode_name])
    return plain


def _choose_route(operation: Operation, fields: dict[str, Any]) -> str:
    if not operation.http:
        name = f"`cortex {operation.cli[0].usage}`" if operation.cli else operation.name
        raise Invalid(f"{name} cannot run over the network", "run it on the server's machine, without a URL")
    has_upload = any(
        field.use == "read" and fields.get(field.name) for field in file_fields.file_fields(operation.request)
    )
    needs_body = has_upload or any(starmap(_needs_body, fields.items()))
    return next((route for route in operation.http if needs_body and route.startswith("POST ")), operation.http[0])


def _needs_body(name: str, value: object) -> bool:
    return isinstance(value, dict) and (name != "meta" or len(msgspec.json.encode(value)) > URL_FILTER_BYTES_MAX)


def _quote_segment(value: str) -> str:
    """Quote a value as one path segment. "." and ".." are escaped, because they would change the path."""
    return value.replace(".", "%2E") if value in {".", ".."} else quote(value, safe="")


def encode_query(fields: dict[str, Any]) -> list[tuple[str, str]]:
    lists = {name: items if isinstance(items, list) else [items] for name, items in fields.items()}
    return [(name, _encode_value(value)) for name, values in lists.items() for value in values]


def _encode_value(value: object) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def _screen_fields(fields: dict[str, Any], project: str, *, for_application: bool) -> None:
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
