"""Request decoders, built once per route so that no type inspection happens per request."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any
from urllib.parse import unquote_plus

import msgspec
from msgspec import inspect

from cortex.dispatch.earlier_arguments import translate_arguments
from cortex.dispatch.invoke import decode
from cortex.errors import Forbidden, Invalid
from cortex.ops import file_fields
from cortex.ops.operation import Operation, Request, decode_custom

# Builds a request from the path fields, the query string and the body.
Reader = Callable[[dict[str, Any], bytes, bytes], Request[Any]]


def make_reader(operation: Operation, *, by_query: bool) -> Reader:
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
