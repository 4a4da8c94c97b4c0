"""The REST application: from a request's bytes to an operation and back."""

import asyncio
import logging
from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from starlette.types import Receive, Scope, Send

from cortex.app import App
from cortex.errors import CortexError, Internal, NotFound, RevisionConflict, Unavailable
from cortex.ops.catalog import MEMORY_OPERATIONS, load_operations
from cortex.ops.consistency import is_linearizable
from cortex.ops.context import Context
from cortex.ops.idempotency import IdempotentRequests
from cortex.ops.invoke import invoke, permit
from cortex.ops.operation import Request
from cortex.server import problems
from cortex.server.authentication import Authenticator
from cortex.server.body_budget import replay_first
from cortex.server.headers import headers_of
from cortex.server.http1 import LEFT, READING
from cortex.server.problems import HttpError
from cortex.server.request_info import CLIENT_LEFT, request_info
from cortex.server.rest import bodies, file_requests, responses
from cortex.server.rest.deadlines import Deadlines
from cortex.server.rest.response_cache import ResponseCache
from cortex.server.rest.responses import EncodedResponse
from cortex.server.rest.routes import BY_QUERY, HttpRoute, RouteTable, declared_routes

if TYPE_CHECKING:
    from cortex.server.rest.sync import SyncRoute

SYNC_PATH = "/v1/sync"
# The one route that a removed member still answers, since it is how monitoring learns of the removal.
_CLUSTER_STATUS_PATH = "/v1/cluster/status"

logger = logging.getLogger("cortex.rest.rest")


class Rest:
    """Answers `/v1/…` for callers with an API key."""

    def __init__(self, app: App, authenticator: Authenticator) -> None:
        self._app = app
        self._authenticator = authenticator
        self._carrier = file_requests.FileRequestHandler(app)
        routes = declared_routes(MEMORY_OPERATIONS)
        self._table = RouteTable(routes)
        self._route_of = {route.operation.request: route for route in routes}
        self._repeats = IdempotentRequests()
        self._repeated = ResponseCache(app.context)
        self._deadlines = Deadlines(app.context.settings.serve_deadline_ms / 1_000)

    @cached_property
    def _code_table(self) -> RouteTable:
        return RouteTable(declared_routes(load_operations()[len(MEMORY_OPERATIONS) :]))

    @cached_property
    def _sync(self) -> "SyncRoute":
        from cortex.server.rest.sync import SyncRoute  # a node without devices never loads the exchange

        return SyncRoute()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        known, whole, body = None, True, b""
        if self._repeated.has_body(scope):
            first = await receive()
            whole, body, receive = not first.get("more_body"), first.get("body", b""), replay_first(first, receive)
        if whole:
            known = self._repeated.get(scope, body, request_info(scope))
        if known is None:
            await self._look(scope, receive, send)
        else:
            await _send(known, scope, send)

    async def _look(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer what was not asked a moment ago."""
        headers = headers_of(scope["headers"])
        task = self._deadlines.begin()
        try:
            reply = await self._reply(scope, headers, receive, send)
        except CortexError as error:
            # What a client made a condition of is told as HTTP has it.
            status = 412 if isinstance(error, RevisionConflict) and "if-match" in headers else None
            answer = problems.response(scope, error, status)
        except asyncio.CancelledError as ended:
            if ended.args == (LEFT,):
                task.uncancel()
                request_info(scope).status = CLIENT_LEFT
                return
            if not self._deadlines.over(task):
                raise
            answer = problems.response(scope, _late(self._app.context.settings.serve_deadline_ms))
        except Exception:  # whatever an operation raises is logged here, and the client told that it failed
            logger.exception("%s %s failed", request_info(scope).method, request_info(scope).route)
            answer = problems.response(scope, Internal("the request failed", "the node's log has the details"))
        else:
            if reply is not None:
                await _send(reply, scope, send)
            return
        finally:
            self._deadlines.finish(task)
        await answer(scope, receive, send)

    async def _reply(
        self, scope: Scope, headers: Mapping[str, str], receive: Receive, send: Send
    ) -> EncodedResponse | None:
        """The answer; None where it is sent already, with files."""
        method, seen = scope["method"], request_info(scope)
        if method == "OPTIONS":
            return _options(self._match_path(scope)[0])
        admitted = self._authenticator.admit(headers, allow_stale=scope["path"] == _CLUSTER_STATUS_PATH)
        seen.key = admitted.grant.key
        if scope["path"] == SYNC_PATH and method == "POST":
            seen.route = SYNC_PATH
            self._deadlines.finish(asyncio.current_task())  # a message is bounded, and a device's line may be slow
            return await self._sync.answer(self._authenticator.context(admitted, headers, "rest"), headers, receive)
        route, given = self._find_route(scope)
        seen.route = route.path
        context = self._authenticator.context(admitted, headers, "rest")
        permit(context.caller.grant, route.operation)  # before anything is read for it
        if not route.timed:
            self._deadlines.finish(asyncio.current_task())
        if route.carries:
            await self._carrier.answer(context, route, given, headers, scope, receive, send)
            return None
        body = b"" if route.method in BY_QUERY else await bodies.read(headers, receive)
        if route.operation.effect == "read":
            scope[READING] = asyncio.current_task()
        request = route.read(_conditioned(route, given, headers), scope["query_string"], body)
        # A store with `batch` is a request of another route.
        route = route if type(request) is route.operation.request else self._route_of[type(request)]
        answer = await self._run(route, request, context, headers.get("idempotency-key"))
        if route.method == "GET":
            reply = responses.get_response(route.form, scope["path"], scope["query_string"], headers, answer)
        else:
            reply = responses.change_response(route.form, answer)
        if route.operation.effect == "read" and method != "HEAD" and not is_linearizable(request):
            self._repeated.put(scope, body, admitted, route, answer, reply)
        return reply

    def _match_path(self, scope: Scope) -> tuple[dict[str, HttpRoute], dict[str, str]]:
        methods, given = self._table.find(scope["path"], scope["raw_path"])
        return (methods, given) if methods else self._code_table.find(scope["path"], scope["raw_path"])

    def _find_route(self, scope: Scope) -> tuple[HttpRoute, dict[str, str]]:
        """The route of a request, and the fields in its path."""
        methods, given = self._match_path(scope)
        route = methods.get("GET" if scope["method"] == "HEAD" else scope["method"])
        if route is None:
            raise _nowhere(scope["method"], scope["path"], methods)
        return route, given

    async def _run(self, route: HttpRoute, request: Request[Any], context: Context, name: str | None) -> Struct:
        """The operation's answer; that of the first time to a change which its client sends again under one name."""
        if name is None or route.method != "POST" or route.operation.effect != "write":
            return await invoke(context, route.operation, request, decoded=True)
        return await self._repeats.call(context, route.operation, request, route.path, name)


async def _send(reply: EncodedResponse, scope: Scope, send: Send) -> None:
    await send({"type": "http.response.start", "status": reply.status, "headers": reply.headers})
    await send({"type": "http.response.body", "body": b"" if scope["method"] == "HEAD" else reply.body})


def _conditioned(route: HttpRoute, given: dict[str, Any], headers: Mapping[str, str]) -> dict[str, Any]:
    """What a request says outside of its query and body: also the revision that it wants to change."""
    condition = headers.get("if-match")
    if condition is None or not route.conditional:
        return given
    revision = responses.revision(condition)
    return given if revision is None else {**given, "if_revision": revision}


def _options(methods: Mapping[str, HttpRoute]) -> EncodedResponse:
    return EncodedResponse(204, [(b"allow", _allowed(methods).encode())], b"")


def _nowhere(method: str, path: str, methods: Mapping[str, HttpRoute]) -> CortexError:
    told = f"there is no {method[:20]} {path[:200]}"
    if path == SYNC_PATH:
        return HttpError(told, "there is POST", status=405, allow="POST")
    if not methods:
        return NotFound(told, "/docs lists what there is")
    return HttpError(told, f"there is {_allowed(methods)}", status=405, allow=_allowed(methods))


def _allowed(methods: Mapping[str, HttpRoute]) -> str:
    return ", ".join([*methods, *(["HEAD"] if "GET" in methods else []), "OPTIONS"])


def _late(deadline_ms: int) -> CortexError:
    return Unavailable(
        f"the request took longer than {deadline_ms} ms",
        "ask for less; a change may have been made all the same, so look before you send it again",
        retry_after_ms=1_000,
    )
