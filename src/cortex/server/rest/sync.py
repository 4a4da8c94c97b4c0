"""`POST /v1/sync` for callers with an API key. It is not in the catalog, because it is HTTP-only and compressed."""

import asyncio
from collections.abc import Mapping

import msgspec
from starlette.types import Receive

from cortex.errors import Unavailable
from cortex.ops.context import Context
from cortex.server.rest import bodies
from cortex.server.rest.responses import EncodedResponse
from cortex.sync.ops.hub import compression, key_rules
from cortex.sync.ops.hub.answer import answer_message
from cortex.sync.ops.hub.exchange import decode_message, encode_message

# The limits on concurrently decompressed messages, and on the total size of waiting messages.
ANSWERING_MAX = 2
WAITING_BYTES_MAX = 64 << 20


class SyncRoute:
    """The handler for sync messages, with limited concurrency. Use it on one event loop."""

    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(ANSWERING_MAX)
        self._waiting_bytes = 0

    async def answer(self, ctx: Context, headers: Mapping[str, str], receive: Receive) -> EncodedResponse:
        """Return the reply to a sync message, compressed with deflate if the caller accepts that."""
        key_rules.check_key(ctx.caller.grant)  # check before reading or decompressing
        compressed = headers.get("content-encoding", "").strip().lower() in compression.CODINGS
        body = await bodies.read({**headers, "content-encoding": "identity"} if compressed else headers, receive)
        if self._waiting_bytes + len(body) > WAITING_BYTES_MAX:
            raise Unavailable("too many devices are syncing at once", "send it again", retry_after_ms=1_000)
        self._waiting_bytes += len(body)
        try:
            async with self._turns:
                reply = await answer_message(ctx, await decode_message(body, compressed=compressed), member=False)
                deflated = "deflate" in headers.get("accept-encoding", "").replace(" ", "").split(",")
                encoded = await encode_message(reply) if deflated else msgspec.json.encode(reply)
        finally:
            self._waiting_bytes -= len(body)
        reply_headers = [
            (b"content-type", b"application/json"),
            (b"content-length", b"%d" % len(encoded)),
            (b"cache-control", b"no-store"),
            *([(b"content-encoding", b"deflate")] if deflated else []),
        ]
        return EncodedResponse(200, reply_headers, encoded)
