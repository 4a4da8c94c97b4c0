"""uvicorn's connections, with bounds on what a client may send and on how long it may let others wait."""

import asyncio
from typing import Any

from starlette.types import Receive, Scope, Send
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from cortex.base import limits, metrics
from cortex.errors import Unavailable
from cortex.server import problems
from cortex.server.request_info import request_info

HTTP_HEAD_BYTES_MAX = 64 << 10
# For how long a client that asks for nothing keeps its place while all are taken.
HTTP_QUIET_SECONDS = 2

# In a request's scope: the task that only reads for it. With this message it is cancelled when the client left.
READING = "cortex.reading"
LEFT = "the client left"

_HEAD, _NOTHING = "a head", "nothing"

_TOO_LARGE = b"HTTP/1.1 431 Request Header Fields Too Large\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"


class Connection(HttpToolsProtocol):
    """One client. What it owes is looked at from time to time (`overdue`), so that a request costs nothing more."""

    # Bytes of a head that is not whole yet, and all that came.
    _head = 0
    _received = 0
    # What the client owed when it was last looked at, and since when.
    _owed: tuple[str, int] | None = None
    _since = 0.0

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(CoalescingTransport(transport, self.loop))  # type: ignore[arg-type]
        most = self.limit_concurrency
        # uvicorn would answer in plain text.
        self.limit_concurrency = None
        if most is not None and len(self.connections) > most:
            self.app = _busy(self.app)

    def connection_lost(self, exc: Exception | None) -> None:
        """End what was done for this client alone: what a part put into the scope as READING is cancelled."""
        super().connection_lost(exc)
        if self.cycle is not None and not self.cycle.response_complete:
            reading: asyncio.Task[Any] | None = self.cycle.scope.get(READING)  # type: ignore[assignment]
            if reading is not None:
                reading.cancel(LEFT)

    def data_received(self, data: bytes) -> None:
        """Take what came. A head that does not end, or has too many lines, is refused while it comes."""
        super().data_received(data)
        self._received += len(data)
        if self.scope is None or "method" not in self.scope:
            self._head += len(data)
            if self._head > HTTP_HEAD_BYTES_MAX:
                self._refuse()
        else:
            self._head = 0
            # Also those that follow a body in parts.
            if len(self.headers) > 2 * limits.HTTP_HEADERS_MAX:
                self._refuse()

    def overdue(self, now: float, *, crowded: bool) -> bool:
        """Whether the client has let others wait for too long: for its request, or by not taking the answer.

        Where it is `crowded`, clients that ask for nothing take the place of others: they are soon let go.
        """
        owed = self._owes()
        if owed != self._owed:
            self._owed, self._since = owed, now
        if owed is None or (owed[0] == _NOTHING and not crowded):
            return False
        quiet = crowded and owed[0] in {_NOTHING, _HEAD}
        return now - self._since > (HTTP_QUIET_SECONDS if quiet else limits.HTTP_CLIENT_SECONDS)

    def _owes(self) -> tuple[str, int] | None:
        """What is waited for, and how much of it there is; None while the client waits."""
        if size := self.transport.get_write_buffer_size():
            return "to take the answer", size
        if self.scope is None or "method" not in self.scope:
            return _HEAD, 0
        if self.cycle is not None and self.cycle.more_body:
            # At some pace: a long body on a slow line is no fault.
            return "a body", self._received // limits.HTTP_PACE_BYTES
        if self.cycle is None or self.cycle.response_complete:
            return _NOTHING, self._received
        return None

    def _refuse(self) -> None:
        if not self.transport.is_closing():
            self.transport.write(_TOO_LARGE)
            self.transport.close()


class CoalescingTransport:
    """A transport that sends the head of an answer with its body: one packet, and one call of the system."""

    def __init__(self, own: asyncio.Transport, loop: asyncio.AbstractEventLoop) -> None:
        self._own = own
        self._loop = loop
        self._head = b""
        self.is_closing = own.is_closing

    def write(self, data: bytes) -> None:
        """Send, or keep a head until the body comes, or until the loop's next round."""
        if self._head:
            head, self._head = self._head, b""
            self._own.writelines((head, data))
        elif data.endswith(b"\r\n\r\n") and data.startswith(b"HTTP/"):
            self._head = data
            self._loop.call_soon(self._flush)
        else:
            self._own.write(data)

    def close(self) -> None:
        """Send what was kept, and end the connection."""
        self._flush()
        self._own.close()

    def _flush(self) -> None:
        if self._head:
            head, self._head = self._head, b""
            self._own.write(head)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._own, name)


def _busy(site: Any) -> Any:
    """What answers a connection that is one too many: nothing but `/health`, which says that the node is full."""

    async def answer(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http" and scope["path"].startswith("/health"):
            await site(scope, receive, send)
            return
        full = Unavailable("too many clients are connected", "try again", retry_after_ms=1_000)
        refusal = problems.response(scope, full)
        refusal.headers["connection"] = "close"
        # Nothing that observes requests stands round this: what a full node refuses is its fault all the same.
        metrics.REQUESTS.labels("none", request_info(scope).method, "503").inc()
        await refusal(scope, receive, send)

    return answer
