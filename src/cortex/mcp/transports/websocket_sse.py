"""The transports with one connection per session: WebSocket, and the older HTTP+SSE transport."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import anyio
from mcp.server.lowlevel import Server
from mcp.shared.message import ServerMessageMetadata
from mcp.types import JSONRPCMessage
from starlette.types import Receive, Scope, Send

from cortex.base import limits
from cortex.errors import CortexError, Invalid, NotFound
from cortex.mcp import jsonrpc
from cortex.mcp.jsonrpc import MessageBatch
from cortex.mcp.transports import http_body
from cortex.mcp.transports.authentication import IncomingMessage, McpAuthenticator, OpenConnections
from cortex.mcp.transports.http_body import EventStream, Outbox
from cortex.mcp.transports.sdk_stream import Channel
from cortex.server.body_budget import BodyBudget

# The time for which calls may continue after their event stream was cut.
MCP_FINISH_SECONDS = 300

_SUBPROTOCOL = "mcp"
# WebSocket close codes: going away, policy violation, and message too big.
_GOING = 1001
_REFUSED = 1008
_TOO_LONG = 1009


class McpConversation:
    """A channel, and the incoming message that started it."""

    def __init__(self, incoming: IncomingMessage, send: Callable[[jsonrpc.Outgoing], Awaitable[None]]) -> None:
        self.incoming = incoming
        self._send = send
        self._channel = Channel(lambda item: send(item.message))

    async def run(self, server: Server[Any]) -> None:
        await self._channel.run(server)

    async def submit(self, message: JSONRPCMessage | MessageBatch, incoming: IncomingMessage) -> None:
        """Submit a client's message. Raises NotAMessage, or anyio's stream errors if the server has stopped."""
        context = incoming.join_session(self.incoming)
        if isinstance(message, MessageBatch):
            await self._channel.feed_batch(message, self._send, context)
        else:
            await self._channel.feed(message, ServerMessageMetadata(request_context=context))

    async def finish_calls(self) -> None:
        with anyio.move_on_after(MCP_FINISH_SECONDS):
            await self._channel.drain()

    def close(self) -> None:
        self._channel.close()
        self.incoming.leave()


class WebSocketTransport:
    """MCP over WebSocket, with one JSON-RPC message per frame."""

    def __init__(self, server: Server[Any], authenticator: McpAuthenticator, connections: OpenConnections) -> None:
        self._server = server
        self._authenticator = authenticator
        self._connections = connections

    async def serve(self, incoming: IncomingMessage, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one connection. Closing it cancels the running calls."""
        offered = _SUBPROTOCOL if _SUBPROTOCOL in scope.get("subprotocols", ()) else None
        closing: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        async def deliver(message: jsonrpc.Outgoing) -> None:
            if not closing.done():
                await send({"type": "websocket.send", "text": jsonrpc.encode(message).decode()})

        def end(code: int = _REFUSED) -> None:
            if not closing.done():
                closing.set_result(code)

        conversation = McpConversation(incoming, deliver)
        connection = self._connections.begin(incoming, end)
        await receive()  # consume the connect event, but only after `begin` has accepted the connection
        serving = asyncio.ensure_future(conversation.run(self._server))
        reading = asyncio.ensure_future(self._read(conversation, receive, send))
        try:
            await send({"type": "websocket.accept", "subprotocol": offered})
            parts: set[asyncio.Future[Any]] = {reading, closing, serving}
            await asyncio.wait(parts, return_when=asyncio.FIRST_COMPLETED)
            code = reading.result() if reading.done() else closing.result() if closing.done() else _GOING
            end(code or _GOING)
            if code is not None:
                await send({"type": "websocket.close", "code": code})
        finally:
            connection.leave()
            conversation.close()
            reading.cancel()
            serving.cancel()
            await asyncio.wait({reading, serving})

    async def _read(self, conversation: McpConversation, receive: Receive, send: Send) -> int | None:
        """Read messages. Return None if the client disconnects, or a close code if the server must close the socket."""
        admit = partial(self._authenticator.reauthenticate, conversation.incoming)
        while (event := await receive())["type"] == "websocket.receive":
            data = event.get("bytes") or (event.get("text") or "").encode()
            if len(data) > limits.MCP_LINE_BYTES_MAX:
                return _TOO_LONG
            message: JSONRPCMessage | MessageBatch | None = None
            try:
                message = jsonrpc.read_message_or_batch(data)
                admit()
                jsonrpc.apply_rate_limit(message, admit)
                await conversation.submit(message, conversation.incoming)
            except jsonrpc.NotAMessage as error:
                await send({"type": "websocket.send", "text": jsonrpc.encode(error.answer).decode()})
            except CortexError as error:
                if error.kind == "unauthenticated":
                    return _REFUSED
                # After an error such as a rate limit, only this message is rejected and the connection stays open.
                refusal = jsonrpc.refuse_all(error, message)
                await send({"type": "websocket.send", "text": jsonrpc.encode(refusal).decode()})
            except anyio.ClosedResourceError, anyio.BrokenResourceError:
                return _GOING
        return None


class SseTransport:
    """The transport of version 2024-11-05. A GET opens the stream, and the first event gives the URL to post to."""

    def __init__(self, server: Server[Any], authenticator: McpAuthenticator, connections: OpenConnections) -> None:
        self._authenticator = authenticator
        self._server = server
        self._connections = connections
        self._open: dict[str, McpConversation] = {}

    async def stream(self, incoming: IncomingMessage, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one event stream. Running calls continue if it is cut."""
        outbox = Outbox()
        name = secrets.token_urlsafe(24)

        async def deliver(message: jsonrpc.Outgoing) -> None:
            outbox.put(message)

        finishing = anyio.CancelScope()

        def end() -> None:
            outbox.put(None)
            finishing.cancel()

        conversation = McpConversation(incoming, deliver)
        connection = self._connections.begin(incoming, end)
        self._open[name] = conversation
        serving = asyncio.ensure_future(conversation.run(self._server))
        try:
            stream = EventStream(send, receive)
            await stream.begin()
            base_path = scope["path"].rstrip("/").rpartition("/")[0]
            await stream.send_event(f"{base_path}/messages?session_id={name}".encode(), "endpoint")
            if not await stream.follow(outbox):
                del self._open[name]
                with finishing:
                    await conversation.finish_calls()
        finally:
            self._open.pop(name, None)
            connection.leave()
            conversation.close()
            serving.cancel()
            await asyncio.wait({serving})

    async def post(self, incoming: IncomingMessage, name: str | None, receive: Receive, send: Send) -> None:
        """Accept one message for an open stream. Raises CortexError or NotAMessage if it is rejected."""
        if name is None:
            raise Invalid("the URL has no session_id", "post to the URL in the stream's first event")
        conversation = self._open.get(name)
        if conversation is None or conversation.incoming.key != incoming.key:
            raise NotFound(f"unknown stream {name[:64]!r}", "open a new stream")
        try:
            with BodyBudget() as body:
                message = jsonrpc.read_message_or_batch(await http_body.read(receive, body))
                jsonrpc.apply_rate_limit(message, partial(self._authenticator.reauthenticate, incoming))
                await conversation.submit(message, incoming)
        except anyio.ClosedResourceError, anyio.BrokenResourceError:
            raise NotFound(f"the stream {name[:64]!r} has ended", "open a new stream") from None
        await http_body.answer(send, 202)
