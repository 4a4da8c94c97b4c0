"""uvicorn's HTTP/1.1 connections, with limits on header size and on slow clients."""

import asyncio
from typing import Any

from starlette.types import Receive, Scope, Send
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from cortex.base import limits, metrics
from cortex.errors import Unavailable
from cortex.server import problems
from cortex.server.request_info import request_info

HTTP_HEAD_BYTES_MAX = 64 << 10
# At the connection limit, the server disconnects clients that have been idle for this long.
HTTP_QUIET_SECONDS = 2

# The scope key for the task of a read-only request. If the client disconnects, the task is cancelled with LEFT.
READING = "cortex.reading"
LEFT = "the client left"

# Copying a body of up to this size costs less than passing two buffers to the event loop.
_JOINED_BYTES_MAX = 32 << 10

_HEAD = "a head"
_NOTHING = "nothing"

_TOO_LARGE = b"HTTP/1.1 431 Request Header Fields Too Large\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"


class Http1Connection(HttpToolsProtocol):
    """A client connection. Timeouts are polled through `is_overdue`, so they add no cost per request."""

    # The bytes received so far for an incomplete request head, and in total.
    _head = 0
    _received = 0
    # What the server was waiting for at the last check, and since when.
    _awaited: tuple[str, int] | None = None
    _since = 0.0

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(CoalescingTransport(transport))  # type: ignore[arg-type]
        limit = self.limit_concurrency
        # Enforce the limit here, because uvicorn would refuse with plain text instead of a problem response.
        self.limit_concurrency = None
        if limit is not None and len(self.connections) > limit:
            self.app = _make_overloaded_app(self.app)

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the read-only task, if any, that is registered in the scope under READING."""
        super().connection_lost(exc)
        if self.cycle is not None and not self.cycle.response_complete:
            reading: asyncio.Task[Any] | None = self.cycle.scope.get(READING)  # type: ignore[assignment]
            if reading is not None:
                reading.cancel(LEFT)

    def data_received(self, data: bytes | memoryview) -> None:
        """Parse incoming data, and refuse a request head as soon as it is too long or has too many headers."""
        super().data_received(data)
        self._received += len(data)
        if self.scope is None or "method" not in self.scope:
            self._head += len(data)
            if self._head > HTTP_HEAD_BYTES_MAX:
                self._refuse()
        else:
            self._head = 0
            # This also covers the trailers of a chunked body.
            if len(self.headers) > 2 * limits.HTTP_HEADERS_MAX:
                self._refuse()

    def on_response_complete(self) -> None:
        """Do not set uvicorn's keep-alive timer after each response. `is_overdue` enforces that timeout."""
        self.transport.flush()  # type: ignore[attr-defined]  # a response without a body
        if self.pipeline:
            super().on_response_complete()
        elif not self.transport.is_closing():
            self.flow.resume_reading()

    def is_overdue(self, now: float, *, crowded: bool) -> bool:
        """Check whether the client is too slow to send its request or to read the response.

        If the server is `crowded`, idle clients time out sooner to make room for others.
        """
        awaited = self._get_wait_state()
        if awaited != self._awaited:
            self._awaited = awaited
            self._since = now
        if awaited is None:
            return False
        if awaited[0] == _NOTHING and not crowded:
            return now - self._since > self.timeout_keep_alive
        quiet = crowded and awaited[0] in {_NOTHING, _HEAD}
        return now - self._since > (HTTP_QUIET_SECONDS if quiet else limits.HTTP_CLIENT_SECONDS)

    def _get_wait_state(self) -> tuple[str, int] | None:
        """Return what the server is waiting for and a progress marker, or None if it is the server's turn."""
        if size := self.transport.get_write_buffer_size():
            return "to take the answer", size
        if self.scope is None or "method" not in self.scope:
            return _HEAD, 0
        if self.cycle is not None and self.cycle.more_body:
            # Require only a minimum rate, so that a large body on a slow link does not time out.
            return "a body", self._received // limits.HTTP_PACE_BYTES
        if self.cycle is None or self.cycle.response_complete:
            return _NOTHING, self._received
        return None

    def _refuse(self) -> None:
        if not self.transport.is_closing():
            self.transport.write(_TOO_LARGE)
            self.transport.close()


class CoalescingTransport:
    """A transport that sends a response's head together with its body, in one packet and one system call."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._head = b""
        self.is_closing = transport.is_closing

    def write(self, data: bytes) -> None:
        """Send data. A response head with a length is held until its body arrives, unlike that of a stream."""
        if self._head:
            head = self._head
            self._head = b""
            if len(data) <= _JOINED_BYTES_MAX:
                self._transport.write(head + data)
            else:
                self._transport.writelines((head, data))
        elif data.startswith(b"HTTP/") and data.endswith(b"\r\n\r\n") and b"\r\ncontent-length: " in data:
            self._head = data
        else:
            self._transport.write(data)

    def close(self) -> None:
        self.flush()
        self._transport.close()

    def flush(self) -> None:
        if self._head:
            head = self._head
            self._head = b""
            self._transport.write(head)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


def _is_urgent(scope: Scope) -> bool:
    path: str = scope["path"]
    revokes_key = scope["method"] == "DELETE" and path.startswith("/v1/keys/")
    return revokes_key or path.startswith(("/health", "/v1/people/remove"))


def _make_overloaded_app(site: Any) -> Any:
    """Wrap the app for a connection over the limit: health checks and key revocation work, and the rest gets 503."""

    async def answer(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http" and _is_urgent(scope):
            await site(scope, receive, send)
            return
        full = Unavailable("too many clients are connected", "try again", retry_after_ms=1_000)
        refusal = problems.build_response(scope, full)
        refusal.headers["connection"] = "close"
        # This bypasses the observing middleware, so count the 503 here.
        metrics.REQUESTS.labels("none", request_info(scope).method, "503").inc()
        await refusal(scope, receive, send)

    return answer
