"""The SDK's part of a stdio session. It is loaded for the first message that needs it."""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress

import anyio
from mcp.shared.message import SessionMessage
from mcp.types import JSONRPCError, JSONRPCResponse, RequestId

from cortex.mcp import jsonrpc
from cortex.mcp.server import build
from cortex.mcp.session import ClientSession
from cortex.mcp.transports.sdk_stream import Channel

logger = logging.getLogger("cortex.mcp.transport")


class SdkSession:
    """The SDK's server for one client. `write` sends one message."""

    def __init__(self, session: ClientSession, write: Callable[[bytes], Awaitable[None]]) -> None:
        self._write = write
        self._replayed: list[RequestId] = []
        self.channel = Channel(self._deliver)
        self.task = asyncio.create_task(self.channel.run(build(lambda _calling: session)))

    async def replay(self, opening: bytes) -> None:
        """Submit the client's first request, to which it already has the response."""
        self._replayed.append(json.loads(opening)["id"])
        await self.feed(opening)

    async def feed(self, line: bytes) -> None:
        with suppress(anyio.ClosedResourceError, anyio.BrokenResourceError):  # the session is ending
            try:
                sent = jsonrpc.read_message_or_batch(line)
                if isinstance(sent, jsonrpc.MessageBatch):
                    await self.channel.feed_batch(sent, self._send)
                else:
                    await self.channel.feed(sent)
            except jsonrpc.NotAMessage as error:
                logger.warning("rejected a line: %s", error)
                await self._send(error.answer)

    async def _deliver(self, item: SessionMessage) -> None:
        message = item.message
        if isinstance(message, JSONRPCResponse | JSONRPCError) and message.id in self._replayed:
            self._replayed.clear()
            if isinstance(message, JSONRPCError):
                logger.error("the SDK rejected a handshake that was already accepted: %s", message.error.message)
        else:
            await self._send(message)

    async def _send(self, message: jsonrpc.Outgoing) -> None:
        await self._write(jsonrpc.encode(message))
