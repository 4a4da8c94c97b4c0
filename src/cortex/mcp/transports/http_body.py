"""HTTP requests and responses: size-limited bodies, JSON, and server-sent event streams."""

import asyncio
from collections.abc import Iterable, Iterator

from starlette.types import Receive, Send

from cortex.base import limits
from cortex.errors import CortexError, TooLarge
from cortex.mcp import jsonrpc
from cortex.server import problems
from cortex.server.body_budget import BodyBudget

# The maximum number of events to queue for a client that is not reading.
MCP_EVENTS_MAX = 256
# A stream sends a keep-alive comment at least this often.
MCP_STREAM_PING_SECONDS = 15

JSON = "application/json"
EVENTS = "text/event-stream"

_ALWAYS = ((b"cache-control", b"no-store"),)

Headers = Iterable[tuple[bytes, bytes]]


class ClientDisconnected(Exception):
    """The client disconnected before sending its whole request."""


async def read(receive: Receive, body: BodyBudget) -> bytes:
    """Read a request's body and charge it to the memory budget. Raises TooLarge, Unavailable or ClientDisconnected."""
    while True:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise ClientDisconnected
        body.add(message.get("body", b""))
        if body.size > limits.MCP_LINE_BYTES_MAX:
            raise TooLarge(f"the message has more than {limits.MCP_LINE_BYTES_MAX} bytes", "send less at a time")
        if not message.get("more_body"):
            return body.take()


async def answer(send: Send, status: int, body: bytes = b"", headers: Headers = ()) -> None:
    kind = [(b"content-type", JSON.encode())] if body else []
    length = (b"content-length", str(len(body)).encode())
    await send({"type": "http.response.start", "status": status, "headers": [*kind, length, *_ALWAYS, *headers]})
    await send({"type": "http.response.body", "body": body})


async def refuse(send: Send, error: CortexError) -> None:
    headers = [(name.encode(), value.encode()) for name, value in problems.build_error_headers(error).items()]
    await answer(send, problems.get_http_status(error), jsonrpc.encode(jsonrpc.build_error_response(error)), headers)


class Outbox:
    """The message queue for one stream. If the client reads too slowly, the oldest message is dropped."""

    def __init__(self) -> None:
        self._waiting: asyncio.Queue[jsonrpc.Outgoing | None] = asyncio.Queue(MCP_EVENTS_MAX)

    def put(self, message: jsonrpc.Outgoing | None) -> None:
        """Queue `message`. None ends the stream."""
        if self._waiting.full():
            self._waiting.get_nowait()
        self._waiting.put_nowait(message)

    def take_unsent(self) -> list[jsonrpc.Outgoing]:
        waiting = [self._waiting.get_nowait() for _ in range(self._waiting.qsize())]
        return [message for message in waiting if message is not None]

    async def get(self, seconds: float) -> jsonrpc.Outgoing | None:
        """Return the next message, or None at the end. Raises TimeoutError after `seconds`."""
        if not self._waiting.empty():
            return self._waiting.get_nowait()
        async with asyncio.timeout(seconds):
            return await self._waiting.get()


class EventStream:
    """A response that is a stream of events. With `event_ids`, a client can resume it."""

    def __init__(self, send: Send, receive: Receive, event_ids: Iterator[str] | None = None) -> None:
        self._event_ids = event_ids
        self._send = send
        self._receive = receive
        self._disconnect_watcher: asyncio.Task[None] | None = None

    async def begin(self, headers: Headers = ()) -> None:
        kind = (b"content-type", EVENTS.encode())
        buffering = (b"x-accel-buffering", b"no")
        await self._send(
            {"type": "http.response.start", "status": 200, "headers": [kind, buffering, *_ALWAYS, *headers]}
        )

    async def send_event(self, data: bytes, event: str = "message") -> None:
        event_id = b"" if self._event_ids is None else f"id: {next(self._event_ids)}\r\n".encode()
        await self._write(event_id + b"event: " + event.encode() + b"\r\ndata: " + data + b"\r\n\r\n")

    async def follow(self, outbox: Outbox, last: type | tuple[type, ...] = ()) -> bool:
        """Send messages until the end or a message of type `last`. Return False if the client disconnected."""
        self._disconnect_watcher = asyncio.ensure_future(self._wait_for_disconnect())
        following = asyncio.ensure_future(self._follow(outbox, last))
        try:
            await asyncio.wait({following, self._disconnect_watcher}, return_when=asyncio.FIRST_COMPLETED)
            if not following.done():
                return False
            await following
        finally:
            following.cancel()
            self._disconnect_watcher.cancel()
        await self._send({"type": "http.response.body", "body": b"", "more_body": False})
        return True

    async def _follow(self, outbox: Outbox, last: type | tuple[type, ...]) -> None:
        while True:
            try:
                message = await outbox.get(MCP_STREAM_PING_SECONDS)
            except TimeoutError:
                await self._write(b": still here\r\n\r\n")
                continue
            if message is None:
                return
            await self.send_event(jsonrpc.encode(message))
            if isinstance(message, last):
                return

    async def _wait_for_disconnect(self) -> None:
        while (await self._receive())["type"] != "http.disconnect":
            pass

    async def _write(self, data: bytes) -> None:
        await self._send({"type": "http.response.body", "body": data, "more_body": True})
