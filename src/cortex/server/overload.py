"""Refusal of new requests while the accepted ones wait too long. It comes before authentication and decoding."""

import asyncio
import time

import msgspec
from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.base import limits
from cortex.db.database import Database
from cortex.errors import Unavailable
from cortex.memory.background import bounded_call
from cortex.server import problems
from cortex.server.authentication import Authenticator
from cortex.server.body_budget import replay_first
from cortex.server.headers import decode_headers
from cortex.server.request_info import request_info

_OVERLOADED = Unavailable(
    "the server is overloaded, so it did not run the request", "try again", retry_after_ms=1_000, reason="overloaded"
)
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
            if self._started_at - self._ended_at > limits.OVERLOAD_WAIT_MS / 1_000:
                self._slow_batches = 0
        self._requests += 1

    def is_overloaded(self) -> bool:
        return self._slow_batches >= _SLOW_BATCHES_MIN

    def _end_batch(self) -> None:
        self._ended_at = time.monotonic()
        if self._requests > limits.OVERLOAD_WAITING_MIN and self._ended_at - self._started_at > _BATCH_SECONDS_MAX:
            self._slow_batches += 1
        else:
            self._slow_batches = 0
        self._requests = 0


class OverloadGuard:
    """The decision whether to refuse a request, from the queues that it would wait in."""

    def __init__(self, database: Database, authenticator: Authenticator) -> None:
        self._database = database
        self._authenticator = authenticator
        self.loop_pace = LoopPace()

    def should_refuse(self, scope: Scope, *, may_write: bool = True, may_embed: bool = True) -> bool:
        is_overloaded = (
            self.loop_pace.is_overloaded()
            or self._database.are_reads_overloaded()
            or (may_embed and bounded_call.is_overloaded())
            or (may_write and self._database.are_writes_overloaded())
        )
        # The owner's commands and hooks use the server only as a shortcut to the database, and do not retry.
        return is_overloaded and not self._authenticator.is_owner(decode_headers(scope["headers"]))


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
