"""Results as clients get them, kept for the second that they were made in: a busy node gives the same ones many times.

No longer, since ages are told in seconds, and since a result may hold what is forgotten by then.
"""

import asyncio
from typing import Any

import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.ops.operation import encode_custom

# Results that are kept for the second that they were made in.
MCP_RECENT_MAX = 256


class ResultCache:
    """Results by the response that they were made of. To be used on one event loop at a time."""

    def __init__(self) -> None:
        self._second = ""
        self._held: dict[bytes, dict[str, Any]] = {}

    def key(self, response: Struct, most: int, *, structured: bool) -> bytes:
        """What a result within `most` tokens is kept by."""
        form = f"{type(response).__name__} {most} {structured} "
        return form.encode() + msgspec.json.encode(response, enc_hook=encode_custom)

    def get(self, key: bytes, second: str) -> dict[str, Any] | None:
        """The result that was made of the same response in this second."""
        return self._held.get(key) if second == self._second else None

    def put(self, key: bytes, second: str, result: dict[str, Any]) -> None:
        """Keep a result, which nobody may change, until the second is over."""
        if second != self._second:
            self._held.clear()
            self._second = second
            asyncio.get_running_loop().call_later(1, self._forget, second)
        if len(self._held) < MCP_RECENT_MAX and len(key) <= limits.ANSWER_BYTES_MAX:
            self._held[key] = result

    def _forget(self, second: str) -> None:
        if second == self._second:
            self._held.clear()
