"""The REST application, which decodes requests, runs operations and encodes their results."""

import asyncio
import logging
import re
from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from starlette.types import Message, Receive, Scope, Send

from cortex.admin.edge import ReadEdgeHealth, ReadEdgeMetrics
from cortex.app import App
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.dispatch.catalog import MEMORY_OPERATIONS, load_operations
from cortex.dispatch.confinement import confine
from cortex.dispatch.idempotency import IdempotentRequests
from cortex.dispatch.invoke import invoke, permit
from cortex.errors import CortexError, Internal, NotFound, RevisionConflict, Unavailable
from cortex.ledger import heads
from cortex.ledger.findings import UNFORESEEN
from cortex.memory.model import Fact
from cortex.memory.ops.facts.write import StoreFact
from cortex.memory.ops.search.hook_request import SelectHookFacts
from cortex.memory.ops.search.search import SearchResult, depends_only_on_cached_result
from cortex.memory.ops.users.requests import SearchUser
from cortex.memory.prompts.hook_query import HookFacts
from cortex.memory.recall.briefings import Briefing, Recalled
from cortex.ops.consistency import is_linearizable
from cortex.ops.context import Context
from cortex.ops.operation import Request
from cortex.server import problems
from cortex.server.authentication import Authenticator
from cortex.server.body_budget import replay_first
from cortex.server.http1 import LEFT, READING
from cortex.server.overload import REST_REFUSAL, SEARCHES
from cortex.server.problems import HttpError
from cortex.server.request_info import CLIENT_LEFT, FOR_MODEL, HEADS, HOOK, check_protocol, decode_headers, request_info
from cortex.server.rest import bodies, file_requests, responses
from cortex.server.rest.response_cache import ResponseCache
from cortex.server.rest.responses import EncodedResponse
from cortex.server.rest.routes import BY_QUERY, HttpRoute, RouteTable, build_routes
from cortex.sessions.activity.events import CORRECTION_TOOL, EventKind, FactRef, RecordedEvent, SentReply
from cortex.trust.ops.ledger.growth import list_heads
from cortex.trust.ops.people.api_keys import ListKeys
from cortex.trust.ops.people.people import ListPeople

if TYPE_CHECKING:
    from cortex.server.rest.sync import SyncRoute

SYNC_PATH = "/v1/sync"
# A sync message has the protocol number itself. A device's probe passes, since it would take a refusal for a wrong URL.
_ANY_PROTOCOL_PATHS = frozenset({SYNC_PATH, "/v1/hub/info"})
# The only route that a removed member still serves, so that monitoring can detect the removal.
_CLUSTER_STATUS_PATH = "/v1/cluster/status"
# An overloaded server still runs these, so that an admin can find the API key or person that causes the load.
_NEVER_REFUSED = frozenset({ListKeys, ListPeople, ReadEdgeHealth, ReadEdgeMetrics})
# The frequent requests that wait for the embedder.
_EMBEDDING = frozenset({*SEARCHES, StoreFact})

logger = logging.getLogger("cortex.rest.rest")

HEADS_REQUESTED = (HEADS.encode(), b"1")

_HOOK_HEADER = re.compile(r"([a-z0-9-]{1,64})(?: ([0-9a-f]{8}))?")


class RestBase(ABC):
    """The deadline, the routing and the error responses of a request, on SQLite and on PostgreSQL."""

    def __init__(self, deadline_ms: int) -> None:
        self._deadline_ms = deadline_ms
        self._deadlines = Deadlines(deadline_ms / 1_000)

    async def _handle_uncached(self, scope: Scope, receive: Receive, send: Send) -> None:
        headers = decode_headers(scope["headers"])
        task = self._deadlines.begin()
        try:
            if scope["path"] not in _ANY_PROTOCOL_PATHS:
                check_protocol(headers)
            reply = await self._reply(scope, headers, receive, send)
        except CortexError as error:
            request_info(scope).is_refused = error.reason == "overloaded"
            # HTTP requires 412 instead of 409 if the client sent If-Match.
            status = 412 if isinstance(error, RevisionConflict) and "if-match" in headers else None
            answer = problems.build_response(scope, error, status)
        except asyncio.CancelledError as ended:
            if ended.args == (LEFT,):
                task.uncancel()
                request_info(scope).status = CLIENT_LEFT
                return
            if not self._deadlines.uncancel_if_expired(task):
                raise
            answer = problems.build_response(scope, _make_deadline_error(self._deadline_ms))
        except Exception:  # log any unexpected error and return a generic 500
            logger.exception("%s %s failed", request_info(scope).method, request_info(scope).route)
            answer = problems.build_response(scope, Internal("the request failed", "the server's log has the details"))
        else:
            if reply is not None:
                await _send(reply, scope, send)
            return
        finally:
            self._deadlines.finish(task)
        await answer(scope, receive, send)

    def _find_route(self, scope: Scope) -> tuple[HttpRoute, dict[str, str]]:
        methods, path_fields = self._match_path(scope)
        route = methods.get("GET" if scope["method"] == "HEAD" else scope["method"])
        if route is None:
            raise _make_no_route_error(scope["method"], scope["path"], methods)
        return route, path_fields

    @abstractmethod
    async def _reply(
        self, scope: Scope, headers: Mapping[str, str], receive: Receive, send: Send
    ) -> EncodedResponse | None:
        """Return the response, or None if it was already sent."""

    @abstractmethod
    def _match_path(self, scope: Scope) -> tuple[dict[str, HttpRoute], dict[str, str]]:
        """Return the path's routes by method, and its field values."""


class Rest(RestBase):
    """The ASGI app for `/v1/…`, which requires an API key."""

    def __init__(self, app: App, authenticator: Authenticator) -> None:
        super().__init__(app.context.settings.serve_deadline_ms)
        self._authenticator = authenticator
        self._database = app.context.database
        self._file_handler = file_requests.FileRequestHandler(app)
        routes = build_routes(MEMORY_OPERATIONS)
        self._table = RouteTable(routes)
        self._route_of = {route.operation.request: route for route in routes}
        self._idempotent_requests = IdempotentRequests()
        self._response_cache = ResponseCache(app.context)
        self._overload = authenticator.overload

    @cached_property
    def _code_table(self) -> RouteTable:
        return RouteTable(build_routes(load_operations()[len(MEMORY_OPERATIONS) :]))

    @cached_property
    def _sync(self) -> SyncRoute:
        from cortex.server.rest.sync import SyncRoute  # imported late, as only a hub with devices needs it

        return SyncRoute()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if HEADS_REQUESTED in scope["headers"]:
            send = _add_heads(self._database, scope, send)
        cached = None
        first = await receive() if self._response_cache.needs_body(scope) else {}
        if not first.get("more_body"):
            cached = self._response_cache.get(scope, first.get("body", b""), request_info(scope))
        if cached is not None:  # even in overload, since a refusal would cost as much
            await _send(cached, scope, send)
            return
        if first:
            receive = replay_first(first, receive)
        self._overload.loop_pace.record_request()
        if self._should_refuse(scope):
            await REST_REFUSAL.send(scope, send)
        else:
            await self._handle_uncached(scope, receive, send)

    def _should_refuse(self, scope: Scope) -> bool:
        if not self._overload.should_refuse(scope):
            return False
        if scope["path"] == SYNC_PATH:
            request_info(scope).route = SYNC_PATH
            return self._overload.should_refuse(scope, may_embed=False)
        try:
            route, _ = self._find_route(scope)
        except CortexError:
            return False  # its own error needs no database
        request_info(scope).route = route.path
        operation = route.operation
        if operation.serving.changes_access or operation.request in _NEVER_REFUSED:
            return False
        return self._overload.should_refuse(
            scope, may_write=operation.effect == "write", may_embed=operation.request in _EMBEDDING
        )

    async def _reply(
        self, scope: Scope, headers: Mapping[str, str], receive: Receive, send: Send
    ) -> EncodedResponse | None:
        """Return the response, or None if it had files and was already sent."""
        method = scope["method"]
        info = request_info(scope)
        if method == "OPTIONS":
            return build_options_response(self._match_path(scope)[0])
        admitted = self._authenticator.admit(headers, allow_stale=scope["path"] == _CLUSTER_STATUS_PATH)
        info.key = admitted.grant.key
        if scope["path"] == SYNC_PATH and method == "POST":
            info.route = SYNC_PATH
            # sync messages are size-limited, and a device's link may be slow
            self._deadlines.finish(asyncio.current_task())
            return await self._sync.answer(
                self._authenticator.build_context(admitted, headers, "rest"), headers, receive
            )
        route, path_fields = self._find_route(scope)
        info.route = route.path
        context = self._authenticator.build_context(admitted, headers, "rest")
        permit(context.caller.grant, route.operation)  # check before reading the body
        if not route.has_deadline:
            self._deadlines.finish(asyncio.current_task())
        if route.carries:
            await self._file_handler.answer(context, route, path_fields, headers, scope, receive, send)
            return None
        body = b"" if route.method in BY_QUERY else await bodies.read(headers, receive)
        if route.operation.effect == "read":
            scope[READING] = asyncio.current_task()
        request = route.read(add_revision_condition(route, path_fields, headers), scope["query_string"], body)
        # A store request with `batch` decodes to another operation's request, so switch to that route.
        route = route if type(request) is route.operation.request else self._route_of[type(request)]
        async with self._overload.take_turn(request, admitted.grant):
            answer = await self._run(route, request, context, headers.get("idempotency-key"))
        if route.method == "GET":
            reply = responses.encode_get_response(route.form, scope["path"], scope["query_string"], headers, answer)
        else:
            reply = responses.encode_write_response(route.form, answer)
        sent = None if method == "HEAD" else _describe_reply(context, headers, request, answer)
        if sent is not None and context.sent is not None:
            context.sent.add(sent, context.now())
        if route.operation.effect == "read" and method != "HEAD" and not is_linearizable(request):
            is_key_unchanged = None
            if isinstance(request, SearchUser):
                context = confine(context, request.choose_default_project(context.caller.project))
                request = request.to_general()
            if depends_only_on_cached_result(context, request, answer):
                is_key_unchanged = self._authenticator.make_unchanged_check(admitted, headers)
            self._response_cache.put(scope, body, admitted, route, answer, reply, is_key_unchanged, sent)
        return reply

    def _match_path(self, scope: Scope) -> tuple[dict[str, HttpRoute], dict[str, str]]:
        methods, path_fields = self._table.find(scope["path"], scope["raw_path"])
        return (methods, path_fields) if methods else self._code_table.find(scope["path"], scope["raw_path"])

    async def _run(self, route: HttpRoute, request: Request[Any], context: Context, name: str | None) -> Struct:
        """Run the operation. A write that repeats an idempotency key gets the original result instead."""
        if name is None or route.method != "POST" or route.operation.effect != "write":
            return await invoke(context, route.operation, request, decoded=True)
        return await self._idempotent_requests.call(context, route.operation, request, route.path, name)


async def _send(reply: EncodedResponse, scope: Scope, send: Send) -> None:
    await send({"type": "http.response.start", "status": reply.status, "headers": reply.headers})
    await send({"type": "http.response.body", "body": b"" if scope["method"] == "HEAD" else reply.body})


def add_revision_condition(route: HttpRoute, path_fields: dict[str, Any], headers: Mapping[str, str]) -> dict[str, Any]:
    condition = headers.get("if-match")
    if condition is None or not route.conditional:
        return path_fields
    revision = responses.parse_if_match(condition)
    return path_fields if revision is None else {**path_fields, "if_revision": revision}


def build_options_response(methods: Mapping[str, HttpRoute]) -> EncodedResponse:
    return EncodedResponse(204, [(b"allow", _list_allowed_methods(methods).encode())], b"")


def _make_no_route_error(method: str, path: str, methods: Mapping[str, HttpRoute]) -> CortexError:
    message = f"there is no {method[:20]} {path[:200]}"
    if path == SYNC_PATH:
        return HttpError(message, "the allowed method is POST", status=405, allow="POST")
    if not methods:
        return NotFound(message, "/docs lists all routes", reason="unsupported_operation")
    error = HttpError(
        message,
        f"the allowed methods are {_list_allowed_methods(methods)}",
        status=405,
        allow=_list_allowed_methods(methods),
    )
    error.reason = "unsupported_operation"
    return error


def _list_allowed_methods(methods: Mapping[str, HttpRoute]) -> str:
    return ", ".join([*methods, *(["HEAD"] if "GET" in methods else []), "OPTIONS"])


def _make_deadline_error(deadline_ms: int) -> CortexError:
    return Unavailable(
        f"the request took longer than {deadline_ms} ms",
        "request less at once; a write may still have succeeded, so check before you send it again",
        retry_after_ms=1_000,
    )


# Request deadlines. All requests have the same time limit and so expire in order, which needs only one timer.


class Deadlines:
    """A timer that cancels tasks that run for too long. Use it on one event loop."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._ends: dict[asyncio.Task[Any], float] = {}
        self._over: set[asyncio.Task[Any]] = set()
        self._timer: asyncio.TimerHandle | None = None

    def begin(self) -> asyncio.Task[Any]:
        loop = asyncio.get_running_loop()
        task = asyncio.current_task(loop)
        assert task is not None, "a request is answered by a task"
        self._ends[task] = end = loop.time() + self._seconds
        if self._timer is None:
            self._timer = loop.call_at(end, self._cancel_expired, loop)
        return task

    def finish(self, task: asyncio.Task[Any] | None) -> None:
        if task is not None:
            self._ends.pop(task, None)
            self._over.discard(task)

    def uncancel_if_expired(self, task: asyncio.Task[Any]) -> bool:
        if task not in self._over:
            return False
        task.uncancel()
        return True

    def _cancel_expired(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = None
        now = loop.time()
        for task, end in list(self._ends.items()):
            if end > now:
                self._timer = loop.call_at(end, self._cancel_expired, loop)
                return
            del self._ends[task]
            self._over.add(task)
            task.cancel()


def _add_heads(database: Database, scope: Scope, send: Send) -> Send:
    """Wrap `send`. The heads are read after the operation, so they cover everything that its response shows."""

    async def send_with_heads(message: Message) -> None:
        if message["type"] == "http.response.start" and request_info(scope).key is not None:
            # The operation has run, so its response must be sent. The clone's next check reports a damaged ledger.
            with suppress(*UNFORESEEN):
                value = database.try_read_cached(_format_heads) or await database.read(_format_heads)
                message = {**message, "headers": [*message["headers"], (HEADS.encode(), value)]}
        await send(message)

    return send_with_heads


def _format_heads(tx: Tx) -> bytes:
    return heads.format_header(list_heads(tx)).encode()


def _describe_reply(ctx: Context, headers: Mapping[str, str], request: Struct, answer: Struct) -> SentReply | None:
    """Return the entry for a briefing, a hook's reply or a search result. Return None if nothing is to be recorded."""
    if not ctx.records_replies:
        return None
    facts: list[Fact | Recalled]
    kind: EventKind = "tool"
    tool = ""
    if isinstance(answer, SearchResult):
        tool = "search"
        facts = [fact for hit in answer.hits for fact in (hit.fact, *hit.later, *hit.context)]
    elif isinstance(answer, Briefing):
        tool = "recall"
        facts = list(answer.facts)
    elif isinstance(answer, HookFacts) and isinstance(request, SelectHookFacts):
        if request.received and request.prompt == "" and FOR_MODEL in headers:
            tool = CORRECTION_TOOL
        else:
            kind = _classify_hook(request)
        corrected = [correction.new for correction in answer.corrections if correction.new is not None]
        facts = [*answer.facts, *answer.named.values(), *corrected]
    else:
        return None
    refs = tuple(FactRef(one.id, one.revision, one.recorded_at) for one in facts if not is_user_project(one.project))
    if not refs:
        return None
    hook = _HOOK_HEADER.fullmatch(headers.get(HOOK, ""))
    agent, session = hook.groups("") if hook else (ctx.caller.actor, "")
    recipient = RecordedEvent(
        at="",
        kind=kind,
        client=agent,
        agent=agent,
        project="",
        source=session,
        has_key=True,
        tool=tool,
        person=ctx.caller.grant.person,
        person_name=ctx.caller.grant.key_name or "",
        is_shown=False,
    )
    return SentReply(recipient, refs)


def _classify_hook(request: SelectHookFacts) -> EventKind:
    if request.anchored:
        return "edit"
    return "briefing" if request.prompt is None else "prompt"
