"""An open-loop load generator, which sends requests on a fixed schedule however slowly the server replies.

Latency counts from a request's scheduled time, so a stall counts against every request that it delays. The loop calls
`select` directly, because event loops round their timers to a millisecond.
"""

import select
import socket
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import NamedTuple

from cortex.bench.node.http_load import BENCH_REPLY_SECONDS, Load, LoadReply, parse_http_reply
from cortex.errors import Unavailable

# If every connection is busy, a request waits for one. That wait is part of its latency.
CONNECTIONS = 100
# Sending stops when it is this far behind the schedule, because the server cannot sustain the rate.
BEHIND_SECONDS_MAX = 2

_RECEIVE_BYTES = 1 << 16


class TimedReply(NamedTuple):
    """A reply's status and latency. `scheduled` is its request's time, in seconds from the start of the load."""

    scheduled: float
    seconds: float
    status: int


@dataclass
class ScheduledLoad(Load):
    """A load with all its replies."""

    replies: list[TimedReply] = field(default_factory=list)


class _ScheduledConnections:
    """Persistent connections, each with at most one outstanding request."""

    def __init__(self, idle: list[socket.socket]) -> None:
        self.load = ScheduledLoad()
        self.started = time.perf_counter()
        self.idle = idle
        # The scheduled time of each outstanding request, and the part of its reply that has arrived.
        self.busy: dict[socket.socket, tuple[float, bytearray]] = {}

    def send(self, request: bytes, scheduled: float) -> None:
        connection = self.idle.pop(0)
        try:
            connection.sendall(request)
        except OSError:
            self.load.broken += 1
        else:
            self.busy[connection] = scheduled, bytearray()

    def receive(self, seconds: float) -> bool:
        """Wait up to `seconds` for replies. Return whether any connection had data."""
        if not self.busy:
            time.sleep(seconds)
            return False
        ready, _, _ = select.select(list(self.busy), [], [], seconds)
        for connection in ready:
            self._read(connection)
        return bool(ready)

    def finish(self) -> None:
        """Wait for the outstanding replies, and count those that never arrive as broken."""
        while self.busy and self.receive(BENCH_REPLY_SECONDS):
            pass
        self.load.broken += len(self.busy)

    def _read(self, connection: socket.socket) -> None:
        scheduled, buffer = self.busy[connection]
        try:
            data = connection.recv(_RECEIVE_BYTES)
        except OSError:
            data = b""
        if not data:
            del self.busy[connection]
            self.load.broken += 1
            return
        buffer += data
        if parsed := parse_http_reply(bytes(buffer)):
            self._record(parsed[1], scheduled)
            del self.busy[connection]
            self.idle.append(connection)

    def _record(self, reply: LoadReply, scheduled: float) -> None:
        seconds = time.perf_counter() - scheduled
        self.load.replies.append(TimedReply(scheduled - self.started, seconds, reply.status))
        self.load.record(reply, seconds)


def send_at_rate(
    port: int, requests: Sequence[bytes], per_second: float, connections: int = CONNECTIONS, *, greeting: bytes = b""
) -> ScheduledLoad:
    """Send the requests at even intervals, like `send_on_schedule`."""
    schedule = [number / per_second for number in range(len(requests))]
    return send_on_schedule(port, requests, schedule, connections, greeting=greeting)


def send_on_schedule(
    port: int, requests: Sequence[bytes], schedule: Sequence[float], connections: int, *, greeting: bytes = b""
) -> ScheduledLoad:
    """Send each request at its time in `schedule`, in seconds from the start.

    Stop early if the server falls too far behind.
    Each connection first sends the request `greeting`, so that the server has accepted it before the schedule starts.
    """
    with ExitStack() as stack:
        opened = [stack.enter_context(_connect(port)) for _ in range(connections)]
        if greeting:
            _greet(opened, greeting)
        pool = _ScheduledConnections(opened)
        sent = 0
        while sent < len(requests):
            scheduled = pool.started + schedule[sent]
            behind = time.perf_counter() - scheduled
            if behind > BEHIND_SECONDS_MAX:
                break
            if not pool.idle:
                pool.receive(BEHIND_SECONDS_MAX)
            elif behind < 0:
                pool.receive(-behind)
            else:
                pool.send(requests[sent], scheduled)
                sent += 1
        pool.finish()
        pool.load.seconds = time.perf_counter() - pool.started
    return pool.load


def _greet(connections: list[socket.socket], request: bytes) -> None:
    pool = _ScheduledConnections(list(connections))
    for _ in connections:
        pool.send(request, time.perf_counter())
    pool.finish()
    if pool.load.failed:
        raise Unavailable(f"the first request failed on {pool.load.failed} connections")


def _connect(port: int) -> socket.socket:
    try:
        connection = socket.create_connection(("127.0.0.1", port))
    except OSError as error:
        raise Unavailable(f"cannot connect to the server: {error}") from None
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection
