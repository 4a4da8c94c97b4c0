"""The REST routes on PostgreSQL, and the refusal of all other paths."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any
from urllib.parse import unquote

from msgspec import Struct
from starlette.types import Receive, Scope, Send

from cortex.admin.health import health
from cortex.dispatch.catalog import MEMORY_OPERATIONS
from cortex.errors import NotFound
from cortex.ops.context import Caller
from cortex.ops.operation import Request
from cortex.postgres.operations import ALL_USERS_REQUESTS, KEY_REQUESTS, is_supported
from cortex.postgres.store import PostgresStore, admit_caller
from cortex.server import problems
from cortex.server.authentication import create_caller
from cortex.server.http1 import READING
from cortex.server.overload import REST_REFUSAL
from cortex.server.postgres.admission import Lookups, OverloadError, RequestQueue
from cortex.server.request_info import AGENT, FOR_MODEL, read_project, request_info
from cortex.server.rest import bodies, responses
from cortex.server.rest.app import RestBase, add_revision_condition, build_options_response
from cortex.server.rest.responses import EncodedResponse
from cortex.server.rest.routes import BY_QUERY, HttpRoute, RouteTable, build_routes

SERVED_OPERATIONS = tuple(
    operation for operation in MEMORY_OPERATIONS if is_supported(operation) or operation is health
)


class PostgresRest(RestBase):
    """The ASGI app for `/v1/…`. It caches no responses, because other servers write too."""

    def __init__(self, store: PostgresStore, lookups: Lookups, queue: RequestQueue) -> None:
        super().__init__(store.settings.serve_deadline_ms)
        self._store = store
        self._lookups = lookups
        self._queue = queue
        # The table also has the unsupported routes, so that they get the same error as in Python.
        routes = build_routes(MEMORY_OPERATIONS)
        self._table = RouteTable(routes)
        self._route_of = {route.operation.request: route for route in routes}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._handle_uncached(scope, receive, send)

    def _match_path(self, scope: Scope) -> tuple[dict[str, HttpRoute], dict[str, str]]:
        methods, path_fields = self._table.find(scope["path"], scope["raw_path"])
        if not methods:
            raise _make_no_path_error(scope)
        return methods, path_fields

    async def _reply(
        self, scope: Scope, headers: Mapping[str, str], receive: Receive, send: Send
    ) -> EncodedResponse | None:
        if scope["method"] == "OPTIONS":
            return build_options_response(self._match_path(scope)[0])
        try:
            return await self._run_route(scope, headers, receive)
        except OverloadError:
            await REST_REFUSAL.send(scope, send)
            return None

    async def _run_route(self, scope: Scope, headers: Mapping[str, str], receive: Receive) -> EncodedResponse:
        route, path_fields = self._find_route(scope)
        request_info(scope).route = route.path
        if self._queue.is_full() and not _skips_queue(route):
            raise OverloadError  # before the lookup and the body, which take time from the accepted requests
        caller = admit_caller(await self._authenticate(scope, headers), route.operation)
        if not route.has_deadline:
            self._deadlines.finish(asyncio.current_task())
        body = b"" if route.method in BY_QUERY else await bodies.read(headers, receive)
        if route.operation.effect == "read":
            scope[READING] = asyncio.current_task()
        request = route.read(add_revision_condition(route, path_fields, headers), scope["query_string"], body)
        if type(request) is not route.operation.request:  # a store request with `batch`
            route = self._route_of[type(request)]
        response = await self._call_store(route, request, caller, headers)
        if route.method == "GET":
            return responses.encode_get_response(route.form, scope["path"], scope["query_string"], headers, response)
        return responses.encode_write_response(route.form, response)

    async def _authenticate(self, scope: Scope, headers: Mapping[str, str]) -> Caller:
        admitted = await self._lookups.admit(headers)
        request_info(scope).key = admitted.grant.key
        agent = unquote(headers.get(AGENT, ""))
        caller = create_caller(self._store.caller, admitted, agent, read_project(headers), "rest")
        return replace(caller, for_model=FOR_MODEL in headers)

    async def _call_store(
        self, route: HttpRoute, request: Request[Any], caller: Caller, headers: Mapping[str, str]
    ) -> Struct:
        key = headers.get("idempotency-key") if route.method == "POST" else None

        async def call() -> Struct:
            response: Struct = await self._store.call(request, caller, decoded=True, idempotency_key=key)
            return response

        if _skips_queue(route):
            return await call()
        return await self._queue.run_in_turn(_name_queue(route, request, caller), call)


async def refuse_path(scope: Scope, receive: Receive, send: Send) -> None:
    await problems.build_response(scope, _make_no_path_error(scope))(scope, receive, send)


def _skips_queue(route: HttpRoute) -> bool:
    """Check whether the route manages API keys. An admin must be able to revoke the one that causes an overload."""
    return route.operation.request in KEY_REQUESTS and route.operation.scope == "admin"


def _name_queue(route: HttpRoute, request: Request[Any], caller: Caller) -> str:
    if route.operation.request in ALL_USERS_REQUESTS:
        return route.operation.name
    return request.choose_default_project(caller.project)


def _make_no_path_error(scope: Scope) -> NotFound:
    return NotFound(
        f"there is no {scope['method'][:20]} {scope['path'][:200]} on this server, which uses PostgreSQL and holds"
        " only an application's users",
        "/docs lists its routes; MCP and all other routes need a server on SQLite",
        reason="unsupported_operation",
    )
