"""The OpenAPI 3.1 document, generated from the routes and their types."""

import re
from collections.abc import Iterable
from typing import Any

import msgspec

from cortex.base.version import __version__
from cortex.errors import BY_KIND, by_kind
from cortex.ops import file_fields
from cortex.ops.operation import schema_custom, to_json_pattern
from cortex.server.problems import STATUSES
from cortex.server.rest.routes import BY_QUERY, HttpRoute
from cortex.sync.exchange.messages import SyncMessage

Schema = dict[str, Any]

_ABOUT = """\
Memory that AI agents share and anyone can check. Send `Authorization: Bearer ctx_…` with an API key from
`cortex key create`. Errors are problem details (RFC 9457): `kind` is a stable identifier, `detail` describes the
error, and `hint` says what to do."""

# The tags of the routes, in display order, by first path segment. Unlisted routes get the tag `node`.
SUBJECTS = {
    "facts": {"facts"},
    "memory": {"search", "recall", "projects", "graph", "entities", "days", "activity", "review"},
    "users": {"users", "messages"},
    "trust": {"votes", "agents"},
    "ledgers": {"ledger", "vote-ledger"},
    "keys": {"keys", "people"},
    "code": {"code", "workspaces", "flush", "commands", "command-runs", "locks", "vfs"},
    "node": set[str](),
}

_REFUSALS = {
    400: "The request is invalid",
    401: "The API key is missing or invalid",
    403: "The API key does not allow this",
    404: "The resource does not exist, or the API key cannot see it",
    409: "The request conflicts with the current state",
    412: "The fact's revision does not match If-Match",
    413: "The body is too large",
    415: "The body is not JSON",
    422: "An uploaded file is damaged",
    429: "The API key has exceeded its rate limit",
    500: "The server failed",
    503: "The service is temporarily unavailable",
}

_HEADERS: dict[str, tuple[str, str]] = {
    "project": ("Cortex-Project", "The default project for the request, percent-encoded."),
    "agent": ("Cortex-Agent", "The client's agent name, percent-encoded."),
    "match": ("If-Match", "The fact's ETag. The fact is changed only if it is still at that revision."),
    "known": ("If-None-Match", "An ETag from an earlier response. The status is 304 if nothing has changed."),
    "once": (
        "Idempotency-Key",
        "Any unique text. A request that is repeated with the same key within a day runs only once.",
    ),
}

# Clients are generated from this document, so a renamed type keeps its published schema name.
_PUBLISHED_NAMES = {
    "AdminResolution": "PersonsWord",
    "AuditSuggestion": "ToSettle",
    "ForgetReceipt": "Receipt",
    "SlotValue": "Span",
    "WitnessResult": "Vouched",
}


def get_schema_name(kind: type) -> str:
    return _PUBLISHED_NAMES.get(kind.__name__, kind.__name__)


def build_document(routes: Iterable[HttpRoute], *, has_sync: bool = True) -> Schema:
    routes = tuple(routes)
    types = {kind for route in routes for kind in (route.operation.request, route.operation.response)}
    ordered = sorted(types | {SyncMessage}, key=lambda kind: kind.__name__)
    _, components = msgspec.json.schema_components(
        ordered, schema_hook=schema_custom, ref_template="#/components/schemas/{name}"
    )
    schemas = {_PUBLISHED_NAMES.get(name, name): _apply_published_names(schema) for name, schema in components.items()}
    paths: dict[str, Schema] = {}
    taken: set[str] = set()
    for route in routes:
        described = _describe_operation(route, schemas, taken)
        paths.setdefault(route.path, {})[route.method.lower()] = described
    if has_sync:
        paths["/v1/sync"] = {"post": _describe_sync()}
    answers = {get_schema_name(kind) for kind in types} - {get_schema_name(route.operation.request) for route in routes}
    used = _find_referenced_schemas({name: schemas[name] for name in answers} | {"": paths}, schemas)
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
        "paths": paths,
        "components": {
            "securitySchemes": {"key": {"type": "http", "scheme": "bearer", "description": "An API key: `ctx_…`."}},
            "parameters": {name: _describe_header(*text) for name, text in _HEADERS.items()},
            "responses": {str(status): _describe_error(status, text) for status, text in _REFUSALS.items()},
            "schemas": {name: _clean_schema(schemas[name]) for name in sorted(used)} | {"Problem": _PROBLEM},
        },
    }


def _describe_operation(route: HttpRoute, schemas: dict[str, Schema], taken: set[str]) -> Schema:
    operation = route.operation
    summary, _, more = operation.about.partition("\n")
    name = operation.method if operation.method not in taken else f"{operation.method}_by_{route.method.lower()}"
    while name in taken:
        name += "_also"
    taken.add(name)
    fields = _build_request_schema(route, schemas[get_schema_name(operation.request)])
    # Health endpoints are outside /v1 and need no API key.
    keyed = route.path.startswith("/v1/")
    described: Schema = {
        "operationId": name,
        "tags": [find_subject(route.path)],
        "summary": summary,
        "description": " ".join([more.strip(), f"Needs the scope `{operation.scope}`." if keyed else ""]).strip(),
        "security": [{"key": [operation.scope]}] if keyed else [],
        "parameters": [*_describe_parameters(route, fields), *_list_header_refs(route)],
        "responses": _describe_responses(route),
    }
    if route.method not in BY_QUERY:
        described["requestBody"] = _describe_body(route, fields)
    return described


def _describe_sync() -> Schema:
    """Describe `POST /v1/sync`, which is not in the catalog of operations."""
    content = {"application/json": {"schema": {"$ref": f"#/components/schemas/{get_schema_name(SyncMessage)}"}}}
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


def find_subject(path: str) -> str:
    word = path.removeprefix("/v1").split("/")[1]
    return next((subject for subject, words in SUBJECTS.items() if word in words), "node")


def _build_request_schema(route: HttpRoute, schema: Schema) -> Schema:
    private = {field.name for field in file_fields.file_fields(route.operation.request) if field.use == "private"}
    return {
        **_clean_schema(schema),
        "properties": {name: part for name, part in _clean_schema(schema)["properties"].items() if name not in private},
    }


def _describe_parameters(route: HttpRoute, schema: Schema) -> list[Schema]:
    parameters = []
    for name, part in schema["properties"].items():
        place = "path" if name in route.fields else "query"
        if place == "query" and route.method not in BY_QUERY:
            continue
        needed = place == "path" or name in schema.get("required", ())
        plain = _remove_null(part)
        about = plain.pop("description", "")
        form: Schema = {"schema": plain}
        if plain.get("type") == "object":
            form = {"content": {"application/json": form}}
        parameters.append({"name": name, "in": place, "required": needed, "description": about, **form})
    return parameters


def _list_header_refs(route: HttpRoute) -> list[Schema]:
    wanted = {
        "match": route.conditional,
        "known": route.method == "GET",
        "once": route.method == "POST" and route.operation.effect == "write" and not route.carries,
    }
    return [{"$ref": f"#/components/parameters/{name}"} for name in _HEADERS if wanted.get(name, True)]


def _describe_body(route: HttpRoute, schema: Schema) -> Schema:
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


def _describe_responses(route: HttpRoute) -> Schema:
    answer: Schema = {"$ref": f"#/components/schemas/{get_schema_name(route.operation.response)}"}
    content: Schema = {"application/json": {"schema": answer}}
    if route.carries:
        content |= {
            kind: {} for kind in ("application/jsonl", "text/csv", "application/octet-stream", "multipart/mixed")
        }
    headers: Schema = {}
    if route.method == "GET" or route.form.revised:
        headers["ETag"] = {
            "description": "The version of this response, for conditional requests.",
            "schema": {"type": "string"},
        }
    if route.form.pages:
        headers["Link"] = {"description": "The next page, as `rel=next`.", "schema": {"type": "string"}}
    successes: Schema = {"200": {"description": "Success", "headers": headers, "content": content}}
    if route.form.member is not None:
        place = {"Location": {"description": "The URL of the created resource.", "schema": {"type": "string"}}}
        successes["201"] = {"description": "Created", "headers": headers | place, "content": content}
    if route.method == "GET":
        successes["304"] = {"description": "Nothing changed since the ETag in If-None-Match"}
    absent = {412} if not route.conditional else set()
    absent |= {422} if not route.carries else set()
    absent |= {413, 415} if route.method in BY_QUERY else set()
    refusals = (str(status) for status in _REFUSALS if status not in absent)
    return successes | {status: {"$ref": f"#/components/responses/{status}"} for status in refusals}


def _describe_header(name: str, about: str) -> Schema:
    return {"name": name, "in": "header", "required": False, "description": about, "schema": {"type": "string"}}


def _describe_error(status: int, description: str) -> Schema:
    kinds = [kind for kind, error in BY_KIND.items() if by_kind(STATUSES, error) == status]
    listed = f": {', '.join(f'`{kind}`' for kind in kinds)}" if kinds else ""
    schema = {"$ref": "#/components/schemas/Problem"}
    return {"description": description + listed, "content": {"application/problem+json": {"schema": schema}}}


_PROBLEM: Schema = {
    "type": "object",
    "description": "An error, as problem details (RFC 9457).",
    "required": ["type", "title", "status", "detail", "kind", "hint"],
    "properties": {
        "type": {"type": "string", "description": "`urn:cortex:error:` followed by the kind."},
        "title": {"type": "string"},
        "status": {"type": "integer"},
        "detail": {"type": "string", "description": "A description of the error."},
        "kind": {"type": "string", "enum": list(BY_KIND), "description": "A stable identifier for programs to check."},
        "hint": {"type": "string", "description": "What to do about it; may be empty."},
        "retry_after_ms": {"type": "integer", "description": "How long to wait before retrying."},
        "reason": {"type": "string", "description": "A code for the cause, such as `forgotten`. Few errors have one."},
        "protocol": {"type": "integer", "description": "The server's protocol number, for Cortex's own clients."},
    },
}


def _clean_schema(schema: Any) -> Any:
    """Convert patterns to JSON Schema syntax, drop titles, and collapse whitespace in descriptions."""
    if isinstance(schema, list):
        return [_clean_schema(part) for part in schema]
    if not isinstance(schema, dict):
        return schema
    cleaned = {
        word: _clean_schema(part) for word, part in schema.items() if word != "title" or not isinstance(part, str)
    }
    if isinstance(pattern := cleaned.get("pattern"), str):
        cleaned["pattern"] = to_json_pattern(pattern)
    if isinstance(about := cleaned.get("description"), str):
        cleaned["description"] = re.sub(r"\s+", " ", about).strip()
    if cleaned.get("type") == "object" and "properties" not in cleaned:
        cleaned.setdefault("additionalProperties", True)  # otherwise generators make it an object without keys
    return cleaned


def _apply_published_names(schema: Any) -> Any:
    if isinstance(schema, list):
        return [_apply_published_names(part) for part in schema]
    if not isinstance(schema, dict):
        return schema
    renamed = {word: _apply_published_names(part) for word, part in schema.items()}
    if isinstance(reference := renamed.get("$ref"), str):
        place, _, name = reference.rpartition("/")
        renamed["$ref"] = f"{place}/{_PUBLISHED_NAMES.get(name, name)}"
    return renamed


def _remove_null(schema: Schema) -> Schema:
    """Remove null from a query parameter's schema, since a query expresses null by omission."""
    options = [option for option in schema.get("anyOf", ()) if option != {"type": "null"}]
    rest = {word: part for word, part in schema.items() if word != "anyOf" and (word != "default" or part is not None)}
    if len(options) == 1:
        return {**options[0], **rest}
    return rest | ({"anyOf": options} if options else {})


def _find_referenced_schemas(within: Any, schemas: dict[str, Schema]) -> set[str]:
    names: set[str] = set()
    waiting = [within]
    while waiting:
        part = waiting.pop()
        if isinstance(part, dict):
            name = str(part.get("$ref", "")).removeprefix("#/components/schemas/")
            if name in schemas and name not in names:
                names.add(name)
                waiting.append(schemas[name])
            waiting.extend(part.values())
        elif isinstance(part, list):
            waiting.extend(part)
    return names
