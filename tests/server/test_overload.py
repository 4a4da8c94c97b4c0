"""A server refuses new requests while the accepted ones wait too long. The queues run on a simulated clock."""

import asyncio
import json
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from functools import partial
from types import SimpleNamespace
from typing import Any

import httpx2
import pytest
from in_process_node import InProcessNode, Log

from cortex.base import limits, queue_pace, times
from cortex.db.connect import connect
from cortex.memory.background import bounded_call
from cortex.memory.ops.search import search
from cortex.server import overload
from cortex.trust.access import grants
from memory_harness import Memory

WAITING = 2 * limits.OVERLOAD_WAITING_MIN
# The seconds that the finished jobs took.
SLOW_JOBS = [0.01] * 40
QUICK_JOBS = [0.001] * 40
ONE_LONG_JOB = [0.001] * 20 + [60] + [0.001] * 5

SEARCH = ("POST", "/v1/search", {"query": "deploy", "mode": "text"})
STORE = ("POST", "/v1/facts", {"content": "We deploy on Mondays"})
INITIALIZE = {
    "jsonrpc": "2.0",
    "id": 1,
    "method": "initialize",
    "params": {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}},
}
TOOL_CALL = {"jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": {"name": "cortex_search"}}

Submit = Callable[[Callable[..., None]], Awaitable[None]]


class BusyNode:
    """A node whose queues can be filled with jobs."""

    def __init__(self, memory: Memory) -> None:
        self.node = InProcessNode(memory)
        self.database = memory.app.context.database
        self.key = self.node.key(name="admin", scopes=["admin"])
        self.seconds = 0.0

    def send(
        self,
        request: tuple[str, str, Any],
        submit: Submit,
        durations: list[float],
        waiting: int = WAITING,
        headers: dict[str, str] | None = None,
    ) -> httpx2.Response:
        """Send a request after jobs of these `durations` have run, while `waiting` others are queued."""
        method, path, body = request
        arrived = asyncio.Event()

        async def site(scope: Any, receive: Any, send: Any) -> None:
            arrived.set()  # The server decides before this task is next suspended.
            await self.node.site(scope, receive, send)

        async def run() -> httpx2.Response:
            transport = httpx2.ASGITransport(app=site)
            async with httpx2.AsyncClient(transport=transport, base_url="http://localhost") as http:
                async with self._fill_queue(submit, durations, waiting):
                    response = asyncio.ensure_future(http.request(method, path, json=body, headers=headers or self.key))
                    await arrived.wait()
                return await response

        return self.node.memory.run(run())

    def send_batch(self, count: int, seconds_each: float) -> set[int]:
        """Send requests that start in one iteration of the event loop, and return their statuses."""

        async def site(scope: Any, receive: Any, send: Any) -> None:
            self.seconds += seconds_each
            await self.node.site(scope, receive, send)

        async def run() -> set[int]:
            async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app=site), headers=self.key) as http:
                responses = await asyncio.gather(*(http.get("http://localhost/v1/key") for _ in range(count)))
            return {response.status_code for response in responses}

        return self.node.memory.run(run())

    @asynccontextmanager
    async def _fill_queue(self, submit: Submit, durations: list[float], waiting: int) -> AsyncIterator[None]:
        all_queued = threading.Event()
        blocked = threading.Event()
        released = threading.Event()

        def advance_clock(seconds: float, *_: object) -> None:
            all_queued.wait()
            self.seconds += seconds

        def block(*_: object) -> None:
            blocked.set()
            released.wait()

        jobs = [*(partial(advance_clock, seconds) for seconds in durations), block]
        jobs += [partial(advance_clock, 0)] * waiting
        tasks = [asyncio.ensure_future(submit(job)) for job in jobs]
        await asyncio.sleep(0)
        all_queued.set()
        try:
            assert await asyncio.to_thread(blocked.wait, 60)
            yield
        finally:
            released.set()
            await asyncio.gather(*tasks)


@pytest.fixture
def busy(memory_factory: Callable[..., Memory], monkeypatch: pytest.MonkeyPatch) -> BusyNode:
    node = BusyNode(memory_factory(embedder_kind="none", readers=1))
    node.node.memory.hold_background()
    for module in (queue_pace, overload):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: node.seconds))
    monkeypatch.setattr(bounded_call, "_slots", bounded_call._Slots(1))
    return node


@pytest.mark.parametrize("request_parts", [SEARCH, STORE])
def test_slow_read_queue_refuses_requests(busy: BusyNode, request_parts: tuple[str, str, Any]) -> None:
    response = busy.send(request_parts, busy.database.read, SLOW_JOBS)

    assert response.status_code == 503
    assert response.headers["retry-after"] == "1"
    assert response.json()["kind"] == "unavailable"
    assert response.json()["retry_after_ms"] == 1_000
    assert busy.node.get("/v1/facts", headers=busy.key).json()["facts"] == []


def test_slow_write_queue_refuses_only_writes(busy: BusyNode) -> None:
    assert busy.send(STORE, busy.database.write, SLOW_JOBS).status_code == 503
    assert busy.send(SEARCH, busy.database.write, SLOW_JOBS).status_code == 200


def test_slow_commits_of_full_batches_refuse_writes(busy: BusyNode) -> None:
    batch = [0] * (limits.BATCH_OPS_MAX - 1) + [0.2]

    assert busy.send(STORE, busy.database.write, 4 * batch, waiting=2 * limits.BATCH_OPS_MAX).status_code == 503


def test_slow_embedder_queue_refuses_only_requests_that_embed(busy: BusyNode) -> None:
    assert busy.send(SEARCH, bounded_call.call_with_timeout, SLOW_JOBS).status_code == 503
    assert busy.send(("GET", "/v1/facts", None), bounded_call.call_with_timeout, SLOW_JOBS).status_code == 200


@pytest.mark.parametrize("queue", ["read", "write"])
@pytest.mark.parametrize(
    ("durations", "waiting"),
    [(QUICK_JOBS, WAITING), (ONE_LONG_JOB, WAITING), ([], WAITING), ([1] * 40, limits.OVERLOAD_WAITING_MIN // 2)],
    ids=["quick jobs", "one long job", "a burst", "few clients"],
)
def test_ordinary_queues_refuse_nothing(busy: BusyNode, queue: str, durations: list[float], waiting: int) -> None:
    assert busy.send(STORE, getattr(busy.database, queue), durations, waiting).status_code == 201


def test_slow_event_loop_refuses_requests_until_it_has_caught_up(busy: BusyNode) -> None:
    statuses = [busy.send_batch(WAITING, seconds_each) for seconds_each in (0.005, 0.005, 0.0001, 0.0001)]

    assert statuses == [{200}, {200}, {503}, {200}]


@pytest.mark.parametrize(("count", "seconds_each"), [(WAITING, 0.0001), (4, 0.1)], ids=["quick", "few"])
def test_ordinary_batches_refuse_nothing(busy: BusyNode, count: int, seconds_each: float) -> None:
    assert [busy.send_batch(count, seconds_each) for _ in range(4)] == [{200}] * 4


def test_slow_event_loop_is_forgotten_after_a_pause(busy: BusyNode) -> None:
    for _ in range(2):
        busy.send_batch(WAITING, 0.005)
    busy.seconds += 1

    assert busy.send_batch(1, 0) == {200}


def test_earlier_overload_does_not_count_against_a_burst(busy: BusyNode) -> None:
    busy.send(SEARCH, busy.database.read, SLOW_JOBS)

    assert busy.send(SEARCH, busy.database.read, []).status_code == 200


@pytest.mark.parametrize("path", ["/health", "/health/live", "/metrics", "/v1/keys", "/v1/edge/metrics"])
def test_monitoring_is_not_refused(busy: BusyNode, path: str) -> None:
    assert busy.send(("GET", path, None), busy.database.read, SLOW_JOBS).status_code == 200


@pytest.mark.parametrize("queue", ["read", "write"])
def test_key_can_be_revoked_in_overload(busy: BusyNode, queue: str) -> None:
    flooding = busy.node.key(name="flooding", scopes=["write"])

    response = busy.send(("DELETE", "/v1/keys/flooding", None), getattr(busy.database, queue), SLOW_JOBS)

    assert response.status_code == 200
    assert busy.node.get("/v1/facts", headers=flooding).status_code == 401


def test_person_can_be_removed_in_overload(busy: BusyNode) -> None:
    with closing(connect(busy.database.path, busy_timeout_ms=30_000)) as tx:
        grants.save_person(tx, "https://id.example", "1", "ana", times.now())

    response = busy.send(("POST", "/v1/people/remove", {"person": "ana"}), busy.database.write, SLOW_JOBS)

    assert response.status_code == 200


def test_owner_is_not_refused(busy: BusyNode) -> None:
    owner = {"authorization": f"Bearer {busy.node.authenticator.own_secret}"}

    assert busy.send(SEARCH, busy.database.read, SLOW_JOBS, headers=owner).status_code == 200


def test_cached_response_is_not_refused(busy: BusyNode) -> None:
    semantic_index = busy.node.memory.app.context.semantic_index
    semantic_index.links_before_reads = False  # as on a server
    semantic_index.close()
    busy.node.memory.store("We deploy on Mondays")
    path = "/v1/search?query=deploy&mode=text"
    for _ in range(3):
        busy.node.get(path, headers=busy.key)
        busy.node.memory.run(busy.node.authenticator.close())  # waits until the key's first use is recorded

    assert busy.send(("GET", path, None), busy.database.read, SLOW_JOBS).status_code == 200


def test_tool_call_is_refused_but_the_handshake_is_not(busy: BusyNode) -> None:
    headers = {**busy.key, "accept": "application/json, text/event-stream"}

    handshake = busy.send(("POST", "/mcp", INITIALIZE), busy.database.read, SLOW_JOBS, headers=headers)
    call = busy.send(("POST", "/mcp", TOOL_CALL), busy.database.read, SLOW_JOBS, headers=headers)
    busy.node.memory.run(busy.node.mcp.close())

    assert handshake.status_code == 200
    assert call.status_code == 503
    assert call.headers["retry-after"] == "1"
    assert "the server is overloaded" in call.json()["error"]["message"]


async def send_burst(busy: BusyNode, count: int, seconds_each: float, patch: pytest.MonkeyPatch) -> list[int]:
    """Send hybrid searches that all arrive before the first one ends, and return their statuses."""
    all_arrived = asyncio.Event()
    run_query = search.run_query

    async def run_slowly(ctx: Any, request: search.SearchFacts, query: Any) -> search.SearchResult:
        if request.mode == "hybrid":
            await all_arrived.wait()
        result = await run_query(ctx, request, query)
        busy.seconds += seconds_each
        return result

    patch.setattr(search, "run_query", run_slowly)
    transport = httpx2.ASGITransport(app=busy.node.site)
    async with httpx2.AsyncClient(transport=transport, base_url="http://localhost", headers=busy.key) as http:
        burst = asyncio.gather(*(http.get(f"/v1/search?query=word{number}") for number in range(count)))
        # Other work does not wait behind the burst.
        for path in ("/v1/keys", "/v1/search?query=deploy&mode=text"):
            assert (await http.get(path)).status_code == 200
        assert (await http.post("/v1/users/recall", json={"user": "ana"})).status_code == 200
        all_arrived.set()
        return [response.status_code for response in await burst]


def test_end_of_a_slow_burst_is_refused(busy: BusyNode, monkeypatch: pytest.MonkeyPatch) -> None:
    statuses = busy.node.memory.run(send_burst(busy, 200, 0.05, monkeypatch))

    assert set(statuses[: limits.OVERLOAD_WAITING_MIN]) == {200}
    assert set(statuses[100:]) == {503}
    assert busy.node.get("/v1/search?query=deploy", headers=busy.key).status_code == 200


@pytest.mark.parametrize(("count", "seconds_each"), [(200, 0.001), (32, 1)], ids=["quick", "few"])
def test_ordinary_burst_is_completed(
    busy: BusyNode, monkeypatch: pytest.MonkeyPatch, count: int, seconds_each: float
) -> None:
    assert set(busy.node.memory.run(send_burst(busy, count, seconds_each, monkeypatch))) == {200}


@pytest.mark.parametrize("is_granted", [False, True], ids=["while waiting", "as its turn comes"])
def test_cancelled_search_passes_its_turn_on(is_granted: bool) -> None:
    async def run() -> None:
        queue = overload.SearchQueue()
        for _ in range(overload.SEARCHES_RUNNING_MAX):
            await queue.__aenter__()
        cancelled = asyncio.create_task(queue.__aenter__())
        following = asyncio.create_task(queue.__aenter__())
        await asyncio.sleep(0)
        if not is_granted:
            cancelled.cancel()
        await queue.__aexit__()
        cancelled.cancel()
        await asyncio.wait_for(following, 60)

    asyncio.run(run())


@pytest.mark.parametrize("is_owner", [False, True])
def test_websocket_tool_call_is_refused_unless_it_is_the_owners(
    busy: BusyNode, monkeypatch: pytest.MonkeyPatch, is_owner: bool
) -> None:
    monkeypatch.setattr(busy.database, "are_reads_overloaded", lambda: True)
    secret = f"Bearer {busy.node.authenticator.own_secret}" if is_owner else busy.key["authorization"]
    headers = [(b"host", b"localhost"), (b"authorization", secret.encode())]
    scope = {"type": "websocket", "path": "/mcp", "raw_path": b"/mcp", "query_string": b"", "headers": headers}
    call = {**TOOL_CALL, "params": {"name": "cortex_store", "arguments": STORE[2]}}

    async def talk() -> Any:
        incoming: asyncio.Queue[Any] = asyncio.Queue()
        outgoing: asyncio.Queue[Any] = asyncio.Queue()
        serving = asyncio.create_task(busy.node.site(scope, incoming.get, outgoing.put))
        incoming.put_nowait({"type": "websocket.connect"})
        await outgoing.get()
        for message in (INITIALIZE, call):
            incoming.put_nowait({"type": "websocket.receive", "text": json.dumps(message)})
            reply = await outgoing.get()
        incoming.put_nowait({"type": "websocket.disconnect"})
        await serving
        await busy.node.mcp.close()
        return json.loads(reply["text"])["result"]

    result = busy.node.memory.run(talk())

    assert result["isError"] != is_owner
    assert ("the server is overloaded" in result["content"][0]["text"]) != is_owner


def test_refusals_share_one_log_line(busy: BusyNode, capture_log: Callable[..., Log]) -> None:
    log = capture_log()

    for _ in range(3):
        busy.send(SEARCH, busy.database.read, SLOW_JOBS)
    busy.node.access.finish()

    assert [(line["event"], line["count"]) for line in log.records] == [("requests refused in overload", 3)]
    assert 'route="/v1/search",status="503"' in busy.node.get("/metrics").text


@pytest.mark.parametrize("is_owner", [False, True])
def test_sse_tool_call_is_refused_unless_it_is_the_owners(
    busy: BusyNode, monkeypatch: pytest.MonkeyPatch, is_owner: bool
) -> None:
    monkeypatch.setattr(busy.database, "are_reads_overloaded", lambda: True)
    secret = f"Bearer {busy.node.authenticator.own_secret}" if is_owner else busy.key["authorization"]
    headers = [(b"host", b"localhost"), (b"authorization", secret.encode())]
    scope = {"type": "http", "method": "GET", "path": "/sse", "raw_path": b"/sse", "query_string": b""}
    call = {**TOOL_CALL, "params": {"name": "cortex_store", "arguments": STORE[2]}}
    incoming: asyncio.Queue[Any] = asyncio.Queue()
    outgoing: asyncio.Queue[Any] = asyncio.Queue()

    async def read_event() -> str:
        body = b""
        while b"data: " not in body:
            body = (await outgoing.get()).get("body", b"")
        return body.partition(b"data: ")[2].decode().strip()

    async def talk() -> Any:
        serving = asyncio.create_task(busy.node.site({**scope, "headers": headers}, incoming.get, outgoing.put))
        endpoint = await read_event()
        transport = httpx2.ASGITransport(app=busy.node.site)
        async with httpx2.AsyncClient(transport=transport, base_url="http://localhost", headers=headers) as http:
            for message in (INITIALIZE, call):
                assert (await http.post(endpoint, json=message)).status_code == 202
                reply = await read_event()
        incoming.put_nowait({"type": "http.disconnect"})
        await serving
        await busy.node.mcp.close()
        return json.loads(reply)["result"]

    result = busy.node.memory.run(talk())

    assert result["isError"] != is_owner
    assert ("the server is overloaded" in result["content"][0]["text"]) != is_owner
