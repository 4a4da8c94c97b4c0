"""The REST reference at `/openapi.json` and `/docs`. Neither needs an API key or loads external resources."""

import asyncio
import base64
import hashlib
import json
import re
import shlex
from functools import cached_property
from importlib.resources import files
from typing import Any
from urllib.parse import urlencode

import msgspec
from markupsafe import Markup, escape
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from cortex.base import limits
from cortex.dispatch.catalog import load_operations
from cortex.errors import NotFound
from cortex.ops.operation import Operation
from cortex.server import problems
from cortex.server.rest import openapi
from cortex.server.rest.routes import BY_QUERY, HttpRoute, build_routes

_SHOWN_CHOICES = 8


class DocsApp:
    """The ASGI app for /openapi.json and /docs. Both are slow to build, so that happens in a thread on first use."""

    def __init__(self, only: tuple[Operation, ...] | None = None) -> None:
        self._only = only

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        path = scope["path"]
        if scope["method"] not in {"GET", "HEAD"} or path not in {"/openapi.json", "/docs"}:
            answer = problems.build_response(scope, NotFound("not found: use GET /openapi.json or GET /docs"))
        elif path == "/docs":
            answer = await asyncio.to_thread(lambda: self._page)
        else:
            answer = await asyncio.to_thread(lambda: self._document)
        await answer(scope, receive, send)

    @cached_property
    def _document(self) -> Response:
        _, document = self._describe_routes()
        return Response(
            msgspec.json.encode(document), media_type="application/json", headers=_build_security_headers("'none'")
        )

    @cached_property
    def _page(self) -> Response:
        text, style = render_page(*self._describe_routes())
        allowed = f"'sha256-{base64.b64encode(hashlib.sha256(style.encode()).digest()).decode()}'"
        return Response(text, media_type="text/html", headers=_build_security_headers(allowed))

    def _describe_routes(self) -> tuple[tuple[HttpRoute, ...], openapi.Schema]:
        routes = build_routes(self._only or load_operations())
        return routes, openapi.build_document(routes, has_sync=self._only is None)


def render_page(routes: tuple[HttpRoute, ...], document: openapi.Schema) -> tuple[str, str]:
    """Return the HTML reference page and its inline style sheet."""
    from jinja2 import Environment  # It takes 2 MB, and a small server may never show a page.

    subjects: dict[str, list[dict[str, Any]]] = {subject: [] for subject in openapi.SUBJECTS}
    for route in routes:
        spec = document["paths"][route.path][route.method.lower()]
        subjects[spec["tags"][0]].append(_describe_route(route, spec, document))
    subjects = {subject: described for subject, described in subjects.items() if described}
    folder = files("cortex.server.rest")
    style = (folder / "docs.css").read_text(encoding="utf-8")
    templates = Environment(autoescape=True)
    templates.filters["inline"] = _format_inline_code
    page = (folder / "docs.html").read_text(encoding="utf-8")
    template = templates.from_string(page.replace("/* docs.css */", style))
    return template.render(document=document, subjects=subjects, origin=f"http://127.0.0.1:{limits.SERVE_PORT}"), style


def _build_security_headers(style: str) -> dict[str, str]:
    return {
        "content-security-policy": f"default-src 'none'; style-src {style}; frame-ancestors 'none'; base-uri 'none'",
        "x-content-type-options": "nosniff",
        "referrer-policy": "no-referrer",
        "cache-control": "no-cache",
    }


def _get_schema(parameter: dict[str, Any]) -> Any:
    holder = parameter["content"]["application/json"] if "content" in parameter else parameter
    return holder["schema"]


def _describe_route(route: HttpRoute, spec: dict[str, Any], document: dict[str, Any]) -> dict[str, Any]:
    fields = [
        _describe_field(part["name"], part["in"], _get_schema(part), part["description"], needed=part["required"])
        for part in spec["parameters"]
        if "$ref" not in part
    ]
    body = spec.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
    for name, part in body.get("properties", {}).items():
        fields.append(_describe_field(name, "body", part, _find_description(part), needed=name in body["required"]))
    answer = document["components"]["schemas"][openapi.get_schema_name(route.operation.response)]
    gives = [(name, _describe_type(part)) for name, part in answer.get("properties", {}).items()]
    return {
        "method": route.method,
        "path": route.path,
        "spec": spec,
        "fields": fields,
        "gives": gives,
        "curl": _build_curl_command(route, {part["name"] for part in fields if part["needed"]}),
    }


def _describe_field(name: str, place: str, schema: dict[str, Any], about: str, *, needed: bool) -> dict[str, Any]:
    return {"name": name, "place": place, "takes": _describe_type(schema), "about": about, "needed": needed}


def _find_description(schema: dict[str, Any]) -> str:
    inner = (part.get("description", "") for part in schema.get("anyOf", ()))
    return str(schema.get("description") or next(filter(None, inner), ""))


def _describe_type(schema: dict[str, Any]) -> str:
    if items := schema.get("prefixItems"):
        return f"[{', '.join(map(_describe_type, items))}]"
    if options := schema.get("anyOf"):
        return " or ".join(dict.fromkeys(_describe_type(option) for option in options if option != {"type": "null"}))
    if choices := schema.get("enum"):
        listed = [str(choice) for choice in choices if choice is not None]
        return ", ".join(listed[:_SHOWN_CHOICES]) + (", …" if len(listed) > _SHOWN_CHOICES else "")
    if reference := schema.get("$ref"):
        return str(reference.rpartition("/")[2])
    if schema.get("type") == "array":
        return f"list of {_describe_type(schema.get('items', {}))}"
    words = {"string": "text", "integer": "whole number", "boolean": "true or false"}
    kind = schema.get("format") or schema.get("type", "anything")
    return words.get(str(kind), str(kind))


def _build_curl_command(route: HttpRoute, needed: set[str]) -> str:
    example = dict(route.operation.example or dict.fromkeys(sorted(needed), "…"))
    path = re.sub(r"\{([a-z_]+)\}", lambda field: str(example.pop(field[1], field[1].upper())), route.path)
    words = ["curl", *(["-X", route.method] if route.method in {"PATCH", "DELETE"} else [])]
    if route.method not in BY_QUERY:
        words += ["--json", json.dumps(example, ensure_ascii=False)]
    elif example:
        path += f"?{urlencode(example, doseq=True)}"
    return f'{shlex.join(words)} -H "Authorization: Bearer $CORTEX_KEY" "$CORTEX{path}"'


def _format_inline_code(text: str) -> Markup:
    parts = str(text).split("`")
    return Markup("").join(
        Markup("<code>{}</code>").format(part) if number % 2 else escape(part) for number, part in enumerate(parts)
    )
