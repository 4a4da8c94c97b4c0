"""`cortex quickstart edge`: a server for a small device, used through the MCP SDK's client."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import httpx2
from mcp.client.streamable_http import streamable_http_client
from prometheus_client.parser import text_string_to_metric_families

from cortex.bench.cluster.local_node import REQUEST_SECONDS, LocalNode, reserve_port
from cortex.bench.demos.story import (
    PROJECT,
    print_detail,
    print_heading,
    print_result,
    print_step,
    require,
    run_server,
)
from mcp import ClientSession

_FACT = "The freezer's alarm goes off above minus 15 degrees."
_QUERY = "freezer alarm"
_CLIENTS = 16
_STORES_PER_CLIENT = 10
# A background write can empty the cache, and a breaker is open only for a second at first.
_ATTEMPTS = 5


def show_edge(folder: Path) -> None:
    print_heading("A throwaway Cortex server runs in edge mode, as on a small device. It has no embedding model.")
    with run_server(folder, CORTEX_EDGE_MODE="on") as server:
        asyncio.run(_use_server(server))
        _show_memory(server)
        _break_embedder(server)


async def _use_server(server: LocalNode) -> None:
    print_step(1, "The client of the official MCP SDK connects over HTTP, and calls a tool.")
    async with _connect(server) as (session, http):
        tools = (await session.list_tools()).tools
        print_detail(f"tools: {', '.join(tool.name for tool in tools)}")
        await _call_tool(session, "cortex_store", content=_FACT)
        print_detail(f"cortex_store: {_FACT}")
        await _repeat_search(server, session)
        await _store_concurrently(http)


async def _repeat_search(server: LocalNode, session: ClientSession) -> None:
    print_step(2, f'The client searches for "{_QUERY}" twice.')
    is_hit = False
    for _ in range(_ATTEMPTS):
        hits_before = server.call("GET", "/v1/edge/metrics")["cache_hits"]
        milliseconds = await _find_fact(session)
        is_hit = server.call("GET", "/v1/edge/metrics")["cache_hits"] > hits_before
        print_detail(f"cortex_search: found in {milliseconds:.1f} ms, cache {'hit' if is_hit else 'miss'}")
        if is_hit:
            break
    require(is_hit, "a repeated search did not come from the cache")


async def _store_concurrently(http: httpx2.AsyncClient) -> None:
    stores = _CLIENTS * _STORES_PER_CLIENT
    print_step(3, f"{_CLIENTS} sensors store {stores} facts over REST, all at once.")

    async def store_readings(sensor: int) -> None:
        for hour in range(_STORES_PER_CLIENT):
            body = {"content": f"Sensor {sensor} was calibrated at {hour}:00.", "project": PROJECT}
            response = await http.post("/v1/facts", json=body)
            require(response.is_success, f"a store failed: {response.text}")

    commits_before = await _count_commits(http)
    await asyncio.gather(*map(store_readings, range(_CLIENTS)))
    commits = await _count_commits(http) - commits_before
    require(0 < commits < stores, f"{stores} concurrent stores took {commits} commits")
    print_result(f"Waiting writes are batched, so the server needed only {commits} commits.")


def _show_memory(server: LocalNode) -> None:
    print_step(4, "The server reports how much RAM it uses.")
    health = server.call("GET", "/v1/edge/health")
    if health["memory_mb"] is None:
        print_result("This system does not report a process's memory.")
        return
    print_result(f"It uses {health['memory_mb']:.0f} MB, and its limit is {health['memory_mb_max']} MB.")
    require(health["memory_mb"] <= health["memory_mb_max"], "the server uses more memory than its limit")


def _break_embedder(server: LocalNode) -> None:
    print_step(5, "The server restarts with an embedding service, but that service is down.")
    server.stop()
    with ExitStack() as stack:
        server.environment = {
            **server.environment,
            "CORTEX_EMBEDDER_KIND": "http",
            "CORTEX_EMBEDDER_URL": f"http://127.0.0.1:{reserve_port(stack)}/v1",
            "CORTEX_EMBEDDER_MODEL": "example",
        }
        server.start()
        server.wait_until_serving()
        asyncio.run(_search_with_open_breaker(server))


async def _search_with_open_breaker(server: LocalNode) -> None:
    async with _connect(server) as (session, _):
        for _attempt in range(_ATTEMPTS):
            await _find_fact(session)
            (breaker,) = server.call("GET", "/v1/edge/health")["breakers"]
            if breaker["state"] == "open":
                break
        require(breaker["state"] == "open", "the embedder's circuit breaker did not open")
        print_detail(f"circuit breaker of the embedder: open, next attempt in {breaker['retry_ms']} ms")
        print_detail(f"cortex_search: found in {await _find_fact(session):.1f} ms")
    print_result("An open breaker stops calls to the service. Search uses the full-text index instead.")


@asynccontextmanager
async def _connect(server: LocalNode) -> AsyncIterator[tuple[ClientSession, httpx2.AsyncClient]]:
    headers = {"authorization": f"Bearer {server.key}"}
    async with (
        httpx2.AsyncClient(base_url=server.url, headers=headers, timeout=REQUEST_SECONDS, trust_env=False) as http,
        streamable_http_client(f"{server.url}/mcp", http_client=http) as streams,
        ClientSession(streams[0], streams[1], read_timeout_seconds=REQUEST_SECONDS) as session,
    ):
        await session.initialize()
        yield session, http


async def _call_tool(session: ClientSession, tool: str, **arguments: str) -> str:
    result = await session.call_tool(tool, {**arguments, "project": PROJECT})
    text = "".join(part.text for part in result.content if part.type == "text")
    require(not result.is_error, f"{tool} failed: {text}")
    return text


async def _find_fact(session: ClientSession) -> float:
    """Search for the first fact, and return the time that it took in milliseconds."""
    started = time.perf_counter()
    text = await _call_tool(session, "cortex_search", query=_QUERY)
    milliseconds = (time.perf_counter() - started) * 1000
    require(_FACT in text, f"the search did not find the fact: {text}")
    return milliseconds


async def _count_commits(http: httpx2.AsyncClient) -> int:
    families = text_string_to_metric_families((await http.get("/metrics")).text)
    samples = (sample for family in families for sample in family.samples)
    return round(sum(sample.value for sample in samples if sample.name == "cortex_commit_operations_count"))
