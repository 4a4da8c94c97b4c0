"""MCP clients for each of a node's network transports, built on the SDK's session."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import httpx2
import websockets
from mcp.client.sse import sse_client
from mcp.client.streamable_http import streamable_http_client
from tests.mcp.message_streams import message_streams

from mcp import ClientSession
from nodes import Node

TRANSPORTS = ("http", "sse", "websocket")
INITIALIZE = {
    "protocolVersion": "2025-11-25",
    "capabilities": {},
    "clientInfo": {"name": "plain-client", "version": "1"},
}
ACCEPT_HEADER = {"accept": "application/json, text/event-stream"}


def headers(key: str, **more: str) -> dict[str, str]:
    return {"authorization": f"Bearer {key}"} | {name.replace("_", "-"): value for name, value in more.items()}


def address(node: Node, transport: str, query: str = "") -> str:
    """Return the node's URL for a transport."""
    urls = {
        "http": f"{node.url}/mcp",
        "sse": f"{node.url}/sse",
        "websocket": f"{node.url}/mcp".replace("http", "ws", 1),
    }
    return urls[transport] + query


@asynccontextmanager
async def session(
    node: Node,
    transport: str,
    key: str | None = None,
    query: str = "",
    options: dict[str, Any] | None = None,
    **more: str,
) -> AsyncIterator[ClientSession]:
    """Open an initialized session with a node. Extra keywords are headers, and `options` go to the SDK's session."""
    request_headers = headers(key or node.key, **more)
    async with connect_session(transport, address(node, transport, query), request_headers, options) as sdk_session:
        yield sdk_session


@asynccontextmanager
async def connect_session(
    transport: str, url: str, request_headers: dict[str, str], options: dict[str, Any] | None = None
) -> AsyncIterator[ClientSession]:
    """Open an initialized session with the server at `url`."""
    async with (
        _streams(transport, url, request_headers) as (read, write),
        ClientSession(read, write, **(options or {})) as sdk_session,
    ):
        await sdk_session.initialize()
        yield sdk_session


@asynccontextmanager
async def _streams(transport: str, url: str, request_headers: dict[str, str]) -> AsyncIterator[Any]:
    match transport:
        case "http":
            async with (
                httpx2.AsyncClient(headers=request_headers, timeout=60) as http,
                streamable_http_client(url, http_client=http) as streams,
            ):
                yield streams[0], streams[1]
        case "sse":
            async with sse_client(url, headers=request_headers, timeout=60) as streams:
                yield streams
        case "websocket":
            async with _websocket(url, request_headers) as streams:
                yield streams


@asynccontextmanager
async def _websocket(url: str, request_headers: dict[str, str]) -> AsyncIterator[Any]:
    """Relay messages over a WebSocket, for which the SDK has no client."""
    async with (
        websockets.connect(url, subprotocols=["mcp"], additional_headers=request_headers) as socket,  # type: ignore[list-item]
        message_streams(socket, socket.send) as streams,
    ):
        yield streams


def message(method: str, number: int | None = None, params: dict[str, Any] | None = None) -> dict[str, Any]:
    body: dict[str, Any] = {"jsonrpc": "2.0", "method": method}
    body |= {"id": number} if number is not None else {}
    return body | ({"params": params} if params is not None else {})


def begin_session(http: httpx2.Client, url: str, version: str = "2025-11-25") -> str:
    """Complete the handshake with a plain HTTP client, and return the session id."""
    response = http.post(
        f"{url}/mcp", json=message("initialize", 0, INITIALIZE | {"protocolVersion": version}), headers=ACCEPT_HEADER
    )
    assert response.status_code == 200, response.text
    session_id = str(response.headers["mcp-session-id"])
    notification_response = http.post(
        f"{url}/mcp", json=message("notifications/initialized"), headers=ACCEPT_HEADER | {"mcp-session-id": session_id}
    )
    assert notification_response.status_code == 202
    return session_id


def events(text: str) -> list[dict[str, Any]]:
    return [json.loads(line[6:]) for line in text.splitlines() if line.startswith("data: {")]
