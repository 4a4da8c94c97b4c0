"""How the requests of a route are read: prepared once, so that a request costs no look at its types."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any
from urllib.parse import unquote_plus

import msgspec
from msgspec import inspect

from cortex.errors import Forbidden, Invalid
from cortex.ops import file_fields
from cortex.ops.earlier_arguments import translate_arguments
from cortex.ops.invoke import decode
from cortex.ops.operation import Operation, Request, decode_custom

# What makes a request of the fields of a path, the query and the body.
Reader = Callable[[dict[str, Any], bytes, bytes], Request[Any]]


def make_reader(operation: Operation, *, by_query: bool) -> Reader:
    """The reader of a route: its fields come in the path and the query, or in the path and a JSON body."""
    return _by_query(operation) if by_query else _by_body(operation)


def _by_query(operation: Operation) -> Reader:
    lists = {field.encode_name for field in _fields(operation) if _takes_list(field.type)}

    def read(given: dict[str, Any], query: bytes, _body: bytes) -> Request[Any]:
        found: dict[str, Any] = {}
        for name, value in _pairs(query):
            if name in lists:
                found.setdefault(name, []).append(value)
            elif name in found or name in given:
                raise _twice(name)
            else:
                found[name] = value
        _refuse_keys(operation, found)
        return decode(*translate_arguments(operation, found | given if given else found), lax=True)

    return read


def _by_body(operation: Operation) -> Reader:
    names_files = bool(file_fields.file_fields(operation.request))
    typed: msgspec.json.Decoder[Request[Any]] = msgspec.json.Decoder(operation.request, dec_hook=decode_custom)

    def read(given: dict[str, Any], _query: bytes, body: bytes) -> Request[Any]:
        if not given and not names_files:
            try:
                return typed.decode(body)
            except (msgspec.DecodeError, ValueError, RecursionError):
                pass  # read again below, where errors are told in our words
        fields = _object(body)
        _refuse_keys(operation, fields)
        if twice := fields.keys() & given.keys():
            raise _twice(min(twice))
        return decode(*translate_arguments(operation, fields | given))

    return read


def _refuse_keys(operation: Operation, fields: Mapping[str, object]) -> None:
    """Raise Forbidden for a request that names a private key."""
    for field in file_fields.file_fields(operation.request):
        if field.use == "private" and fields.get(field.name):
            raise Forbidden(
                f"{field.name} names a private key, which a node neither looks for on its disk nor wants to see",
                "sign where the key is: docs/agents.md",
            )


def _twice(name: str) -> Invalid:
    return Invalid(f"{name[:60]} is given twice", "give it once")


def _object(body: bytes) -> dict[str, Any]:
    try:
        fields = msgspec.json.decode(body) if body.strip() else {}
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Invalid(f"the body is not JSON ({error})", "send a JSON object") from None
    except RecursionError:
        raise Invalid("the body is nested too deeply", "flatten it") from None
    if not isinstance(fields, dict):
        raise Invalid("the body is not an object", "send a JSON object")
    return fields


def _pairs(query: bytes) -> Iterator[tuple[str, str]]:
    """The names and values of a query."""
    try:
        for part in query.decode("ascii").split("&"):
            if part:
                name, _, value = part.partition("=")
                yield _text(name), _text(value)
    except UnicodeDecodeError:
        raise Invalid("the query is not percent-encoded UTF-8", "encode what is not ASCII as UTF-8") from None


def _text(part: str) -> str:
    return unquote_plus(part, errors="strict") if "%" in part or "+" in part else part


def _fields(operation: Operation) -> tuple[inspect.Field, ...]:
    kind = inspect.type_info(operation.request)
    assert isinstance(kind, inspect.StructType)
    return kind.fields


def _takes_list(kind: inspect.Type) -> bool:
    if isinstance(kind, inspect.Metadata):
        return _takes_list(kind.type)
    if isinstance(kind, inspect.UnionType):
        return any(map(_takes_list, kind.types))
    return isinstance(kind, inspect.ListType)
