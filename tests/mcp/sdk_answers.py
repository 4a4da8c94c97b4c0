"""Capture the exact bytes with which the SDK's server responds."""

import asyncio

from mcp.shared.message import SessionMessage
from mcp_types import JSONRPCRequest

from cortex.mcp import jsonrpc
from cortex.mcp.connection import identify_stdio
from cortex.mcp.project import ProjectResolver
from cortex.mcp.server import build
from cortex.mcp.session import ClientSession
from cortex.mcp.transports.sdk_stream import Channel
from cortex.settings import Settings, load


def sdk_answers(*lines: bytes, settings: Settings | None = None) -> list[bytes]:
    """Send requests one at a time, and return the responses. The requests must not need a Cortex operation."""

    async def ask() -> list[bytes]:
        responses: list[bytes] = []

        async def deliver(item: SessionMessage) -> None:
            responses.append(jsonrpc.encode(item.message) + b"\n")

        client = ClientSession(settings or load(), None, None, ProjectResolver(None), connection=identify_stdio())  # type: ignore[arg-type]
        channel = Channel(deliver)
        server_task = asyncio.create_task(channel.run(build(lambda _ctx: client)))
        for line in lines:
            message = jsonrpc.read(line)
            assert isinstance(message, JSONRPCRequest)
            await channel.feed(message)
            await channel.drain()
        channel.close()
        await server_task
        return responses

    return asyncio.run(ask())
