"""Large MCP messages share a memory budget, and none expands far beyond its wire size in memory."""

import asyncio
import json
from collections.abc import AsyncIterator
from typing import Any

import httpx2
import pytest
import websockets
from network_clients import ACCEPT_HEADER, INITIALIZE, begin_session, events, headers, message

from cortex.base import limits
from cortex.mcp import jsonrpc
from nodes import Node

NEWEST = "2026-07-28"
CALLED = {"mcp-protocol-version": NEWEST, "mcp-method": "tools/call", "mcp-name": "cortex_store"}


@pytest.fixture(scope="module")
def node(shared_node: Node) -> Node:
    return shared_node


def encode_store_call(argument: Any, number: int = 7) -> bytes:
    called = {"name": "cortex_store", "arguments": {"content": argument}}
    return json.dumps(message("tools/call", number, called)).encode()


async def _send_over_websocket(node: Node, text: str) -> Any:
    """What is answered on a WebSocket to one message."""
    address = f"{node.url.replace('http', 'ws', 1)}/mcp"
    async with websockets.connect(address, additional_headers=headers(node.key)) as socket:
        await socket.send(text)
        return json.loads(await socket.recv())


def test_too_many_values_are_refused_on_every_transport(node: Node) -> None:
    many = encode_store_call([{}] * (jsonrpc.MCP_VALUES_MAX + 1))

    with httpx2.Client(headers=headers(node.key) | {"content-type": "application/json"}, timeout=60) as http:
        session = {"mcp-session-id": begin_session(http, node.url)}
        posted = [
            http.post(f"{node.url}/mcp", content=many, headers=ACCEPT_HEADER | more) for more in (session, CALLED)
        ]

    assert [answer.status_code for answer in posted] == [400, 400]
    for refusal in (*(answer.json() for answer in posted), asyncio.run(_send_over_websocket(node, many.decode()))):
        assert refusal["id"] == 7
        assert f"more than {jsonrpc.MCP_VALUES_MAX} values" in refusal["error"]["message"]


def test_commas_in_strings_do_not_count_as_values(node: Node) -> None:
    listed = '"1",[2]\n' * (jsonrpc.MCP_VALUES_MAX // 2)

    with httpx2.Client(headers=headers(node.key) | {"content-type": "application/json"}, timeout=60) as http:
        session = ACCEPT_HEADER | {"mcp-session-id": begin_session(http, node.url)}
        response = http.post(f"{node.url}/mcp", content=encode_store_call(listed), headers=session)

    # A slow reply comes as an event stream.
    is_stream = response.headers["content-type"].startswith("text/event-stream")
    answer = events(response.text)[-1] if is_stream else response.json()
    assert answer["result"]["content"][0]["text"].startswith("Stored.")


def test_full_budget_refuses_large_messages_but_not_small_ones(node: Node) -> None:
    text = "a" * (limits.MCP_LINE_BYTES_MAX - 1_000)

    async def run() -> tuple[list[httpx2.Response], list[httpx2.Response]]:
        given = headers(node.key) | ACCEPT_HEADER | {"content-type": "application/json"}
        waiting = asyncio.Semaphore(0)
        goes_on = asyncio.Event()

        async def slow(number: int) -> AsyncIterator[bytes]:
            large = encode_store_call(text, number)
            yield large[:-1]
            waiting.release()
            await goes_on.wait()
            yield large[-1:]

        async with httpx2.AsyncClient(headers=given, timeout=60) as http:

            async def post_content(content: Any) -> httpx2.Response:
                return await http.post(f"{node.url}/mcp", content=content, headers=session)

            begun = await http.post(f"{node.url}/mcp", json=message("initialize", 0, INITIALIZE))
            session = {"mcp-session-id": begun.headers["mcp-session-id"]}
            held = [asyncio.create_task(post_content(slow(number))) for number in (1, 2)]
            for _ in held:
                await waiting.acquire()
            beside = [await post_content(encode_store_call(text)), await post_content(json.dumps(message("ping", 8)))]
            with pytest.raises(websockets.ConnectionClosed):
                await _send_over_websocket(node, encode_store_call(text).decode())
            goes_on.set()
            return beside, await asyncio.gather(*held)

    (refused, small), held = asyncio.run(run())

    assert refused.status_code == 503
    assert refused.headers["retry-after"] == "1"
    assert [answer.status_code for answer in (small, *held)] == [200, 200, 200]
