"""A one-second cache of rendered results, since a busy server sends the same ones many times.

Entries cannot live longer, because results show ages in seconds and their facts may be forgotten meanwhile.
"""

import asyncio
from typing import Any

import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.ops.operation import encode_custom

MCP_RECENT_MAX = 256


class ResultCache:
    """Results keyed by the response that they were rendered from. Use it on one event loop at a time."""

    def __init__(self) -> None:
        self._second = ""
        self._results: dict[bytes, dict[str, Any]] = {}

    def make_key(self, response: Struct, max_tokens: int, *, structured: bool) -> bytes:
        form = f"{type(response).__name__} {max_tokens} {structured} "
        return form.encode() + msgspec.json.encode(response, enc_hook=encode_custom)

    def get(self, key: bytes, second: str) -> dict[str, Any] | None:
        return self._results.get(key) if second == self._second else None

    def put(self, key: bytes, second: str, result: dict[str, Any]) -> None:
        """Cache a result until the second is over. Callers must not modify it."""
        if second != self._second:
            self._results.clear()
            self._second = second
            asyncio.get_running_loop().call_later(1, self._forget, second)
        if len(self._results) < MCP_RECENT_MAX and len(key) <= limits.ANSWER_BYTES_MAX:
            self._results[key] = result

    def _forget(self, second: str) -> None:
        if second == self._second:
            self._results.clear()
