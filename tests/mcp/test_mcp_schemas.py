"""Schemas are flat, and the data validates against them."""

import re
from collections.abc import Iterator
from typing import Annotated, Any, Literal

import jsonschema
import pytest
from msgspec import Meta, Struct

from cortex.dispatch.catalog import OPERATIONS
from cortex.mcp.output import json_schema
from cortex.ops.operation import Instant, Operation

TOOLS = [operation for operation in OPERATIONS if operation.mcp is not None]


class Inner(Struct):
    number: int
    note: str | None = None


class Outer(Struct):
    inner: Inner
    many: list[Inner]
    pairs: list[tuple[int, int]]
    mixed: tuple[int, str]
    at: Instant | None
    kind: Literal["a", "b"] | None
    table: dict[str, Inner]
    meta: dict[str, Any] | None
    maybe: Annotated[int, Meta(description="How many.", ge=1)] | None = None
    plain: int = 3


def words(schema: object) -> set[str]:
    """Every keyword and value that is text, however deep, without property names."""
    if isinstance(schema, dict):
        inner = [words(v.values() if k == "properties" else v) | {k} for k, v in schema.items()]
        return set().union(*inner)
    if isinstance(schema, list | type({}.values())):
        return set().union(set(), *(words(part) for part in schema))
    return {schema} if isinstance(schema, str) else {"null"} if schema is None else set()


@pytest.mark.parametrize("operation", TOOLS, ids=lambda operation: operation.name)
def test_schemas_are_flat_and_valid(operation: Operation) -> None:
    for schema in (
        json_schema.build_request_schema(operation.request),
        json_schema.build_response_schema(operation.response),
    ):
        jsonschema.Draft202012Validator.check_schema(schema)
        assert schema["type"] == "object"
        assert set() == words(schema) & {"$ref", "$defs", "anyOf", "oneOf", "allOf", "null", "prefixItems"}
    assert json_schema.build_request_schema(operation.request)["additionalProperties"] is False


def test_nullable_fields_become_optional() -> None:
    schema = json_schema.build_response_schema(Outer)

    assert schema["required"] == ["inner", "many", "pairs", "mixed", "table"]
    assert schema["properties"]["maybe"] == {"type": "integer", "minimum": 1, "description": "How many."}
    assert schema["properties"]["kind"] == {"type": "string", "enum": ["a", "b"]}
    assert schema["properties"]["at"].keys() == {"type", "examples"}
    assert schema["properties"]["plain"]["default"] == 3


def test_nested_types_are_inlined() -> None:
    schema = json_schema.build_response_schema(Outer)["properties"]

    inner = {
        "type": "object",
        "properties": {"number": {"type": "integer"}, "note": {"type": "string"}},
        "required": ["number"],
    }
    assert inner == schema["inner"]
    assert inner == schema["many"]["items"]
    assert inner == schema["table"]["additionalProperties"]
    assert schema["pairs"]["items"]["items"] == {"type": "integer"}


def test_plain_data_without_nulls_fits_the_schema() -> None:
    value = Outer(
        inner=Inner(1),
        many=[Inner(2, "x"), Inner(3)],
        pairs=[(0, 4)],
        mixed=(1, "a"),
        at=None,
        kind=None,
        table={"k": Inner(4)},
        meta={"kept": None},
    )

    found = json_schema.to_plain(value)

    jsonschema.validate(found, json_schema.build_response_schema(Outer))
    assert found["inner"] == {"number": 1}
    assert found["meta"] == {"kept": None}
    assert "at" not in found


def patterns(schema: object) -> Iterator[str]:
    """Every pattern in a schema, however deep."""
    if isinstance(schema, dict):
        if isinstance(schema.get("pattern"), str):
            yield schema["pattern"]
        for part in schema.values():
            yield from patterns(part)
    elif isinstance(schema, list):
        for part in schema:
            yield from patterns(part)


def test_patterns_are_those_of_ecmascript() -> None:
    found = [pattern for tool in TOOLS for pattern in patterns(json_schema.build_request_schema(tool.request))]
    found += [
        pattern for operation in OPERATIONS for pattern in patterns(json_schema.build_request_schema(operation.request))
    ]

    # What Python reads and ECMAScript does not: its own anchors, named groups, flags inside, possessive repetition.
    foreign = re.compile(r"\\[AZz]|\(\?P|\(\?[aiLmsux-]|\(\?#|\(\?>|[*+?}]\+")
    assert found
    for pattern in found:
        assert foreign.search(pattern) is None, pattern
        assert pattern[0] == "^"
        assert pattern[-1] == "$"
        re.compile(pattern)
