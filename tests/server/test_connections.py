"""Slow clients, oversized requests and too many clients, on a real socket."""

import asyncio
import signal
import socket
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from typing import Any

import pytest
import uvloop
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from cortex.base import limits, metrics
from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.server import http1, server
from cortex.settings import load
from memory_harness import Memory
from web import Web

GET = b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n"
HEAD = b"POST / HTTP/1.1\r\nhost: localhost\r\n"

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def echo(scope: Scope, receive: Receive, send: Send) -> None:
    size = 0
    more = True
    while more:
        message = await receive()
        if message["type"] == "http.disconnect":
            return
        size = size + len(message["body"])
        more = message["more_body"]
    await Response(str(size))(scope, receive, send)


async def reject_unread(scope: Scope, receive: Receive, send: Send) -> None:
    await Response("no", 413, {"connection": "close"})(scope, receive, send)


@asynccontextmanager
async def serve_app(site: Any, **options: Any) -> AsyncIterator[Callable[[], Awaitable[Streams]]]:
    """A server in this process; gives what connects to it."""
    before = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}
    listening = server.listen("127.0.0.1", 0)
    ready = asyncio.Event()
    port = listening.getsockname()[1]

    async def end_streams() -> None:
        """Nothing here lasts for ever."""

    running = asyncio.ensure_future(
        server.serve(site, load(flags=options, environ={"HOME": "/"}), listening, ready.set, end_streams)
    )
    await ready.wait()
    try:
        yield lambda: asyncio.open_connection("127.0.0.1", port)
    finally:
        signal.raise_signal(signal.SIGTERM)
        await running
        for number, handler in before.items():
            signal.signal(number, handler)


def read_until_closed(talk: Callable[[Streams], Awaitable[None]], site: Any = echo, **options: Any) -> bytes:
    """What a client got until the server ended the connection."""

    async def run() -> bytes:
        async with serve_app(site, **options) as connect:
            streams = await connect()
            got = b""
            try:
                await talk(streams)
                while part := await streams[0].read(1 << 16):
                    got += part
            except ConnectionError:
                pass
            streams[1].close()
            return got

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(run())


def sends(*parts: bytes) -> Callable[[Streams], Awaitable[None]]:
    """A client that sends this, and then waits."""

    async def talk(streams: Streams) -> None:
        streams[1].writelines(parts)

    return talk


@pytest.fixture
def _short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A server that waits for no client for long. On a slow machine it would turn away clients that mean well."""
    monkeypatch.setattr(limits, "HTTP_CLIENT_SECONDS", 0.5)


@pytest.mark.usefixtures("_short_timeouts")
@pytest.mark.parametrize("sent", [b"", b"GET / HTTP/1.1\r\nhost: loc", HEAD + b"content-length: 9\r\n\r\n1234"])
def test_unfinished_request_times_out(sent: bytes) -> None:
    assert read_until_closed(sends(sent)) == b""


def test_idle_connection_is_closed_after_its_responses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "HTTP_IDLE_SECONDS", 0)

    assert read_until_closed(sends(GET, GET)).count(b"HTTP/1.1 200") == 2


@pytest.mark.usefixtures("_short_timeouts")
def test_trickling_bytes_does_not_extend_the_timeout() -> None:
    async def talk(streams: Streams) -> None:
        for byte in HEAD * 1_000:
            streams[1].write(bytes([byte]))
            await streams[1].drain()
            await asyncio.sleep(0.05)
        raise AssertionError("the server went on reading")

    assert read_until_closed(talk) == b""


@pytest.mark.usefixtures("_short_timeouts")
def test_websocket_times_out_mid_message_but_not_when_idle() -> None:
    upgrade = b"connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n"
    opening = GET[:-2] + upgrade + b"sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    ping = b"\x89\x80" + bytes(4)
    half = b"\x82\xff" + (1 << 20).to_bytes(8) + bytes(4) + bytes(1 << 19)

    async def accept_websocket(scope: Scope, receive: Receive, send: Send) -> None:
        await receive()
        await send({"type": "websocket.accept"})
        await receive()

    async def talk(streams: Streams) -> None:
        streams[1].write(opening)
        assert (await streams[0].readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 101")
        streams[1].write(ping)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(streams[0].readexactly(3), 3 * limits.HTTP_CLIENT_SECONDS)
        streams[1].write(half)

    assert read_until_closed(talk, accept_websocket) == b"\x8a\x00"


@pytest.mark.usefixtures("_short_timeouts")
def test_client_that_does_not_read_is_disconnected() -> None:
    async def run() -> None:
        given_up = asyncio.Event()

        async def long(scope: Scope, receive: Receive, send: Send) -> None:
            await send({"type": "http.response.start", "status": 200, "headers": []})
            for _ in range(64):
                await send({"type": "http.response.body", "body": b"a" * (1 << 20), "more_body": True})
            given_up.set()

        async with serve_app(long) as connect:
            reader, writer = await connect()
            writer.write(GET)
            await reader.read(1)  # and never again
            await asyncio.wait_for(given_up.wait(), 60)
            writer.close()

    asyncio.run(run())


@pytest.mark.parametrize(
    "sent",
    [
        b"GET / HTTP/1.1\r\nhost: localhost\r\nx: " + b"a" * 200_000,
        b"GET /" + b"a" * 200_000,
        b"GET / HTTP/1.1\r\nhost: localhost\r\n" + b"x: y\r\n" * 50_000,
        HEAD + b"transfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\n" + b"x: y\r\n" * 50_000,
    ],
    ids=["line", "address", "lines", "trailers"],
)
def test_endless_headers_are_refused_early(sent: bytes) -> None:
    assert read_until_closed(sends(sent)).startswith(b"HTTP/1.1 431")


@pytest.mark.parametrize(
    "lines",
    [
        b"content-length: 4\r\ncontent-length: 5\r\n",
        b"content-length: 4\r\ntransfer-encoding: chunked\r\n",
        b"content-length: -1\r\n",
        b"content-length: 4, 4\r\n",
        b"content-length: 0x4\r\n",
        b"content-length : 4\r\n",
    ],
)
def test_ambiguous_content_length_is_refused(lines: bytes) -> None:
    got = read_until_closed(sends(HEAD, lines, b"\r\nabcd", GET))

    assert got.startswith(b"HTTP/1.1 400")
    assert got.count(b"HTTP/1.1") == 1


def test_connection_over_the_limit_is_refused_immediately() -> None:
    async def run() -> list[bytes]:
        async with serve_app(echo, serve_connections=2) as connect:
            clients = [await connect() for _ in range(3)]
            heads = []
            for reader, writer in clients:
                writer.write(GET)
                heads.append(await reader.readuntil(b"\r\n\r\n"))
            assert b'"kind":"unavailable"' in await clients[-1][0].read()
            for _, writer in clients:
                writer.close()
            return heads

    refused = metrics.REQUESTS.labels("none", "GET", "503")
    before = refused.value

    first, second, third = asyncio.run(run())

    assert [first[:12], second[:12]] == [b"HTTP/1.1 200", b"HTTP/1.1 200"]
    assert third.startswith(b"HTTP/1.1 503")
    assert b"retry-after: 1" in third
    assert before + 1 == refused.value


@pytest.mark.parametrize("line", [b"GET /health", b"DELETE /v1/keys/flooding", b"POST /v1/people/remove"])
def test_health_and_revocation_pass_the_connection_limit(line: bytes) -> None:
    async def run() -> bytes:
        async with serve_app(echo, serve_connections=1) as connect:
            clients = [await connect() for _ in range(2)]
            reader, writer = clients[-1]
            writer.write(GET.replace(b"GET /", line))
            head = await reader.readuntil(b"\r\n\r\n")
            for _, writer in clients:
                writer.close()
            return head

    assert asyncio.run(run()).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize("asked", [b"", GET])
def test_idle_connections_do_not_block_new_clients(asked: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HTTP_CLIENT_SECONDS", 3_600)
    monkeypatch.setattr(http1, "HTTP_QUIET_SECONDS", 0)

    async def run() -> bytes:
        async with serve_app(echo, serve_connections=2) as connect:
            quiet = [await connect() for _ in range(2)]
            for _, writer in quiet:
                writer.write(asked)
            async with asyncio.timeout(60):
                for reader, writer in quiet:
                    with suppress(ConnectionError):
                        await reader.read()
                    writer.close()
            reader, writer = await connect()
            writer.write(GET)
            head = await reader.readuntil(b"\r\n\r\n")
            writer.close()
            return head

    assert asyncio.run(run()).startswith(b"HTTP/1.1 200")


def test_oversized_request_still_receives_its_error() -> None:
    got = read_until_closed(sends(HEAD, b"content-length: 40000000\r\n\r\n", b"a" * 40_000_000), reject_unread)

    assert got.startswith(b"HTTP/1.1 413")


def test_response_without_a_body_is_not_held_back() -> None:
    async def run() -> bytes:
        async with serve_app(echo) as connect:
            reader, writer = await connect()
            writer.write(GET.replace(b"GET", b"HEAD"))
            head = await reader.readuntil(b"\r\n\r\n")
            writer.close()
            return head

    assert b"content-length: 1" in asyncio.run(run())


def test_pipelined_requests_are_answered_in_order() -> None:
    bodies = [HEAD + b"content-length: %d\r\n\r\n" % size + b"a" * size for size in (1, 2, 3)]

    got = read_until_closed(sends(*bodies, GET.replace(b"\r\n\r\n", b"\r\nconnection: close\r\n\r\n")))

    assert [part[:1] for part in got.split(b"\r\n\r\n")[1:]] == [b"1", b"2", b"3", b"0"]


def test_read_is_interrupted_when_the_client_disconnects(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    web = Web(memory)
    began = threading.Event()
    endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"
    read = Database.read

    def run_endless_query(tx: Tx) -> None:
        began.set()
        tx.execute(endless).fetchall()

    monkeypatch.setattr(Database, "read", lambda own, _run: read(own, run_endless_query))

    async def run() -> None:
        async with serve_app(web.site) as connect:
            _, writer = await connect()
            key = f"authorization: Bearer {web.secret}\r\n\r\n".encode()
            writer.write(b"GET /v1/projects HTTP/1.1\r\nhost: localhost\r\n" + key)
            assert await asyncio.to_thread(began.wait, 60)
            writer.close()
        # The server waits for what is under way, and closing the file for reads: both would never end.

    memory._runner.run(run())
    memory.close()


def test_waiting_connections_are_accepted_together() -> None:
    async def count_iterations() -> int:
        async with serve_app(echo) as connect:
            _, writer = await connect()
            with closing(writer), ExitStack() as stack:
                for _ in range(100):
                    stack.enter_context(socket.create_connection(writer.get_extra_info("peername")))
                iterations = 0
                while metrics.CONNECTIONS.labels().value <= 100:
                    await asyncio.sleep(0)
                    iterations += 1
        return iterations

    assert uvloop.run(count_iterations()) < 50
