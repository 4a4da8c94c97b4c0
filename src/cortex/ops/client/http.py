"""Encoding of requests as HTTP calls."""

from dataclasses import dataclass
from functools import cache
from itertools import starmap
from typing import Any
from urllib.parse import quote

import msgspec
from msgspec import Struct, structs

from cortex.errors import Invalid
from cortex.ops import file_fields
from cortex.ops.client.screening import screen_fields
from cortex.ops.operation import Operation, encode_custom

# A longer filter goes in a body. A short one keeps the usual route, whose responses can be cached.
URL_FILTER_BYTES_MAX = 1_000

_fields_of = cache(structs.fields)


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
        screen_fields(fields, project, for_application="prefix" in request.__struct_fields__)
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
