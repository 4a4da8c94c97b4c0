"""Concurrent large request bodies cannot exhaust the server's memory."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from cortex.base import limits
from cortex.server import body_budget
from memory_harness import Memory
from web import Web

LARGE = b'{"query": "' + b"a" * limits.HTTP_BLOCK_BYTES


def test_full_budget_refuses_large_bodies_but_not_small_ones(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(body_budget, "HTTP_ARRIVING_BYTES_MAX", limits.HTTP_BLOCK_BYTES)
    web = Web(memory)

    async def run() -> list[int]:
        came = asyncio.Event()
        goes_on = asyncio.Event()

        async def slow() -> AsyncIterator[bytes]:
            yield b'{"query": "'
            yield b"a" * (limits.HTTP_BLOCK_BYTES - 100)
            came.set()
            await goes_on.wait()
            yield b'"}'

        async def post_parts(*parts: bytes) -> int:
            async def body() -> AsyncIterator[bytes]:
                for part in parts:
                    yield part

            return (await web.ask_async("POST", "/v1/search", content=body())).status_code

        first = asyncio.create_task(web.ask_async("POST", "/v1/search", content=slow()))
        await came.wait()
        beside = [await post_parts(LARGE, b'"}'), await post_parts(b'{"query": ', b'"small"}')]
        goes_on.set()
        return [*beside, (await first).status_code, await post_parts(b'{"query": "', b"a" * 1000, b'"}')]

    assert memory._runner.run(run()) == [503, 200, 200, 200]
