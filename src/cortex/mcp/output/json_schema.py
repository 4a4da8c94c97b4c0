"""JSON schemas as hosts of models accept them: flat, without references, unions or nulls."""

from collections.abc import Mapping
from functools import cache
from typing import Any

import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.ops.operation import json_pattern, schema_custom

Schema = dict[str, Any]

_PLAIN = {str, int, float, bool}
# Of msgspec's schema; names and texts of inner types only cost the reader tokens.
_DROPPED = {"title", "$ref", "$defs", "anyOf", "oneOf"}
# What a short schema keeps. Lengths are checked in the call, and a refusal names them.
_ESSENTIAL = {"type", "enum", "format", "minimum", "maximum"}


def of_request(request: type[Struct], hidden: tuple[str, ...] = ()) -> Schema:
    """What a tool takes, but for `hidden` fields. A field that may be null is simply one that may be left out."""
    schema = _root(request)
    schema["additionalProperties"] = False
    schema["properties"] = {name: part for name, part in schema["properties"].items() if name not in hidden}
    return schema


def for_hosts(schema: Schema) -> Schema:
    """An input schema without free-form objects, for which Gemini's API refuses the whole request.

    It does not forbid other properties: hosts that validate a call would refuse arguments that are not listed.
    """
    found = {word: value for word, value in schema.items() if word != "additionalProperties"}
    if "items" in found:
        found["items"] = for_hosts(found["items"])
    if "properties" in found:
        found["properties"] = {
            name: for_hosts(part)
            for name, part in found["properties"].items()
            if part.get("type") != "object" or part.get("properties")
        }
    return found


def shorten(schema: Schema, descriptions: Mapping[str, str]) -> Schema:
    """An input schema with only the properties in `descriptions`, described by those."""
    assert descriptions.keys() >= set(schema["required"]), "what is required is listed"
    properties = {
        name: _essentials(schema["properties"][name]) | ({"description": description} if description else {})
        for name, description in descriptions.items()
    }
    return schema | {"properties": properties}


def _essentials(schema: Schema) -> Schema:
    found = {word: value for word, value in schema.items() if word in _ESSENTIAL}
    if found.get("maximum") == limits.SEQ_MAX:
        del found["maximum"]
    return found | ({"items": _essentials(schema["items"])} if "items" in schema else {})


def of_response(response: type[Struct]) -> Schema:
    """What a tool gives, as `plain` makes it."""
    return _root(response)


def plain(value: object) -> Any:
    """A response as JSON data without the fields that are null. Objects that callers stored are left as they are."""
    if value is None or type(value) in _PLAIN:
        return value
    if isinstance(value, Struct):
        parts = ((shown, getattr(value, name)) for shown, name in _names(type(value)))
        return {name: plain(part) for name, part in parts if part is not None}
    if isinstance(value, list | tuple):
        return [plain(part) for part in value]
    if isinstance(value, dict):
        return {name: plain(part) for name, part in value.items()}
    return msgspec.to_builtins(value)


@cache
def _names(kind: type[Struct]) -> tuple[tuple[str, str], ...]:
    """The fields of a type: as they are shown, and as they are called. Reading them takes a hundred microseconds."""
    return tuple((field.encode_name, field.name) for field in msgspec.structs.fields(kind))


def _root(kind: type[Struct]) -> Schema:
    whole = msgspec.json.schema(kind, schema_hook=schema_custom)
    schema = _flat(whole, whole.get("$defs", {}), ())
    schema.pop("description", None)
    return {"type": "object", "properties": {}} | schema


def _flat(schema: Schema, defs: dict[str, Schema], above: tuple[str, ...]) -> Schema:
    """`schema` with everything it refers to in its place; a type within itself is any object."""
    found: Schema = {}
    if reference := schema.get("$ref"):
        name = reference.rpartition("/")[2]
        found = {"type": "object"} if name in above else _flat(defs[name], defs, (*above, name))
        found.pop("description", None)
    union: list[Schema] = schema.get("anyOf") or schema.get("oneOf") or []
    options = [option for option in union if option != {"type": "null"}]
    if len(options) == 1:
        found |= _flat(options[0], defs, above)
    for word, value in schema.items():
        if word not in _DROPPED and not (word == "default" and value is None):
            found[word] = _part(word, value, defs, above)
    if "enum" in found:
        found = _typed_choice(found)
    if "properties" in schema:
        found["required"] = [name for name in schema.get("required", ()) if not _nullable(schema["properties"][name])]
    return _array(found)


def _typed_choice(schema: Schema) -> Schema:
    """An `enum` with its type, by which some hosts go alone. Integers become a range: Gemini's enums are of text."""
    choices = schema["enum"]
    if not all(isinstance(choice, int) for choice in choices):
        return schema | {"type": schema.get("type", "string")}
    rest = {word: value for word, value in schema.items() if word != "enum"}
    return rest | {"type": "integer", "minimum": min(choices), "maximum": max(choices)}


def _part(word: str, value: Any, defs: dict[str, Schema], above: tuple[str, ...]) -> Any:
    match word, value:
        case "properties", dict():
            return {name: _flat(part, defs, above) for name, part in value.items()}
        case "prefixItems", list():
            return [_flat(part, defs, above) for part in value]
        case "items" | "additionalProperties", dict():
            return _flat(value, defs, above)
        case "type", list():
            kinds = [kind for kind in value if kind != "null"]
            return kinds[0] if len(kinds) == 1 else kinds
        case "pattern", str():
            return json_pattern(value)
        case "enum", list():
            return [option for option in value if option is not None]
        case _:
            return value


def _array(schema: Schema) -> Schema:
    """A tuple as a plain array: some hosts know `items` only."""
    parts = schema.pop("prefixItems", None)
    if parts is not None:
        schema["items"] = parts[0] if all(part == parts[0] for part in parts) else {}
    return schema


def _nullable(schema: Schema) -> bool:
    return (
        {"type": "null"} in schema.get("anyOf", ())
        or None in schema.get("enum", ())
        or "null" in schema.get("type", ())
    )
