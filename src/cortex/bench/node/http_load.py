"""A load generator whose clients each send their next request as soon as the previous response arrives.

It uses raw HTTP/1.1 on persistent connections, because an HTTP library would cost more than the requests being
measured.
"""

import asyncio
import importlib
import sys
import time
from array import array
from collections import Counter
from collections.abc import Callable, Generator, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple, cast

from cortex.bench import figures

# The time that a client waits for an outstanding reply after the load ends.
BENCH_REPLY_SECONDS = 30


class LoadReply(NamedTuple):
    """The reply to one request. `head` holds the raw status line and headers."""

    status: int
    head: bytes
    body: bytes


# A client script, which yields requests and receives their replies. It may finish early.
Talk = Generator[bytes, LoadReply]
# A parser that returns the first reply in a buffer and its length in bytes, or None if the reply is incomplete.
Framing = Callable[[bytes], tuple[int, LoadReply] | None]

_HEAD_END = b"\r\n\r\n"
_LENGTH = b"content-length:"
_CLOSES = b"connection: close"
_REFUSAL = b'"reason":"overloaded"'


@dataclass
class Load:
    """The results of a load run. Times are in seconds. `broken` counts connections that failed or were lost.

    `times` leaves out the requests that an overloaded server `refused`, whose speed would flatter it.
    """

    seconds: float = 0.0
    times: array[float] = field(default_factory=lambda: array("d"))
    statuses: Counter[int] = field(default_factory=Counter)
    broken: int = 0
    refused: int = 0

    def record(self, reply: LoadReply, seconds: float) -> None:
        self.statuses[reply.status] += 1
        if reply.status == 503 and _REFUSAL in reply.body:
            self.refused += 1
        else:
            self.times.append(seconds)

    @property
    def per_second(self) -> float:
        return len(self.times) / self.seconds

    @property
    def failed(self) -> int:
        """The number of error responses and broken connections."""
        return self.broken + sum(count for status, count in self.statuses.items() if status >= 400)

    def percentile_ms(self, percent: int) -> float:
        return figures.percentile(self.times, percent) * 1e3


def parse_http_reply(held: bytes) -> tuple[int, LoadReply] | None:
    """Parse the first HTTP reply in a buffer. A body must have a Content-Length header."""
    end = held.find(_HEAD_END)
    if end < 0:
        return None
    head = held[:end]
    start = end + len(_HEAD_END)
    _, _, length = head.lower().partition(_LENGTH)
    size = start + int(length.partition(b"\r")[0] or 0)
    if len(held) < size:
        return None
    return size, LoadReply(int(head[9:12]), head, held[start:size])


def encode_request(method: str, path: str, key: str, body: bytes = b"", **headers: str) -> bytes:
    more = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in headers.items())
    head = (
        f"{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {key}\r\n"
        f"content-type: application/json\r\ncontent-length: {len(body)}\r\n{more}\r\n"
    )
    return head.encode() + body


def drive(port: int, talks: Iterable[Talk], seconds: float, framing: Framing = parse_http_reply) -> Load:
    with asyncio.Runner(loop_factory=_choose_loop_factory()) as runner:
        return runner.run(drive_async(port, talks, seconds, framing))


async def drive_async(port: int, talks: Iterable[Talk], seconds: float, framing: Framing = parse_http_reply) -> Load:
    load = Load()
    loop = asyncio.get_running_loop()
    started = time.perf_counter()
    clients = [LoadClient(talk, framing, load, started + seconds) for talk in talks]
    await asyncio.gather(*(_connect_client(loop, client, port, load) for client in clients))
    await wait_for_clients(clients, seconds)
    load.seconds = time.perf_counter() - started
    return load


async def wait_for_clients(clients: Iterable[LoadClient], seconds: float) -> None:
    """Wait for all clients. Close any that still waits long after the load ends, and count it as broken."""
    _, waiting = await asyncio.wait([client.done for client in clients], timeout=seconds + BENCH_REPLY_SECONDS)
    if waiting:
        for client in clients:
            client.disconnect()
        await asyncio.wait(waiting)


async def _connect_client(loop: asyncio.AbstractEventLoop, client: LoadClient, port: int, load: Load) -> None:
    try:
        await loop.create_connection(lambda: client, "127.0.0.1", port)
    except OSError:
        load.broken += 1
        client.done.set_result(None)


class LoadClient(asyncio.Protocol):
    """A connection that runs one client script until the time `until` or the script's end.

    If requests and replies use different pipes, `out` is the pipe for requests.
    """

    def __init__(
        self, talk: Talk, framing: Framing, load: Load, until: float, out: asyncio.WriteTransport | None = None
    ) -> None:
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._talk = talk
        self._framing = framing
        self._load = load
        self._until = until
        self._out = out
        self._transport: asyncio.BaseTransport | None = None
        self._buffer = b""
        self._sent = 0.0
        self._finished = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        self._out = self._out or cast("asyncio.WriteTransport", transport)
        self._sent = time.perf_counter()
        self._out.write(next(self._talk))

    def data_received(self, data: bytes) -> None:
        self._buffer = self._buffer + data if self._buffer else data
        while not self._finished and (parsed := self._framing(self._buffer)) is not None:
            size, reply = parsed
            self._buffer = self._buffer[size:]
            now = time.perf_counter()
            self._load.record(reply, now - self._sent)
            self._handle_reply(reply, now)

    def _handle_reply(self, reply: LoadReply, now: float) -> None:
        try:
            next_request = self._talk.send(reply)
        except StopIteration:
            self._finish()
            return
        if now >= self._until or (reply.status >= 400 and _CLOSES in reply.head.lower()):
            self._finish()
            return
        self._sent = now
        assert self._out is not None
        self._out.write(next_request)

    def _finish(self) -> None:
        self._finished = True
        self.disconnect()

    def disconnect(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def connection_lost(self, _error: Exception | None) -> None:
        if not self._finished:
            self._load.broken += 1
        if not self.done.done():
            self.done.set_result(None)


def _choose_loop_factory() -> Callable[[], asyncio.AbstractEventLoop] | None:
    """Choose the fastest event loop, because the clients may share a CPU with the server."""
    return None if sys.platform == "win32" else importlib.import_module("uvloop").new_event_loop
