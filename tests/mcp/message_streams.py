"""Adapt any text transport to the pair of streams that the SDK's client uses."""

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import anyio
from mcp.shared.message import SessionMessage
from mcp_types import jsonrpc_message_adapter


@asynccontextmanager
async def message_streams(texts: AsyncIterable[Any], send: Callable[[str], Awaitable[None]]) -> AsyncIterator[Any]:
    send_in, receive_in = anyio.create_memory_object_stream[SessionMessage | Exception](0)
    send_out, receive_out = anyio.create_memory_object_stream[SessionMessage](0)

    async def forward_incoming() -> None:
        async with send_in:
            async for text in texts:
                await send_in.send(SessionMessage(jsonrpc_message_adapter.validate_json(text, by_name=False)))

    async def forward_outgoing() -> None:
        async for item in receive_out:
            await send(item.message.model_dump_json(by_alias=True, exclude_unset=True))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(forward_incoming)
        tasks.start_soon(forward_outgoing)
        async with receive_in, send_out, receive_out:
            yield receive_in, send_out
            tasks.cancel_scope.cancel()
