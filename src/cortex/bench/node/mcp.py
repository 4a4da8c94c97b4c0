"""Cached searches through the MCP search tool, over each transport."""

import asyncio
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count, islice

import msgspec

from cortex.bench import clock, corpus, figures, fixture
from cortex.bench.figures import Figure, Task
from cortex.bench.node import http_load, node_files, node_process, open_load, rest
from cortex.bench.node.http_load import Framing, Load, LoadClient, LoadReply, Talk
from cortex.bench.node.node_process import ServedNode
from cortex.errors import Unavailable

_INITIALIZE = {
    "protocolVersion": "2025-11-25",
    "capabilities": {},
    "clientInfo": {"name": "cortex-benchmark", "version": "1"},
}
_QUESTIONS = 20
_STORES_PER_SECOND = 10
_SESSION = b"mcp-session-id:"
_WRONG = (b'"isError":true', b'"error":{')


def measure_network(task: Task) -> list[Figure]:
    """Measure MCP over HTTP and WebSockets on a server that also serves REST, and then on the bare SDK."""
    queries = rest.list_distinct_queries(task.size, _QUESTIONS)
    expected = {"rate": figures.at_least(1_500)}
    path = node_files.copy_database(fixture.locate_facts_db(task.path, task.size), "mcp")
    with node_process.run_server(path) as served:
        results = []
        for name, framing, talk, targets in (
            ("MCP over HTTP", _parse_http, _send_over_http, expected),
            ("MCP over WebSockets", _parse_websocket, _send_over_websocket, {}),
        ):
            for clients in (1, rest.BUSY):
                drive = partial(_run_load, served, framing, talk, queries, clients)
                drive(0.1 if task.quick else 1)  # Warm up: the first request loads the SDK.
                label = f"kept search through {name}, {clients} {'client' if clients == 1 else 'clients'}"
                aims = targets if clients == rest.BUSY else {}
                results += node_process.measure_rounds(label, served.read_cpu_ms, drive, aims, quick=task.quick)
        reply_file = task.path / "mcp-reply.json"
        reply_file.write_bytes(_fetch_reply(served, queries))
        drive = partial(_run_load_with_stores, served, queries, corpus.generate_facts(10_000, label="beside MCP"))
        label = f"kept search through MCP over HTTP with {_STORES_PER_SECOND} stores/s, {rest.BUSY} clients"
        results += node_process.measure_rounds(label, served.read_cpu_ms, drive, {}, quick=task.quick)
    node_files.delete_database(path)
    with node_process.run_bare_server("bare_mcp_server", reply_file) as bare:
        drive = partial(_run_load, bare, _parse_http, _send_over_http, queries, rest.BUSY)
        drive(0.1 if task.quick else 1)
        label = f"constant result from the bare MCP SDK, {rest.BUSY} clients"
        return results + node_process.measure_rounds(label, bare.read_cpu_ms, drive, {}, quick=task.quick)


def measure_stdio(task: Task) -> list[Figure]:
    path = fixture.locate_facts_db(task.path, task.size)
    with node_process.run_command(path, "mcp", "start", embedding=False) as process:
        queries = rest.list_distinct_queries(task.size, _QUESTIONS)
        asyncio.run(_run_over_pipes(process, _add_handshake(_generate_calls(queries)), 1))
        return node_process.measure_rounds(
            "kept search through MCP over stdio, 1 client",
            lambda: clock.read_cpu_ms(process.pid),
            lambda seconds: asyncio.run(_run_over_pipes(process, _generate_calls(queries), seconds)),
            {"rate": figures.at_least(1_200)},
            quick=task.quick,
        )


def _run_load(
    served: ServedNode,
    framing: Framing,
    talk: Callable[[ServedNode, Talk], Talk],
    queries: list[str],
    clients: int,
    seconds: float,
) -> Load:
    return http_load.drive(
        served.port, [talk(served, _generate_calls(queries)) for _ in range(clients)], seconds, framing
    )


def _run_load_with_stores(served: ServedNode, queries: list[str], texts: Iterator[corpus.Text], seconds: float) -> Load:
    """Search over HTTP while another client stores facts in a project that is not searched."""
    batch = islice(texts, round(seconds * _STORES_PER_SECOND))
    stores = [rest.build_store(served, corpus.Text(content=text.content, project="project-2")) for text in batch]
    with ThreadPoolExecutor(1) as pool:
        storing = pool.submit(open_load.send_at_rate, served.port, stores, _STORES_PER_SECOND, len(stores))
        load = _run_load(served, _parse_http, _send_over_http, queries, rest.BUSY, seconds)
    if failed := storing.result().failed:
        raise Unavailable(f"{failed} of {len(stores)} stores failed")
    return load


def _fetch_reply(served: ServedNode, queries: list[str]) -> bytes:
    """Return the reply to one search, after the two messages of a handshake."""
    talk = _send_over_http(served, _generate_calls(queries))
    reply = node_process.send_request(served, next(talk))
    for _ in range(2):
        reply = node_process.send_request(served, talk.send(reply))
    return reply.body


def _encode_message(method: str, number: int | None, params: object = None) -> bytes:
    named = {} if number is None else {"id": number}
    return msgspec.json.encode({"jsonrpc": "2.0", "method": method, **named, "params": params or {}})


def _generate_calls(queries: list[str]) -> Talk:
    for number in count(1):
        arguments = {"query": queries[number % len(queries)], "project": "project-1"}
        _reply = yield _encode_message("tools/call", number, {"name": "cortex_search", "arguments": arguments}) + b"\n"


def _add_handshake(calls: Talk) -> Talk:
    yield _encode_message("initialize", 0, _INITIALIZE) + b"\n"
    yield _encode_message("notifications/initialized", None) + b"\n" + next(calls)
    yield from calls


def _send_over_http(served: ServedNode, calls: Talk) -> Talk:
    post = partial(served.encode_request, "POST", "/mcp", accept="application/json, text/event-stream")
    reply = yield post(_encode_message("initialize", 0, _INITIALIZE))
    start = reply.head.lower().index(_SESSION) + len(_SESSION)
    session = reply.head[start:].partition(b"\r")[0].strip().decode()
    yield post(_encode_message("notifications/initialized", None), mcp_session_id=session)
    for call in calls:
        yield post(call, mcp_session_id=session)


def _send_over_websocket(served: ServedNode, calls: Talk) -> Talk:
    yield served.encode_request(
        "GET", "/mcp", connection="Upgrade", upgrade="websocket", sec_websocket_version="13",
        sec_websocket_protocol="mcp", sec_websocket_key="Y29ydGV4IGJlbmNobWFyaw==",
    )  # fmt: skip
    yield _encode_frame(_encode_message("initialize", 0, _INITIALIZE))
    yield _encode_frame(_encode_message("notifications/initialized", None)) + _encode_frame(next(calls))
    for call in calls:
        yield _encode_frame(call)


def _encode_frame(message: bytes) -> bytes:
    """Encode a message as a client frame. The protocol requires a mask, but allows a mask of zeros."""
    size = len(message)
    length = bytes([0x80 | size]) if size < 126 else bytes([0x80 | 126]) + size.to_bytes(2, "big")
    return b"\x81" + length + bytes(4) + message


def _parse_http(buffer: bytes) -> tuple[int, LoadReply] | None:
    parsed = http_load.parse_http_reply(buffer)
    return parsed if parsed is None else (parsed[0], _mark_failure(parsed[1]))


def _parse_websocket(buffer: bytes) -> tuple[int, LoadReply] | None:
    """Parse a frame from the server, or the HTTP response to the WebSocket upgrade."""
    if buffer[:5] == b"HTTP/":
        return http_load.parse_http_reply(buffer)
    if len(buffer) < 10:
        return None
    size = buffer[1]
    start = 2
    if size >= 126:
        start = 4 if size == 126 else 10
        size = int.from_bytes(buffer[2:start], "big")
    if len(buffer) < start + size:
        return None
    return start + size, _mark_failure(LoadReply(200, b"", buffer[start : start + size]))


def _parse_line(buffer: bytes) -> tuple[int, LoadReply] | None:
    end = buffer.find(b"\n")
    return None if end < 0 else (end + 1, _mark_failure(LoadReply(200, b"", buffer[:end])))


def _mark_failure(reply: LoadReply) -> LoadReply:
    wrong = any(sign in reply.body for sign in _WRONG)
    return LoadReply(500, reply.head, reply.body) if wrong else reply


async def _run_over_pipes(process: subprocess.Popen[bytes], talk: Talk, seconds: float) -> Load:
    """Run one client script over the process's pipes, leaving them open."""
    assert process.stdin is not None
    assert process.stdout is not None
    loop = asyncio.get_running_loop()
    done = Load()
    started = time.perf_counter()
    writing = os.fdopen(os.dup(process.stdin.fileno()), "wb", 0)
    out, _ = await loop.connect_write_pipe(asyncio.Protocol, writing)
    client = LoadClient(talk, _parse_line, done, started + seconds, out)
    await loop.connect_read_pipe(lambda: client, os.fdopen(os.dup(process.stdout.fileno()), "rb", 0))
    await http_load.wait_for_clients([client], seconds)
    out.close()
    done.seconds = time.perf_counter() - started
    return done
