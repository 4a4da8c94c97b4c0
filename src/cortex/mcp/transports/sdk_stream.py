"""The bounded message channel between one client and the SDK's server."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from types import TracebackType
from typing import Any, Self

import anyio
from mcp.server.connection import Connection
from mcp.server.lowlevel import Server
from mcp.server.runner import serve_connection, serve_loop
from mcp.shared.jsonrpc_dispatcher import JSONRPCDispatcher
from mcp.shared.message import ServerMessageMetadata, SessionMessage
from mcp.types import (
    INVALID_REQUEST,
    JSONRPCError,
    JSONRPCMessage,
    JSONRPCNotification,
    JSONRPCRequest,
    JSONRPCResponse,
    RequestId,
)

from cortex.mcp import jsonrpc
from cortex.mcp.jsonrpc import BATCH_VERSION, MessageBatch, SendAnswers
from cortex.mcp.transports.direct_calls import MCP_PENDING_MAX

Deliver = Callable[[SessionMessage], Awaitable[None]]


class Channel:
    """A pair of streams for the SDK. `deliver` sends each message to the client, in order."""

    def __init__(self, deliver: Deliver) -> None:
        self._send, self._receive = anyio.create_memory_object_stream[SessionMessage | Exception](0)
        self._deliver = deliver
        self._pending: set[RequestId] = set()
        # Maps each pending request of a batch to the callback that collects its response.
        self._batched: dict[RequestId, Callable[[JSONRPCMessage], Awaitable[None]]] = {}
        self._takes_batches = False
        self._room = asyncio.Event()
        self._idle = asyncio.Event()

    async def run(self, server: Server[Any]) -> None:
        await server.run(self._receive, _OutputStream(self), server.create_initialization_options())

    async def run_session(self, server: Server[Any], state: Any, session_id: str) -> None:
        await serve_loop(server, self._receive, _OutputStream(self), lifespan_state=state, session_id=session_id)

    def resume_session(self, server: Server[Any], state: Any, connection: Connection) -> Coroutine[Any, Any, None]:
        """Return a coroutine that serves a client whose handshake took place elsewhere."""
        self._takes_batches = connection.protocol_version == BATCH_VERSION
        dispatcher: JSONRPCDispatcher[Any] = JSONRPCDispatcher(self._receive, _OutputStream(self))
        return serve_connection(server, dispatcher, connection=connection, lifespan_state=state)

    async def feed(self, message: JSONRPCMessage, metadata: ServerMessageMetadata | None = None) -> None:
        """Submit a client's message.

        Raises anyio.ClosedResourceError or BrokenResourceError if the server has stopped.
        """
        if isinstance(message, JSONRPCRequest):
            while len(self._pending) >= MCP_PENDING_MAX:
                self._room.clear()
                await self._room.wait()
            self._pending.add(message.id)
            if message.method == "initialize":
                self._takes_batches = (message.params or {}).get("protocolVersion") == BATCH_VERSION
        elif isinstance(message, JSONRPCNotification) and message.method == "notifications/cancelled":
            self._mark_answered((message.params or {}).get("requestId"))
        await self._send.send(SessionMessage(message, metadata=metadata))

    async def feed_batch(self, batch: MessageBatch, send: SendAnswers, context: object = None) -> None:
        """Submit a batch. `send` gets all its responses at once, if it has any.

        Raises NotAMessage in a protocol version without batches, and the errors of `feed`.
        """
        if not self._takes_batches:
            raise jsonrpc.NotAMessage(
                INVALID_REQUEST, f"only protocol version {BATCH_VERSION} supports batches: send each message separately"
            )
        for request_id in self._pending.union(self._batched).intersection(batch.request_ids):
            batch.refuse(request_id, jsonrpc.make_id_in_use_error(request_id))
        expected = len(batch.answers) + len(batch.request_ids)

        async def collect(answer: JSONRPCMessage) -> None:
            batch.answers.append(answer)
            if len(batch.answers) == expected:
                await send(batch.answers)

        self._batched |= dict.fromkeys(batch.request_ids, collect)
        for message in batch.messages:
            metadata = ServerMessageMetadata(request_context=context)
            if isinstance(message, JSONRPCRequest):
                metadata.on_request_unanswered = partial(
                    self.send_to_client, SessionMessage(jsonrpc.build_cancelled_response(message.id))
                )
            await self.feed(message, metadata)
        if batch.answers and not batch.request_ids:
            await send(batch.answers)

    async def drain(self) -> None:
        if self._pending:
            self._idle.clear()
            await self._idle.wait()

    def close(self) -> None:
        self._send.close()
        self._idle.set()

    async def send_to_client(self, item: SessionMessage) -> None:
        message = item.message
        if not isinstance(message, JSONRPCResponse | JSONRPCError):
            await self._deliver(item)
            return
        collect = None if message.id is None else self._batched.pop(message.id, None)
        await (self._deliver(item) if collect is None else collect(message))
        self._mark_answered(message.id)

    def _mark_answered(self, request_id: object) -> None:
        if isinstance(request_id, int | str):
            self._pending.discard(request_id)
            self._room.set()
        if not self._pending:
            self._idle.set()


class _OutputStream:
    """The stream that the SDK writes to. Messages are delivered directly, without a queue."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._closed = False

    async def send(self, item: SessionMessage, /) -> None:
        if self._closed:
            raise anyio.ClosedResourceError
        await self._channel.send_to_client(item)

    async def aclose(self) -> None:
        self._closed = True

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.aclose()
