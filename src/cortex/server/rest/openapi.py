"""REST described for programs: an OpenAPI 3.1 document made of the routes and their types."""

import re
from collections.abc import Iterable
from typing import Any

import msgspec

from cortex.base.version import __version__
from cortex.errors import BY_KIND, by_kind
from cortex.ledger.exchange.messages import SyncMessage
from cortex.ops import file_fields
from cortex.ops.operation import json_pattern, schema_custom
from cortex.server.problems import STATUSES
from cortex.server.rest.routes import BY_QUERY, HttpRoute

Schema = dict[str, Any]

_ABOUT = """\
Memory that AI agents share and anyone can check. Send `Authorization: Bearer ctx_…` with a key that
`cortex key create` makes. Errors are problem details (RFC 9457): `kind` is stable, `detail` says what was found and
`hint` what to do."""

# What routes are about, in the order of the documents; what is not listed is about the node.
SUBJECTS = {
    "facts": {"facts"},
    "memory": {"search", "recall", "projects", "graph", "entities", "days", "activity", "review"},
    "trust": {"votes", "agents"},
    "ledgers": {"ledger", "vote-ledger"},
    "keys": {"keys"},
    "code": {"code", "workspaces", "flush", "commands", "command-runs", "locks", "vfs"},
    "node": set[str](),
}

_REFUSALS = {
    400: "The request is wrong",
    401: "There is no valid API key",
    403: "The key may not do this",
    404: "Nothing is there, or nothing that the key may see",
    409: "The state does not fit the request",
    412: "The fact has another revision than If-Match says",
    413: "The body is too large",
    415: "The body is not JSON",
    422: "A file that came with the request does not hold what it should",
    429: "The key has no requests left in this minute",
    500: "The node failed",
    503: "It cannot be done now",
}

_HEADERS: dict[str, tuple[str, str]] = {
    "project": ("Cortex-Project", "The project of requests that name none, percent-encoded."),
    "agent": ("Cortex-Agent", "What the client calls itself, percent-encoded."),
    "match": ("If-Match", "The ETag of the fact: it is changed only if it is still at that revision."),
    "known": ("If-None-Match", "An ETag: the answer is 304 if nothing changed."),
    "once": ("Idempotency-Key", "Any text: a request that is sent again with it for a day is made once."),
}

# Programs are generated from the document: a schema keeps the name that it was published under.
_PUBLISHED_NAMES = {
    "AdminResolution": "PersonsWord",
    "AuditSuggestion": "ToSettle",
    "ForgetReceipt": "Receipt",
    "SlotValue": "Span",
    "WitnessResult": "Vouched",
}


def schema_name(kind: type) -> str:
    """What the schema of a type is called."""
    return _PUBLISHED_NAMES.get(kind.__name__, kind.__name__)


def document(routes: Iterable[HttpRoute]) -> Schema:
    """The whole document, as plain data."""
    routes = tuple(routes)
    types = {kind for route in routes for kind in (route.operation.request, route.operation.response)}
    ordered = sorted(types | {SyncMessage}, key=lambda kind: kind.__name__)
    _, made = msgspec.json.schema_components(
        ordered, schema_hook=schema_custom, ref_template="#/components/schemas/{name}"
    )
    schemas = {_PUBLISHED_NAMES.get(name, name): _with_published_names(schema) for name, schema in made.items()}
    found: dict[str, Schema] = {}
    taken: set[str] = set()
    for route in routes:
        described = _operation(route, schemas, taken)
        found.setdefault(route.path, {})[route.method.lower()] = described
    found["/v1/sync"] = {"post": _describe_sync()}
    answers = {schema_name(kind) for kind in types} - {schema_name(route.operation.request) for route in routes}
    used = _used({name: schemas[name] for name in answers} | {"": found}, schemas)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Cortex",
            "version": __version__,
            "description": _ABOUT,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "security": [{"key": []}],
        "tags": [{"name": subject} for subject in SUBJECTS],
        "paths": found,
        "components": {
            "securitySchemes": {"key": {"type": "http", "scheme": "bearer", "description": "An API key: `ctx_…`."}},
            "parameters": {name: _header(*told) for name, told in _HEADERS.items()},
            "responses": {str(status): _refusal(status, told) for status, told in _REFUSALS.items()},
            "schemas": {name: _cleaned(schemas[name]) for name in sorted(used)} | {"Problem": _PROBLEM},
        },
    }


def _operation(route: HttpRoute, schemas: dict[str, Schema], taken: set[str]) -> Schema:
    operation = route.operation
    summary, _, more = operation.about.partition("\n")
    name = operation.method if operation.method not in taken else f"{operation.method}_by_{route.method.lower()}"
    while name in taken:
        name += "_also"
    taken.add(name)
    fields = _fields(route, schemas[schema_name(operation.request)])
    # Whether a node works is told to everybody.
    keyed = route.path.startswith("/v1/")
    described: Schema = {
        "operationId": name,
        "tags": [subject(route.path)],
        "summary": summary,
        "description": " ".join([more.strip(), f"Needs the scope `{operation.scope}`." if keyed else ""]).strip(),
        "security": [{"key": [operation.scope]}] if keyed else [],
        "parameters": [*_parameters(route, fields), *_headers(route)],
        "responses": _responses(route),
    }
    if route.method not in BY_QUERY:
        described["requestBody"] = _body(route, fields)
    return described


def _describe_sync() -> Schema:
    """`POST /v1/sync`, which is not in the catalog of operations."""
    content = {"application/json": {"schema": {"$ref": f"#/components/schemas/{schema_name(SyncMessage)}"}}}
    refusals = {str(status): {"$ref": f"#/components/responses/{status}"} for status in _REFUSALS if status != 412}
    return {
        "operationId": "exchange_logs",
        "tags": ["node"],
        "summary": "Exchange ledger entries with a device.",
        "description": "The body may be compressed with deflate or gzip. Needs the scope `write` in all projects.",
        "security": [{"key": ["write"]}],
        "parameters": [],
        "requestBody": {"required": True, "content": content},
        "responses": {"200": {"description": "The entries that the sender lacks", "content": content}} | refusals,
    }


def subject(path: str) -> str:
    """What a route is about, by the first word behind the version."""
    word = path.removeprefix("/v1").split("/")[1]
    return next((subject for subject, words in SUBJECTS.items() if word in words), "node")


def _fields(route: HttpRoute, schema: Schema) -> Schema:
    """The schema of what a route takes: never a private key."""
    private = {field.name for field in file_fields.file_fields(route.operation.request) if field.use == "private"}
    return {
        **_cleaned(schema),
        "properties": {name: part for name, part in _cleaned(schema)["properties"].items() if name not in private},
    }


def _parameters(route: HttpRoute, schema: Schema) -> list[Schema]:
    """The fields in the path, and those in the query."""
    found = []
    for name, part in schema["properties"].items():
        place = "path" if name in route.fields else "query"
        if place == "query" and route.method not in BY_QUERY:
            continue
        needed = place == "path" or name in schema.get("required", ())
        plain = _without_null(part)
        about = plain.pop("description", "")
        found.append({"name": name, "in": place, "required": needed, "description": about, "schema": plain})
    return found


def _headers(route: HttpRoute) -> list[Schema]:
    wanted = {
        "match": route.conditional,
        "known": route.method == "GET",
        "once": route.method == "POST" and route.operation.effect == "write" and not route.carries,
    }
    return [{"$ref": f"#/components/parameters/{name}"} for name in _HEADERS if wanted.get(name, True)]


def _body(route: HttpRoute, schema: Schema) -> Schema:
    """The body as JSON; where an operation reads files also with them as parts."""
    inside = {name: part for name, part in schema["properties"].items() if name not in route.fields}
    needed = [name for name in schema.get("required", ()) if name not in route.fields]
    asked: Schema = {"type": "object", "properties": inside, "required": needed, "additionalProperties": False}
    content: Schema = {"application/json": {"schema": asked}}
    if (example := route.operation.example) is not None:
        content["application/json"]["example"] = {name: part for name, part in example.items() if name in inside}
    files = [field.name for field in file_fields.file_fields(route.operation.request) if field.use == "read"]
    if files:
        parts = {name: {"type": "array", "items": {"type": "string", "format": "binary"}} for name in files}
        content["multipart/form-data"] = {"schema": {"type": "object", "properties": {"request": asked} | parts}}
    return {"required": bool(needed), "content": content}


def _responses(route: HttpRoute) -> Schema:
    answer: Schema = {"$ref": f"#/components/schemas/{schema_name(route.operation.response)}"}
    content: Schema = {"application/json": {"schema": answer}}
    if route.carries:
        content |= {
            kind: {} for kind in ("application/jsonl", "text/csv", "application/octet-stream", "multipart/mixed")
        }
    headers: Schema = {}
    if route.method == "GET" or route.form.revised:
        headers["ETag"] = {"description": "What tells this answer from others.", "schema": {"type": "string"}}
    if route.form.pages:
        headers["Link"] = {"description": "The next page, as `rel=next`.", "schema": {"type": "string"}}
    found: Schema = {"200": {"description": "Done", "headers": headers, "content": content}}
    if route.form.member is not None:
        place = {"Location": {"description": "Where it is found.", "schema": {"type": "string"}}}
        found["201"] = {"description": "Made", "headers": headers | place, "content": content}
    if route.method == "GET":
        found["304"] = {"description": "Nothing changed since the ETag in If-None-Match"}
    absent = {412} if not route.conditional else set()
    absent |= {422} if not route.carries else set()
    absent |= {413, 415} if route.method in BY_QUERY else set()
    refusals = (str(status) for status in _REFUSALS if status not in absent)
    return found | {status: {"$ref": f"#/components/responses/{status}"} for status in refusals}


def _header(name: str, about: str) -> Schema:
    return {"name": name, "in": "header", "required": False, "description": about, "schema": {"type": "string"}}


def _refusal(status: int, told: str) -> Schema:
    kinds = [kind for kind, error in BY_KIND.items() if by_kind(STATUSES, error) == status]
    listed = f": {', '.join(f'`{kind}`' for kind in kinds)}" if kinds else ""
    schema = {"$ref": "#/components/schemas/Problem"}
    return {"description": told + listed, "content": {"application/problem+json": {"schema": schema}}}


_PROBLEM: Schema = {
    "type": "object",
    "description": "What went wrong, as RFC 9457 has it.",
    "required": ["type", "title", "status", "detail", "kind", "hint"],
    "properties": {
        "type": {"type": "string", "description": "`urn:cortex:error:` and the kind."},
        "title": {"type": "string"},
        "status": {"type": "integer"},
        "detail": {"type": "string", "description": "What was found."},
        "kind": {"type": "string", "enum": list(BY_KIND), "description": "Stable: what programs look at."},
        "hint": {"type": "string", "description": "What to do about it; may be empty."},
        "retry_after_ms": {"type": "integer", "description": "When trying again may help."},
    },
}


def _cleaned(schema: Any) -> Any:
    """A schema with patterns as JSON Schema has them, and its texts without the indentation of the source."""
    if isinstance(schema, list):
        return [_cleaned(part) for part in schema]
    if not isinstance(schema, dict):
        return schema
    found = {word: _cleaned(part) for word, part in schema.items() if word != "title" or not isinstance(part, str)}
    if isinstance(pattern := found.get("pattern"), str):
        found["pattern"] = json_pattern(pattern)
    if isinstance(about := found.get("description"), str):
        found["description"] = re.sub(r"\s+", " ", about).strip()
    return found


def _with_published_names(schema: Any) -> Any:
    if isinstance(schema, list):
        return [_with_published_names(part) for part in schema]
    if not isinstance(schema, dict):
        return schema
    found = {word: _with_published_names(part) for word, part in schema.items()}
    if isinstance(reference := found.get("$ref"), str):
        place, _, name = reference.rpartition("/")
        found["$ref"] = f"{place}/{_PUBLISHED_NAMES.get(name, name)}"
    return found


def _without_null(schema: Schema) -> Schema:
    """What a field takes in a query, where null is said by leaving it out."""
    options = [option for option in schema.get("anyOf", ()) if option != {"type": "null"}]
    found = {word: part for word, part in schema.items() if word != "anyOf" and (word != "default" or part is not None)}
    if len(options) == 1:
        return {**options[0], **found}
    return found | ({"anyOf": options} if options else {})


def _used(within: Any, schemas: dict[str, Schema]) -> set[str]:
    """The names of the schemas that something refers to, and of those that these refer to."""
    found: set[str] = set()
    waiting = [within]
    while waiting:
        part = waiting.pop()
        if isinstance(part, dict):
            name = str(part.get("$ref", "")).removeprefix("#/components/schemas/")
            if name in schemas and name not in found:
                found.add(name)
                waiting.append(schemas[name])
            waiting.extend(part.values())
        elif isinstance(part, list):
            waiting.extend(part)
    return found
