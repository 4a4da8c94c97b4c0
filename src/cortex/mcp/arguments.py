"""Lenient decoding of tool arguments. Models send lists and objects as strings, and `null` or `""` for unset fields."""

from functools import cache
from typing import Any

import msgspec

from cortex.dispatch.earlier_arguments import TEXT_VALUES_MAX, parse_json_text, translate_arguments
from cortex.dispatch.invoke import decode
from cortex.errors import Invalid, TooLarge
from cortex.mcp.output import json_schema
from cortex.mcp.output.json_schema import Schema
from cortex.ops.operation import Operation, Request

# Enough for the truncation note and a line or two.
MCP_ASKED_TOKENS_MIN = 200

_schema_of = cache(json_schema.build_request_schema)


def take_max_tokens(operation: Operation, arguments: dict[str, Any]) -> int | None:
    """Remove and return the `max_tokens` argument, unless the request has its own field for it. Raises Invalid."""
    if "max_tokens" in operation.request.__struct_fields__:
        return None
    if (value := arguments.pop("max_tokens", None)) in (None, ""):
        return None
    try:
        tokens = msgspec.convert(value, int, strict=False)
    except msgspec.ValidationError:
        raise Invalid("max_tokens is not an integer", f"use {MCP_ASKED_TOKENS_MIN} or more") from None
    if tokens < MCP_ASKED_TOKENS_MIN:
        raise Invalid(f"max_tokens is too small: {tokens}", f"use {MCP_ASKED_TOKENS_MIN} or more")
    return tokens


def decode_arguments(operation: Operation, arguments: dict[str, Any], tool_name: str) -> Request[Any]:
    """Decode a call's request. With `batch`, the request is for the batch operation. Raises Invalid or TooLarge."""
    assert operation.mcp is not None
    repair = _ArgumentRepair()
    repaired = repair.repair_fields(arguments, _schema_of(operation.request))
    for name in operation.mcp.hidden:
        if name in repaired:
            raise Invalid(f"{operation.tool_name} does not accept {name}", "leave it out")
    target, repaired = translate_arguments(operation, repaired)
    if target is not operation:
        repaired = repair.repair_fields(repaired, _schema_of(target.request))
    return decode(target, repaired, lax=True, caller=tool_name)


class _ArgumentRepair:
    """Converts one call's arguments to the schema's types, with a limit on the values parsed from strings."""

    def __init__(self) -> None:
        self._values = 0

    def repair_fields(self, values: dict[str, Any], schema: Schema) -> dict[str, Any]:
        """Repair an object and drop its empty optional fields. Unknown fields stay, so that decoding reports them."""
        repaired = dict(values)
        for name in values.keys() & schema["properties"].keys():
            repaired[name] = self._repair_value(name, values[name], schema["properties"][name])
            if repaired[name] in (None, "") and name not in schema["required"]:
                del repaired[name]
        return repaired

    def _repair_value(self, name: str, value: object, schema: Schema) -> object:
        if isinstance(value, str) and schema.get("type") in ("array", "object"):
            value = self._parse(name, value.strip(), schema)
        if isinstance(value, str) and schema.get("type") == "integer" and value[1:].isdigit():
            return value.removeprefix("+")
        if isinstance(value, dict) and "properties" in schema:
            return self.repair_fields(value, schema)
        if isinstance(value, list) and "properties" in schema.get("items", ()):
            return [self._repair_value(f"{name}[{number}]", item, schema["items"]) for number, item in enumerate(value)]
        return value

    def _parse(self, name: str, text: str, schema: Schema) -> object:
        self._values += sum(map(text.count, ",[{"))
        if self._values > TEXT_VALUES_MAX:
            raise TooLarge(f"the arguments have more than {TEXT_VALUES_MAX} values", "send less at a time")
        if text.startswith(("[", "{")) or text == "null":
            return parse_json_text(name, text)
        if schema.get("items", {}).get("type") == "string":
            return [word.strip() for word in text.split(",") if word.strip()] or None
        return text
