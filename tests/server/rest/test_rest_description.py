"""The OpenAPI document is valid and complete, and its page loads no external resources."""

import asyncio
import json
import re
from typing import Any

import httpx2
import pytest
from jsonschema import Draft202012Validator

from cortex.dispatch.catalog import OPERATIONS
from cortex.dispatch.invoke import decode
from cortex.ops.operation import Operation
from cortex.server.rest import openapi
from cortex.server.rest.docs_pages import DocsApp
from cortex.server.rest.routes import build_routes

ROUTES = build_routes(OPERATIONS)
DOCUMENT = openapi.build_document(ROUTES)
ENDPOINTS = [*((route.method, route.path) for route in ROUTES), ("POST", "/v1/sync")]


def parts(within: Any) -> list[dict[str, Any]]:
    """Every object in a document."""
    if isinstance(within, list):
        return [found for part in within for found in parts(part)]
    return [within, *(found for part in within.values() for found in parts(part))] if isinstance(within, dict) else []


async def fetch_page_async(path: str, method: str = "GET") -> httpx2.Response:
    async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app=DocsApp())) as client:
        return await client.request(method, f"http://localhost{path}")


def fetch_page(path: str, method: str = "GET") -> httpx2.Response:
    return asyncio.run(fetch_page_async(path, method))


def test_the_document_has_every_route_once() -> None:
    described = [
        (method.upper(), path, told) for path, methods in DOCUMENT["paths"].items() for method, told in methods.items()
    ]

    assert set(ENDPOINTS) == {(method, path) for method, path, _ in described}
    assert len(ENDPOINTS) == len({told["operationId"] for _, _, told in described})
    for _, path, told in described:
        inside = {part["name"] for part in told["parameters"] if part.get("in") == "path"}
        assert set(re.findall(r"{(\w+)}", path)) == inside


def test_document_is_valid() -> None:
    schemas = DOCUMENT["components"]["schemas"]

    for schema in schemas.values():
        Draft202012Validator.check_schema(schema)
    for part in parts(DOCUMENT):
        if isinstance(reference := part.get("$ref"), str):
            _, kind, name = reference.removeprefix("#/").split("/")
            assert name in DOCUMENT["components"][kind], reference


@pytest.mark.parametrize(
    "operation", [each for each in OPERATIONS if each.example is not None], ids=lambda each: each.name
)
def test_examples_are_valid_requests(operation: Operation) -> None:
    decode(operation, operation.example).check()


def test_no_request_has_a_private_key_field() -> None:
    names = {part["name"] for part in parts(DOCUMENT) if "in" in part} | {
        name for part in parts(DOCUMENT["paths"]) for name in part.get("properties", {})
    }

    assert not {"key_path", "key_file", "key_out"} & names


def test_the_page_has_every_route_and_loads_nothing() -> None:
    answer = fetch_page("/docs")

    assert "default-src 'none'" in answer.headers["content-security-policy"]
    for route in ROUTES:
        assert f"<code>{route.path}</code>" in answer.text
    assert re.findall(r"<script|<link|<img|src=|url\(|@import|https?://(?!127\.0\.0\.1)", answer.text) == []
    assert answer.text.count("<details") == answer.text.count("</details>") == len(ROUTES)


def test_other_paths_and_methods_are_not_found() -> None:
    assert json.loads(json.dumps(DOCUMENT)) == fetch_page("/openapi.json").json()  # defaults may be tuples
    assert fetch_page("/docs/more").status_code == 404
    assert fetch_page("/docs", "POST").status_code == 404
