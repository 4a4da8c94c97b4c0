"""The ASGI application for MCP's network transports. The path and the first request select the transport."""

import asyncio
from contextlib import AsyncExitStack
from typing import Any
from urllib.parse import parse_qs

import anyio
from mcp.server.lowlevel import Server
from mcp.server.streamable_http_manager import StreamableHTTPSessionManager
from mcp.types.version import HANDSHAKE_PROTOCOL_VERSIONS
from starlette.types import Receive, Scope, Send

from cortex.app import App
from cortex.base import limits
from cortex.base.system import server_state
from cortex.errors import CortexError, Invalid
from cortex.mcp import jsonrpc
from cortex.mcp.calling import Calling, to_protocol_error
from cortex.mcp.reading_tools import READING_TOOLS
from cortex.mcp.server import build
from cortex.mcp.session import ClientSession
from cortex.mcp.transports import http_body
from cortex.mcp.transports.authentication import (
    INCOMING,
    ApiKeyAuthenticator,
    IncomingMessage,
    McpAuthenticator,
    OpenConnections,
    get_incoming,
)
from cortex.mcp.transports.http_sessions import SESSION, VERSION, HttpSessions
from cortex.mcp.transports.websocket_sse import SseTransport, WebSocketTransport
from cortex.server.authentication import Authenticator
from cortex.server.body_budget import BodyBudget, replay_first
from cortex.server.request_info import request_info


class McpHttpApp:
    """The MCP endpoints: `/mcp` (Streamable HTTP and WebSocket), `/sse` and `/messages`."""

    def __init__(self, server: Server[Any], authenticator: McpAuthenticator, *, small: bool = False) -> None:
        self._server = server
        self._authenticator = authenticator
        self._connections = OpenConnections(authenticator.still_valid, small=small)
        self._streams = SseTransport(server, authenticator, self._connections)
        self._sockets = WebSocketTransport(server, authenticator, self._connections)
        self._closing = asyncio.Event()
        self._ready: asyncio.Future[tuple[HttpSessions, StreamableHTTPSessionManager, StreamableHTTPSessionManager]] = (
            asyncio.get_running_loop().create_future()
        )
        # The SDK's contexts must be closed by the task that opened them.
        self._lifespan_task = asyncio.create_task(self._run_lifespan())

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            incoming = self._authenticator.authenticate(scope)
            request_info(scope).key = incoming.key
            if scope["type"] == "websocket":
                await self._sockets.serve(incoming, scope, receive, send)
            else:
                await self._serve_http(incoming, scope, receive, send)
        except CortexError as error:
            request_info(scope).error = error.kind
            await _send_refusal(scope, receive, send, error)
        except jsonrpc.NotAMessage as error:
            await http_body.answer(send, 400, jsonrpc.encode(error.answer))
        except http_body.ClientDisconnected:
            pass

    async def close(self) -> None:
        self._connections.end_all()
        self._closing.set()
        await self._lifespan_task

    async def _run_lifespan(self) -> None:
        async with AsyncExitStack() as stack:
            state = await stack.enter_async_context(self._server.lifespan(self._server))
            # The stateless protocol has two managers. Setting up a stream costs as much as a cached search, so quick
            # reads skip it.
            streaming, plain = (
                StreamableHTTPSessionManager(
                    self._server, stateless=True, json_response=plain, max_request_body_size=limits.MCP_LINE_BYTES_MAX
                )
                for plain in (False, True)
            )
            await stack.enter_async_context(streaming.run())
            await stack.enter_async_context(plain.run())
            sessions = _choose_sessions()(self._server, state, self._authenticator, self._connections)
            self._ready.set_result((sessions, streaming, plain))
            await self._closing.wait()

    async def _serve_http(self, incoming: IncomingMessage, scope: Scope, receive: Receive, send: Send) -> None:
        route = scope["path"].rstrip("/").rpartition("/")[2]
        version = incoming.headers.get(VERSION)
        handshake = version is None or version.strip() in HANDSHAKE_PROTOCOL_VERSIONS
        if not handshake and SESSION in incoming.headers:
            # Without a session the SDK checks the header.
            versions = ", ".join(HANDSHAKE_PROTOCOL_VERSIONS)
            raise Invalid(
                f"unsupported MCP-Protocol-Version {str(version)[:40]!r}", f"in a session, use one of {versions}"
            )
        if route in {"sse", "messages"} and server_state.current.is_shared:
            raise Invalid(
                "the SSE transport needs a single worker, but this server has several",
                "connect to /mcp, or start the server without --workers",
            )
        if route == "sse" and scope["method"] == "GET":
            await self._streams.stream(incoming, scope, receive, send)
            return
        if route == "messages":
            name = parse_qs(scope["query_string"].decode("latin-1")).get("session_id", [None])[-1]
            await self._streams.post(incoming, name, receive, send)
            return
        sessions, streaming, plain = self._ready.result() if self._ready.done() else await self._ready
        if handshake:
            await sessions.serve(incoming, scope, receive, send)
            return
        with BodyBudget() as budget:
            body = await http_body.read(receive, budget) if scope["method"] == "POST" else b""
            jsonrpc.check(body)
            name = incoming.headers.get("mcp-name", "").strip().replace(".", "_")
            quick = name in READING_TOOLS and b"progressToken" not in body
            replayed = replay_first({"type": "http.request", "body": body, "more_body": False}, receive)
            await self._serve_stateless(plain if quick else streaming, incoming, scope, replayed, send)

    async def _serve_stateless(
        self,
        modern: StreamableHTTPSessionManager,
        incoming: IncomingMessage,
        scope: Scope,
        receive: Receive,
        send: Send,
    ) -> None:
        """Serve a request of the stateless version, which may open a long-lived stream."""
        # The SDK compares header values with the message, and this server's parser does not trim their spaces.
        trimmed = [(name, value.strip(b" \t")) for name, value in scope["headers"]]
        scope = {**scope, "headers": trimmed, INCOMING: incoming}
        with anyio.CancelScope() as cancelling:
            connection = self._connections.begin(incoming, cancelling.cancel)
            try:
                await modern.handle_request(scope, receive, send)
            finally:
                connection.leave()


def _choose_sessions() -> type[HttpSessions]:
    if not server_state.current.is_shared:
        return HttpSessions
    from cortex.mcp.transports.http_handshakes import StatelessSessions  # a single process never imports it

    return StatelessSessions


async def _send_refusal(scope: Scope, receive: Receive, send: Send, error: CortexError) -> None:
    if scope["type"] == "websocket":
        await receive()
        await send({"type": "websocket.close", "code": 1008, "reason": error.kind})
    else:
        await http_body.refuse(send, error)


def build_http_app(app: App, authenticator: Authenticator) -> McpHttpApp:
    small = app.context.settings.edge_mode == "on"
    return McpHttpApp(build(_get_session), ApiKeyAuthenticator(app, authenticator), small=small)


def _get_session(calling: Calling) -> ClientSession:
    try:
        return get_incoming(calling).session
    except CortexError as error:  # the headers name an agent or a project that the API key does not allow
        raise to_protocol_error(error) from None
