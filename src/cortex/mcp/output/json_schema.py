"""JSON schemas in the form that clients accept: flat, without references, unions or nulls."""

from collections.abc import Mapping
from functools import cache
from typing import Any

import msgspec
from msgspec import Struct

from cortex.ops.operation import schema_custom, to_json_pattern

Schema = dict[str, Any]

_PLAIN = {str, int, float, bool}
# Keywords removed from msgspec's schema. The titles of inner types would only cost tokens.
_DROPPED = {"title", "$ref", "$defs", "anyOf", "oneOf"}
# The keywords that a short schema keeps. Length limits are omitted, because a call's error reports them.
_ESSENTIAL = {"type", "enum", "format", "minimum", "maximum"}
# Nor does it show a maximum above this, which a model is unlikely to reach.
_SHOWN_MAXIMUM_MAX = 1_000


def build_request_schema(request: type[Struct], hidden: tuple[str, ...] = ()) -> Schema:
    """Return a tool's input schema without the `hidden` fields. A nullable field becomes optional."""
    schema = _build_root_schema(request)
    schema["additionalProperties"] = False
    schema["properties"] = {name: part for name, part in schema["properties"].items() if name not in hidden}
    return schema


def adapt_for_clients(schema: Schema) -> Schema:
    """Remove free-form objects from an input schema, because they make Gemini's API reject the whole request.

    Allow additional properties, since clients that validate calls would otherwise reject unlisted arguments.
    """
    adapted = {keyword: value for keyword, value in schema.items() if keyword != "additionalProperties"}
    if "items" in adapted:
        adapted["items"] = adapt_for_clients(adapted["items"])
    if "properties" in adapted:
        adapted["properties"] = {
            name: adapt_for_clients(part)
            for name, part in adapted["properties"].items()
            if part.get("type") != "object" or part.get("properties")
        }
    return adapted


def shorten(schema: Schema, descriptions: Mapping[str, str]) -> Schema:
    assert descriptions.keys() >= set(schema["required"]), "every required property is listed"
    properties = {
        name: _keep_essentials(schema["properties"][name]) | ({"description": description} if description else {})
        for name, description in descriptions.items()
    }
    return schema | {"properties": properties}


def _keep_essentials(schema: Schema) -> Schema:
    essentials = {word: value for word, value in schema.items() if word in _ESSENTIAL}
    if essentials.get("maximum", 0) > _SHOWN_MAXIMUM_MAX:
        del essentials["maximum"]
    return essentials | ({"items": _keep_essentials(schema["items"])} if "items" in schema else {})


def build_response_schema(response: type[Struct]) -> Schema:
    return _build_root_schema(response)


def to_plain(value: object) -> Any:
    """Convert a response to JSON data without null fields. Nulls inside caller-supplied objects are kept."""
    if value is None or type(value) in _PLAIN:
        return value
    if isinstance(value, Struct):
        parts = ((shown, getattr(value, name)) for shown, name in _list_field_names(type(value)))
        return {name: to_plain(part) for name, part in parts if part is not None}
    if isinstance(value, list | tuple):
        return [to_plain(part) for part in value]
    if isinstance(value, dict):
        return {name: to_plain(part) for name, part in value.items()}
    return msgspec.to_builtins(value)


@cache
def _list_field_names(kind: type[Struct]) -> tuple[tuple[str, str], ...]:
    """Return each field's encoded name and attribute name. This is cached because it takes 100 microseconds."""
    return tuple((field.encode_name, field.name) for field in msgspec.structs.fields(kind))


def _build_root_schema(kind: type[Struct]) -> Schema:
    whole = msgspec.json.schema(kind, schema_hook=schema_custom)
    schema = _flatten(whole, whole.get("$defs", {}), ())
    schema.pop("description", None)
    return {"type": "object", "properties": {}} | schema


def _flatten(schema: Schema, defs: dict[str, Schema], ancestors: tuple[str, ...]) -> Schema:
    """Inline all references. A recursive reference becomes a plain object."""
    flat: Schema = {}
    if reference := schema.get("$ref"):
        name = reference.rpartition("/")[2]
        flat = {"type": "object"} if name in ancestors else _flatten(defs[name], defs, (*ancestors, name))
        flat.pop("description", None)
    union: list[Schema] = schema.get("anyOf") or schema.get("oneOf") or []
    options = [option for option in union if option != {"type": "null"}]
    if len(options) == 1:
        flat |= _flatten(options[0], defs, ancestors)
    for word, value in schema.items():
        if word not in _DROPPED and not (word == "default" and value is None):
            flat[word] = _flatten_keyword(word, value, defs, ancestors)
    if "enum" in flat:
        flat = _add_enum_type(flat)
    if "properties" in schema:
        flat["required"] = [name for name in schema.get("required", ()) if not _is_nullable(schema["properties"][name])]
    return _convert_tuple(flat)


def _add_enum_type(schema: Schema) -> Schema:
    """Add the type to an `enum`, since some clients need it. Integers become a range: Gemini has only text enums."""
    choices = schema["enum"]
    if not all(isinstance(choice, int) for choice in choices):
        return schema | {"type": schema.get("type", "string")}
    rest = {word: value for word, value in schema.items() if word != "enum"}
    return rest | {"type": "integer", "minimum": min(choices), "maximum": max(choices)}


def _flatten_keyword(word: str, value: Any, defs: dict[str, Schema], above: tuple[str, ...]) -> Any:
    match word, value:
        case "properties", dict():
            return {name: _flatten(part, defs, above) for name, part in value.items()}
        case "prefixItems", list():
            return [_flatten(part, defs, above) for part in value]
        case "items" | "additionalProperties", dict():
            return _flatten(value, defs, above)
        case "type", list():
            kinds = [kind for kind in value if kind != "null"]
            return kinds[0] if len(kinds) == 1 else kinds
        case "pattern", str():
            return to_json_pattern(value)
        case "enum", list():
            return [option for option in value if option is not None]
        case _:
            return value


def _convert_tuple(schema: Schema) -> Schema:
    """Convert a tuple schema to a plain array, since some clients support only `items`."""
    parts = schema.pop("prefixItems", None)
    if parts is not None:
        schema["items"] = parts[0] if all(part == parts[0] for part in parts) else {}
    return schema


def _is_nullable(schema: Schema) -> bool:
    return (
        {"type": "null"} in schema.get("anyOf", ())
        or None in schema.get("enum", ())
        or "null" in schema.get("type", ())
    )
