"""The expiry and the scope of an API key hold on every network transport."""

import asyncio
import sqlite3
from contextlib import closing
from typing import Any

import httpx2
import pytest
import websockets
from network_clients import ACCEPT_HEADER, address, begin_session, headers, session

from cortex.dispatch.catalog import OPERATIONS
from nodes import Node


def create_key(node: Node, **fields: Any) -> str:
    return str(httpx2.post(f"{node.url}/v1/keys", json=fields, headers=headers(node.key), timeout=60).json()["secret"])


def expire_key(node: Node, name: str) -> None:
    """Move the expiry into the past: a test cannot set the clock of another process."""
    with closing(sqlite3.connect(node.db, timeout=60)) as database, database:
        database.execute("UPDATE api_key SET expires_at = created_at WHERE name = ?", (name,))


def test_open_connections_end_when_their_key_expires(shared_node: Node) -> None:
    node = shared_node
    given = headers(create_key(node, name="expiring", scopes=["write"], expires="1d"))
    with httpx2.Client(headers=given, timeout=60) as client:
        within = ACCEPT_HEADER | {"mcp-session-id": begin_session(client, node.url)}

    async def run() -> None:
        async with (
            asyncio.timeout(60),
            httpx2.AsyncClient(headers=given, timeout=60) as http,
            http.stream("GET", address(node, "http"), headers=within) as stream,
            http.stream("GET", address(node, "sse")) as events,
            websockets.connect(address(node, "websocket"), subprotocols=["mcp"], additional_headers=given) as socket,  # type: ignore[list-item]
        ):
            assert stream.status_code == 200
            assert events.status_code == 200

            expire_key(node, "expiring")

            await asyncio.gather(stream.aread(), events.aread(), socket.wait_closed())
            refused = await http.post(address(node, "http"), headers=within, json={})
            assert socket.close_code == 1008
            assert refused.status_code == 401
            assert "expired at" in refused.text

    asyncio.run(run())


@pytest.mark.parametrize(("needed", "lower"), [("write", "read"), ("admin", "write")])
def test_every_tool_refuses_a_key_of_the_next_lower_scope(shared_node: Node, needed: str, lower: str) -> None:
    secret = create_key(shared_node, name=f"below-{needed}", scopes=[lower])
    titles = {one.mcp.title for one in OPERATIONS if one.scope == needed and one.mcp is not None}

    async def run() -> None:
        async with session(shared_node, "http", query="?tools=all") as admin:
            names = [tool.name for tool in (await admin.list_tools()).tools if tool.title in titles]
        assert len(titles) == len(names) > 0
        async with session(shared_node, "http", secret, query="?tools=all") as client:
            for name in names:
                with pytest.raises(Exception, match="Unknown tool"):
                    await client.call_tool(name, {})

    asyncio.run(run())
