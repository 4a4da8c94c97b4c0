"""Refusal of new requests while the accepted ones wait too long, usually before authentication and decoding."""

import asyncio
import time
from collections import defaultdict, deque
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial

import msgspec
from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.base import limits
from cortex.base.queue_pace import QueuePace
from cortex.db.database import Database
from cortex.errors import Unavailable
from cortex.memory.background import bounded_call
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.ops.users.requests import RecallUser, SearchUser
from cortex.ops.permissions import Permissions
from cortex.server import problems
from cortex.server.body_budget import replay_first
from cortex.server.request_info import decode_headers, request_info

SEARCHES = (SearchFacts, SearchUser, Recall, RecallUser)
# Searches of one mode that run at once. This is enough to keep the embedder's threads and the readers busy.
SEARCHES_RUNNING_MAX = bounded_call.APART_MAX

_make_refusal = partial(
    Unavailable,
    "the server is overloaded, so it did not run the request",
    "try again",
    retry_after_ms=1_000,
    reason="overloaded",
)
_OVERLOADED = _make_refusal()
_JSON_RPC_INTERNAL_ERROR = -32603

# A request that is not cached needs about four iterations of the event loop, so each may take a quarter of the wait.
_BATCH_SECONDS_MAX = limits.OVERLOAD_WAIT_MS / 1_000 / 4
# A burst, or one long step, causes a single slow batch.
_SLOW_BATCHES_MIN = 2


class OverloadResponse:
    """A response with status 503. It is encoded only once, because every refusal takes time from accepted requests."""

    def __init__(self, body: bytes, media_type: str) -> None:
        self._body = body
        headers = {
            "content-type": media_type,
            "content-length": str(len(body)),
            "cache-control": "no-store",
            "x-content-type-options": "nosniff",
            **problems.build_error_headers(_OVERLOADED),
        }
        self._headers = [(name.encode(), value.encode()) for name, value in headers.items()]

    async def send(self, scope: Scope, send: Send) -> None:
        info = request_info(scope)
        info.error = _OVERLOADED.kind
        info.is_refused = True
        await send({"type": "http.response.start", "status": 503, "headers": self._headers})
        await send({"type": "http.response.body", "body": b"" if scope["method"] == "HEAD" else self._body})


def _encode_json_rpc_error(error: Unavailable) -> bytes:
    details = {"code": _JSON_RPC_INTERNAL_ERROR, "message": f"{error.kind}: {error}"}
    return msgspec.json.encode({"jsonrpc": "2.0", "id": None, "error": details})


REST_REFUSAL = OverloadResponse(problems.encode_problem(_OVERLOADED), problems.MEDIA_TYPE)
_MCP_REFUSAL = OverloadResponse(_encode_json_rpc_error(_OVERLOADED), "application/json")


class LoopPace:
    """Detects requests that wait for the event loop. They are in no queue, but start together in one iteration."""

    def __init__(self) -> None:
        self._requests = 0
        self._started_at = 0.0
        self._slow_batches = 0
        self._ended_at = 0.0

    def record_request(self) -> None:
        if not self._requests:
            self._started_at = time.monotonic()
            asyncio.get_running_loop().call_soon(self._end_batch)
        self._requests += 1

    def is_overloaded(self) -> bool:
        now = self._started_at if self._requests else time.monotonic()
        if now - self._ended_at > limits.OVERLOAD_WAIT_MS / 1_000:
            self._slow_batches = 0
        return self._slow_batches >= _SLOW_BATCHES_MIN

    def _end_batch(self) -> None:
        self._ended_at = time.monotonic()
        if self._requests > limits.OVERLOAD_WAITING_MIN and self._ended_at - self._started_at > _BATCH_SECONDS_MAX:
            self._slow_batches += 1
        else:
            self._slow_batches = 0
        self._requests = 0


class SearchQueue:
    """A limit on running searches. The others wait here, where they delay no other work and can still be refused.

    A burst arrives before any queue has a pace. Its end is refused once the first searches have shown the pace.
    """

    def __init__(self) -> None:
        self._running = 0
        self._waiting: deque[asyncio.Future[bool]] = deque()
        self._pace = QueuePace()

    def is_overloaded(self) -> bool:
        return self._pace.is_overloaded(len(self._waiting) + 1)

    async def __aenter__(self) -> None:
        if self._running < SEARCHES_RUNNING_MAX:
            self._running += 1
            return
        turn = asyncio.get_running_loop().create_future()
        self._waiting.append(turn)
        try:
            is_admitted = await asyncio.shield(turn)
        except asyncio.CancelledError:
            if not turn.done():
                self._waiting.remove(turn)
            elif turn.result():
                await self.__aexit__()
            raise
        if not is_admitted:
            raise _make_refusal()

    async def __aexit__(self, *_error: object) -> None:
        if self._waiting:
            self._waiting.popleft().set_result(True)
        else:
            self._running -= 1
        self._pace.record_start(len(self._waiting))
        while self._pace.is_overloaded(len(self._waiting)):
            self._waiting.pop().set_result(False)


class OverloadGuard:
    """The decision whether to refuse a request, from the queues that it would wait in."""

    def __init__(self, database: Database, is_owner: Callable[[Mapping[str, str]], bool]) -> None:
        self._database = database
        self._is_owner = is_owner
        # Each mode has its own queue, so that a full-text search does not wait for a slow model.
        self._searches: defaultdict[str, SearchQueue] = defaultdict(SearchQueue)
        self.loop_pace = LoopPace()

    def should_refuse(self, scope: Scope, *, may_write: bool = True, may_embed: bool = True) -> bool:
        is_overloaded = self._is_overloaded(may_write=may_write, may_embed=may_embed)
        # The owner's commands and hooks use the server only as a shortcut to the database, and do not retry.
        return is_overloaded and not self._is_owner(decode_headers(scope["headers"]))

    def refuse_if_overloaded(self, *, may_write: bool) -> None:
        if self._is_overloaded(may_write=may_write, may_embed=True):
            raise _make_refusal()

    def take_turn(self, request: object, grant: Permissions) -> AbstractAsyncContextManager[None]:
        """Return the block in which to run a request. Entering it raises Unavailable if the wait would be too long."""
        if grant.key is not None and isinstance(request, SEARCHES):
            return self._searches[request.mode if request.query else "text"]
        return nullcontext()

    def _is_overloaded(self, *, may_write: bool, may_embed: bool) -> bool:
        return (
            self.loop_pace.is_overloaded()
            or self._database.are_reads_overloaded()
            or (may_embed and bounded_call.is_overloaded())
            or (may_embed and any(map(SearchQueue.is_overloaded, self._searches.values())))
            or (may_write and self._database.are_writes_overloaded())
        )


class ToolCallGuard:
    """Middleware that refuses tool calls to `/mcp`. A client whose handshake is refused would drop the server."""

    def __init__(self, mcp: ASGIApp, guard: OverloadGuard) -> None:
        self._mcp = mcp
        self._guard = guard

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self._guard.loop_pace.record_request()
        if scope.get("method") == "POST" and self._guard.should_refuse(scope):
            first = await receive()
            # Decoding the message would cost more than the rest of the refusal.
            if b'"tools/call"' in first.get("body", b""):
                await _MCP_REFUSAL.send(scope, send)
                return
            receive = replay_first(first, receive)
        await self._mcp(scope, receive, send)
