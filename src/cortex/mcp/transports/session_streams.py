"""The event streams of one HTTP session. A proxy may cut any of them, often without the server noticing."""

import asyncio
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count

from cortex.mcp import jsonrpc
from cortex.mcp.transports.http_body import Outbox

# The maximum number of notification streams. Opening another closes the oldest.
MCP_LISTENERS_MAX = 16
# The maximum number of resumable calls, and how long a call stays resumable after its response.
MCP_RESUMABLE_MAX = 32
MCP_RESUME_SECONDS = 60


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
