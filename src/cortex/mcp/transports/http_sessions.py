"""Streamable HTTP with sessions, for the protocol versions that begin with a handshake.

A response is plain JSON. It becomes a stream only if it is slow, or if other messages such as progress come first. A
broken stream does not cancel its call, and can be resumed.
"""

import asyncio
import secrets
from collections.abc import Coroutine, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import count
from typing import Any

import anyio
from mcp.server.lowlevel import Server
from mcp.shared.message import ServerMessageMetadata, SessionMessage
from mcp.types import JSONRPCError, JSONRPCMessage, JSONRPCRequest, JSONRPCResponse, RequestId
from starlette.types import Receive, Scope, Send

from cortex.errors import CortexError, Invalid, NotFound, Unavailable
from cortex.mcp import initialize, jsonrpc
from cortex.mcp.jsonrpc import MessageBatch
from cortex.mcp.transports import direct_calls, http_body
from cortex.mcp.transports.authentication import IncomingMessage, McpAuthenticator, OpenConnection, OpenConnections
from cortex.mcp.transports.direct_calls import DirectCalls, ToolCall
from cortex.mcp.transports.http_body import EventStream, Outbox
from cortex.mcp.transports.sdk_stream import Channel
from cortex.server.body_budget import BodyBudget

MCP_SESSION_IDLE_SECONDS = 1_800
# A response that takes longer becomes a stream.
MCP_STREAM_AFTER_SECONDS = 5

SESSION = "mcp-session-id"
VERSION = "mcp-protocol-version"

# Clients of this version expect an event with an id and no data. Older clients would try to parse it.
_EMPTY_EVENTS_VERSION = "2025-11-25"

type Sent = JSONRPCMessage | MessageBatch | ToolCall

# The maximum number of notification streams. Opening another closes the oldest.
MCP_LISTENERS_MAX = 16
# The maximum number of resumable calls, and how long a call stays resumable after its response.
MCP_RESUMABLE_MAX = 32
MCP_RESUME_SECONDS = 60


class HttpSession:
    """One client's session: its channel to the server, and the streams of its pending requests."""

    def __init__(self, incoming: IncomingMessage, session_id: str) -> None:
        self.id = session_id
        self.incoming = incoming
        self.channel = Channel(self._deliver)
        self.direct = DirectCalls(lambda: incoming.session, self._deliver_directly)
        # If this is None, the SDK gets every message.
        self.client: initialize.ClientInfo | None = None
        self.notifications = NotificationStreams()
        self.resumable = ResumableCalls()
        self._waiting: dict[RequestId, CallStream] = {}

    async def ask(self, request: JSONRPCRequest | ToolCall, incoming: IncomingMessage) -> CallStream:
        """Submit a request. Raises Conflict for a reused id, and NotFound if the session has ended."""
        if request.id in self._waiting:
            raise jsonrpc.make_id_in_use_error(request.id)
        call = self._waiting[request.id] = CallStream()
        try:
            if isinstance(request, ToolCall):
                task = await self.direct.start(request, incoming.join_session(self.incoming))
                task.add_done_callback(partial(self._answer_if_cancelled, request.id))
            else:
                await self.submit(request, incoming, partial(self._on_unanswered, request.id))
        except BaseException:
            self._forget([request.id])
            raise
        return call

    async def ask_batch(self, batch: MessageBatch, incoming: IncomingMessage) -> CallStream | None:
        """Submit a batch. Return None if nothing in it needs a response. Raises NotAMessage or NotFound."""
        for request_id in self._waiting.keys() & batch.request_ids:
            batch.refuse(request_id, jsonrpc.make_id_in_use_error(request_id))
        call = CallStream()
        request_ids = batch.request_ids

        async def send(answers: list[JSONRPCMessage]) -> None:
            self._forget(request_ids)
            call.put(answers)

        self._waiting |= dict.fromkeys(request_ids, call)
        try:
            await self.channel.feed_batch(batch, send, incoming.join_session(self.incoming))
        except anyio.ClosedResourceError, anyio.BrokenResourceError:
            raise make_no_session_error(self.id) from None
        except BaseException:
            self._forget(request_ids)
            raise
        return call if request_ids or batch.answers else None

    async def submit(self, message: JSONRPCMessage, incoming: IncomingMessage, unanswered: Any = None) -> None:
        """Submit a message. Raises NotFound if the session has ended."""
        if not isinstance(message, JSONRPCRequest):
            if parsed := direct_calls.read_message(jsonrpc.encode(message)):
                self.direct.observe(parsed)
        elif message.method == "initialize" and incoming.has_session:
            self.client = initialize.read_handshake(message.params)
        metadata = ServerMessageMetadata(
            request_context=incoming.join_session(self.incoming), on_request_unanswered=unanswered
        )
        try:
            await self.channel.feed(message, metadata)
        except anyio.ClosedResourceError, anyio.BrokenResourceError:
            raise make_no_session_error(self.id) from None

    def close(self) -> None:
        self.channel.close()
        self.direct.close()
        self.incoming.leave()
        self.notifications.close()
        for call in self._waiting.values():
            call.outbox.put(None)

    def _forget(self, request_ids: list[RequestId]) -> None:
        for request_id in request_ids:
            self._waiting.pop(request_id, None)

    async def _deliver(self, item: SessionMessage) -> None:
        message = item.message
        metadata = item.metadata
        related = metadata.related_request_id if isinstance(metadata, ServerMessageMetadata) else None
        stream: CallStream | NotificationStreams | None
        if isinstance(message, JSONRPCResponse | JSONRPCError) and message.id is not None:
            stream = self._waiting.pop(message.id, None)
        else:
            stream = self.notifications if related is None else self._waiting.get(related)
        if stream is not None:
            stream.put(message)

    async def _deliver_directly(self, request_id: RequestId, message: bytes) -> None:
        if call := self._waiting.get(request_id):
            call.put(message)
        if isinstance(message, jsonrpc.ANSWERS):
            self._forget([request_id])

    def _answer_if_cancelled(self, request_id: RequestId, task: asyncio.Task[None]) -> None:
        if task.cancelled() and (call := self._waiting.pop(request_id, None)):
            call.put(jsonrpc.build_cancelled_response(request_id))

    async def _on_unanswered(self, request_id: RequestId) -> None:
        await self._deliver(SessionMessage(jsonrpc.build_cancelled_response(request_id)))


class HttpSessions:
    """All the HTTP sessions of a server."""

    def __init__(
        self, server: Server[Any], state: Any, authenticator: McpAuthenticator, connections: OpenConnections
    ) -> None:
        self._authenticator = authenticator
        self._server = server
        self._state = state
        self._connections = connections
        self._open: dict[HttpSession, OpenConnection] = {}
        self._sessions_by_id: dict[str, HttpSession] = {}
        self._running: set[asyncio.Task[None]] = set()

    async def serve(self, incoming: IncomingMessage, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one HTTP request. Raises CortexError or NotAMessage if it is rejected."""
        match scope["method"]:
            case "POST":
                await self._post(incoming, receive, send)
            case "GET":
                await self._listen(incoming, receive, send)
            case "DELETE":
                self._find(incoming)[1].end()
                await http_body.answer(send, 200)
            case _:
                await http_body.answer(send, 405, headers=[(b"allow", b"GET, POST, DELETE")])

    async def _post(self, incoming: IncomingMessage, receive: Receive, send: Send) -> None:
        accepted = _parse_accept(incoming.headers)
        if http_body.JSON not in accepted:
            await http_body.answer(send, 406)
            return
        if incoming.headers.get("content-type", "").partition(";")[0].strip().lower() != http_body.JSON:
            await http_body.answer(send, 415)
            return
        with BodyBudget() as body:
            data = await http_body.read(receive, body)
            call = direct_calls.read_call(direct_calls.read_message(data), self._find_client(incoming))
            message = call or jsonrpc.read_message_or_batch(data)
            jsonrpc.apply_rate_limit(message, partial(self._authenticator.reauthenticate, incoming))
            await self._take(message, incoming, receive, send, streams=http_body.EVENTS in accepted)

    def _find_client(self, incoming: IncomingMessage) -> initialize.ClientInfo | None:
        session = self._sessions_by_id.get(incoming.headers.get(SESSION, ""))
        return session.client if session else None

    async def _take(
        self,
        message: Sent,
        incoming: IncomingMessage,
        receive: Receive,
        send: Send,
        *,
        streams: bool,
    ) -> None:
        beginning = isinstance(message, JSONRPCRequest) and message.method == "initialize"
        session, connection = (
            self._begin(incoming) if beginning and SESSION not in incoming.headers else self._find(incoming)
        )
        with connection:
            if not await self._answer(session, message, incoming, receive, send, streams=streams) and beginning:
                self._end(session)  # the handshake failed

    async def _answer(
        self,
        session: HttpSession,
        message: Sent,
        incoming: IncomingMessage,
        receive: Receive,
        send: Send,
        *,
        streams: bool,
    ) -> bool:
        """Submit a message and send its response. Return False if that is an immediate error."""
        call = await _submit(session, message, incoming)
        if call is None:
            await http_body.answer(send, 202)
            return True
        name = [(SESSION.encode(), session.id.encode())]
        outbox = call.outbox
        first = await _wait_for_first_message(outbox, streams=streams)
        if isinstance(first, jsonrpc.ANSWERS):
            await http_body.answer(send, 200, jsonrpc.encode(first), name)
            return not isinstance(first, JSONRPCError)
        event_ids = self._name_events(session, call)
        stream = EventStream(send, receive, event_ids)
        await stream.begin(name)
        if first is not None:
            await stream.send_event(jsonrpc.encode(first))
        elif event_ids is not None and incoming.headers.get(VERSION) == _EMPTY_EVENTS_VERSION:
            await stream.send_event(b"")  # gives the client an event id to resume from
        await stream.follow(outbox, jsonrpc.ANSWERS)
        return True

    def _name_events(self, session: HttpSession, call: CallStream) -> Iterator[str] | None:
        return session.resumable.add(call)

    async def _listen(self, incoming: IncomingMessage, receive: Receive, send: Send) -> None:
        """Stream the server's notifications or, with `Last-Event-ID`, the rest of a call's stream."""
        if http_body.EVENTS not in _parse_accept(incoming.headers):
            await http_body.answer(send, 406)
            return
        session, connection = self._find(incoming)
        name = [(SESSION.encode(), session.id.encode())]
        if (resumed := session.resumable.find(incoming.headers.get("last-event-id", ""))) is not None:
            call, event_ids = resumed
            with connection:
                stream = EventStream(send, receive, event_ids)
                outbox = call.resume()
                await stream.begin(name)
                await stream.follow(outbox, jsonrpc.ANSWERS)
            return
        with connection, session.notifications.listen() as outbox:
            stream = EventStream(send, receive)
            await stream.begin(name)
            await stream.follow(outbox)

    def _begin(self, incoming: IncomingMessage) -> tuple[HttpSession, OpenConnection]:
        session = HttpSession(incoming, secrets.token_urlsafe(24))
        connection = self._connections.begin(
            incoming, partial(self._end, session), idle_seconds=MCP_SESSION_IDLE_SECONDS
        )
        self._sessions_by_id[session.id] = session
        self._start(session, connection, session.channel.run_session(self._server, self._state, session.id))
        return session, connection

    def _start(self, session: HttpSession, connection: OpenConnection, serving: Coroutine[Any, Any, None]) -> None:
        self._open[session] = connection
        task = asyncio.create_task(serving)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        task.add_done_callback(lambda _task: self._end(session))

    def _find(self, incoming: IncomingMessage) -> tuple[HttpSession, OpenConnection]:
        """Find a request's session. A session of another API key is treated as missing."""
        name = incoming.headers.get(SESSION)
        if name is None:
            raise Invalid("the request has no session id", f"send `initialize` first, then its {SESSION}")
        session = self._sessions_by_id.get(name)
        if session is None or session.incoming.key != incoming.key:
            raise make_no_session_error(name)
        return session, self._open[session]

    def _end(self, session: HttpSession) -> None:
        self._sessions_by_id.pop(session.id, None)
        connection = self._open.pop(session, None)
        if connection is not None:
            connection.leave()
            session.close()


async def _submit(session: HttpSession, sent: Sent, incoming: IncomingMessage) -> CallStream | None:
    """Submit a message or batch to a session. Return None if it gets no response."""
    if isinstance(sent, MessageBatch):
        return await session.ask_batch(sent, incoming)
    if isinstance(sent, JSONRPCRequest | ToolCall):
        return await session.ask(sent, incoming)
    await session.submit(sent, incoming)
    return None


async def _wait_for_first_message(outbox: Outbox, *, streams: bool) -> jsonrpc.Outgoing | None:
    """Return the first message, or None if it takes so long that the response should become a stream."""
    while True:
        try:
            first = await outbox.get(MCP_STREAM_AFTER_SECONDS)
        except TimeoutError:
            if streams:
                return None
            continue
        if first is None:
            raise Unavailable("the session ended before the request was answered", "start a new session")
        if streams or isinstance(first, jsonrpc.ANSWERS):
            return first


def _parse_accept(headers: Mapping[str, str]) -> set[str]:
    kinds = {part.partition(";")[0].strip().lower() for part in headers.get("accept", "*/*").split(",")}
    takes = {http_body.JSON: {"application/*", "*/*"}, http_body.EVENTS: {"text/*", "*/*"}}
    return {kind for kind, wider in takes.items() if kinds & {kind, *wider}}


def make_no_session_error(name: str) -> CortexError:
    return NotFound(f"unknown session {name[:64]!r}", "send `initialize` without a session id")


# The event streams of one HTTP session. A proxy may cut any of them, often without the server noticing.


class CallStream:
    """The messages for one request or batch, ending with the response. It outlives the original connection."""

    def __init__(self) -> None:
        self.outbox = Outbox()
        self.answer: asyncio.Future[jsonrpc.Outgoing] = asyncio.get_running_loop().create_future()

    def put(self, message: jsonrpc.Outgoing) -> None:
        self.outbox.put(message)
        if isinstance(message, jsonrpc.ANSWERS) and not self.answer.done():
            self.answer.set_result(message)

    def resume(self) -> Outbox:
        """Move to another connection. Resend the response, since the old connection may have been dead."""
        self.outbox.put(None)
        self.outbox = Outbox()
        if self.answer.done():
            self.outbox.put(self.answer.result())
        return self.outbox


class ResumableCalls:
    """The most recent calls with a streamed response. A call can be looked up by any of its event ids."""

    def __init__(self) -> None:
        self._calls: dict[str, tuple[CallStream, Iterator[str]]] = {}

    def add(self, call: CallStream) -> Iterator[str]:
        """Register a call, and return the ids for its events."""
        if len(self._calls) >= MCP_RESUMABLE_MAX:
            answered = (name for name, (kept, _) in self._calls.items() if kept.answer.done())
            del self._calls[next(answered, next(iter(self._calls)))]
        name = secrets.token_hex(8)
        event_ids = (f"{name}-{number}" for number in count())
        self._calls[name] = call, event_ids
        loop = asyncio.get_running_loop()
        call.answer.add_done_callback(lambda _: loop.call_later(MCP_RESUME_SECONDS, self._calls.pop, name, None))
        return event_ids

    def find(self, event_id: str) -> tuple[CallStream, Iterator[str]] | None:
        return self._calls.get(event_id.strip().partition("-")[0])


class NotificationStreams:
    """Streams for server-initiated messages. Each message goes to the newest stream, which is most likely alive."""

    def __init__(self) -> None:
        self._backlog = Outbox()
        self._open: list[Outbox] = []

    def put(self, message: jsonrpc.Outgoing) -> None:
        """Send a message, or keep it for the next stream while none is open."""
        (self._open[-1] if self._open else self._backlog).put(message)

    @contextmanager
    def listen(self) -> Iterator[Outbox]:
        if len(self._open) >= MCP_LISTENERS_MAX:
            self._open.pop(0).put(None)
        outbox = self._backlog
        self._backlog = Outbox()
        self._open.append(outbox)
        try:
            yield outbox
        finally:
            if outbox in self._open:
                self._open.remove(outbox)
            for message in outbox.take_unsent():
                self.put(message)

    def close(self) -> None:
        for outbox in self._open:
            outbox.put(None)
