"""The mapping from HTTP methods and paths to operations."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote, unquote_plus

import msgspec
from msgspec import inspect

from cortex.dispatch.earlier_arguments import translate_arguments
from cortex.dispatch.invoke import decode
from cortex.errors import Forbidden, Invalid
from cortex.ops import file_fields
from cortex.ops.operation import Operation, Request, decode_custom
from cortex.server.rest.responses import ResponseHeaders, plan_headers

# Methods whose requests have no body.
BY_QUERY = frozenset({"GET", "DELETE"})

_FIELD = re.compile(r"\{([a-z_]+)\}")

# Builds a request from the path fields, the query string and the body.
Reader = Callable[[dict[str, Any], bytes, bytes], Request[Any]]


@dataclass(frozen=True)
class HttpRoute:
    """One route of an operation. `fields` are the placeholders in its path."""

    method: str
    path: str
    operation: Operation
    read: Reader
    form: ResponseHeaders
    # Whether the route supports If-Match on a fact's revision.
    conditional: bool
    # Whether the route uploads or downloads files.
    carries: bool

    @property
    def has_deadline(self) -> bool:
        """Whether the request deadline applies. File transfers are exempt, as they depend on the client's link."""
        return not self.carries and not self.operation.serving.slow

    @property
    def fields(self) -> tuple[str, ...]:
        return tuple(_FIELD.findall(self.path))


def build_routes(operations: Iterable[Operation]) -> tuple[HttpRoute, ...]:
    operations = tuple(operations)
    below = dict(
        filter(None, (_split_collection_path(line.split(" ")[1]) for each in operations for line in each.http))
    )
    return tuple(_build_route(each, line, below) for each in operations for line in each.http)


def _build_route(operation: Operation, line: str, below: dict[str, str]) -> HttpRoute:
    method, path = line.split(" ")
    return HttpRoute(
        method=method,
        path=path,
        operation=operation,
        read=_make_reader(operation, by_query=method in BY_QUERY),
        form=plan_headers(operation, (path, below[path]) if method == "POST" and path in below else None),
        conditional="if_revision" in operation.request.__struct_fields__,
        carries=any(field.use != "private" for field in file_fields.file_fields(operation.request)),
    )


def _split_collection_path(path: str) -> tuple[str, str] | None:
    """Split a path that ends in a placeholder into the collection path and the field name. Otherwise return None."""
    parent, _, last = path.rpartition("/")
    field = _FIELD.fullmatch(last)
    return (parent, field[1]) if field else None


class RouteTable:
    """A route lookup: static paths by dictionary, and paths with fields by pattern."""

    def __init__(self, routes: Iterable[HttpRoute]) -> None:
        self._static: dict[str, dict[str, HttpRoute]] = {}
        self._patterns: list[tuple[re.Pattern[str], dict[str, HttpRoute]]] = []
        patterned: dict[str, dict[str, HttpRoute]] = {}
        for route in routes:
            place = (patterned if route.fields else self._static).setdefault(route.path, {})
            assert route.method not in place, f"{route.method} {route.path} is declared twice"
            place[route.method] = route
        for path, methods in patterned.items():
            pattern = "".join(
                f"(?P<{part}>[^/]+)" if number % 2 else re.escape(part)
                for number, part in enumerate(_FIELD.split(path))
            )
            self._patterns.append((re.compile(pattern), methods))

    def find(self, path: str, raw_path: bytes) -> tuple[dict[str, HttpRoute], dict[str, str]]:
        """Return a path's routes by method and its field values. Both are empty if nothing matches.

        Patterns match the raw path, because a slash inside a field is percent-encoded. Raises Invalid if a field is not
        UTF-8.
        """
        if (methods := self._static.get(path)) is not None:
            return methods, {}
        encoded_path = raw_path.decode("latin-1")
        for pattern, methods in self._patterns:
            if match := pattern.fullmatch(encoded_path):
                return methods, {name: _unquote_segment(value) for name, value in match.groupdict().items()}
        return {}, {}


def _unquote_segment(segment: str) -> str:
    try:
        return unquote(segment, errors="strict")
    except UnicodeDecodeError:
        raise Invalid("the path is not percent-encoded UTF-8", "percent-encode non-ASCII characters as UTF-8") from None


def _make_reader(operation: Operation, *, by_query: bool) -> Reader:
    """Create a route's decoder, which reads the path and either the query string or a JSON body."""
    return _make_query_reader(operation) if by_query else _make_body_reader(operation)


def _make_query_reader(operation: Operation) -> Reader:
    lists = {field.encode_name for field in _list_fields(operation) if _has_type(field.type, inspect.ListType)}
    objects = {field.encode_name for field in _list_fields(operation) if _has_type(field.type, inspect.DictType)}

    def read(path_fields: dict[str, Any], query: bytes, _body: bytes) -> Request[Any]:
        fields: dict[str, Any] = {}
        for name, value in _parse_query(query):
            if name in lists:
                fields.setdefault(name, []).append(value)
            elif name in fields or name in path_fields:
                raise _make_duplicate_error(name)
            elif name in objects:
                fields[name] = _decode_object(value.encode(), name)
            else:
                fields[name] = value
        _refuse_private_keys(operation, fields)
        return decode(*translate_arguments(operation, fields | path_fields if path_fields else fields), lax=True)

    return read


def _make_body_reader(operation: Operation) -> Reader:
    names_files = bool(file_fields.file_fields(operation.request))
    typed: msgspec.json.Decoder[Request[Any]] = msgspec.json.Decoder(operation.request, dec_hook=decode_custom)

    def read(path_fields: dict[str, Any], _query: bytes, body: bytes) -> Request[Any]:
        if not path_fields and not names_files:
            try:
                return typed.decode(body)
            except msgspec.DecodeError, ValueError, RecursionError:
                pass  # decoded again below for a better error message
        fields = _decode_object(body)
        _refuse_private_keys(operation, fields)
        if twice := fields.keys() & path_fields.keys():
            raise _make_duplicate_error(min(twice))
        return decode(*translate_arguments(operation, fields | path_fields))

    return read


def _refuse_private_keys(operation: Operation, fields: Mapping[str, object]) -> None:
    for field in file_fields.file_fields(operation.request):
        if field.use == "private" and fields.get(field.name):
            raise Forbidden(
                f"{field.name} refers to a private key, which the server does not accept or read from its disk",
                "sign on the machine that has the key; see docs/reference/stored-formats.md",
            )


def _make_duplicate_error(name: str) -> Invalid:
    return Invalid(f"{name[:60]} is specified twice", "specify it once")


def _decode_object(body: bytes, name: str = "the body") -> dict[str, Any]:
    try:
        fields = msgspec.json.decode(body) if body.strip() else {}
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Invalid(f"{name} is not JSON ({error})", "send a JSON object") from None
    except RecursionError:
        raise Invalid(f"{name} is nested too deeply", "flatten it") from None
    if not isinstance(fields, dict):
        raise Invalid(f"{name} is not an object", "send a JSON object")
    return fields


def _parse_query(query: bytes) -> Iterator[tuple[str, str]]:
    try:
        for part in query.decode("ascii").split("&"):
            if part:
                name, _, value = part.partition("=")
                yield _unquote(name), _unquote(value)
    except UnicodeDecodeError:
        raise Invalid(
            "the query is not percent-encoded UTF-8", "percent-encode non-ASCII characters as UTF-8"
        ) from None


def _unquote(part: str) -> str:
    return unquote_plus(part, errors="strict") if "%" in part or "+" in part else part


def _list_fields(operation: Operation) -> tuple[inspect.Field, ...]:
    kind = inspect.type_info(operation.request)
    assert isinstance(kind, inspect.StructType)
    return kind.fields


def _has_type(kind: inspect.Type, wanted: type[inspect.Type]) -> bool:
    if isinstance(kind, inspect.Metadata):
        return _has_type(kind.type, wanted)
    if isinstance(kind, inspect.UnionType):
        return any(_has_type(part, wanted) for part in kind.types)
    return isinstance(kind, wanted)
