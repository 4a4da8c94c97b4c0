"""A short-lived cache for statistics that are too slow to compute on every page view."""

import time
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
from cachetools import LRUCache
from msgspec import Struct

from cortex.ops.context import Caller
from cortex.ops.operation import Request, encode_custom

REUSE_FACTOR = 30
ENTRIES_MAX = 200
# Results go stale even without a commit, because facts expire and cited code changes.
UNCHANGED_SECONDS = 60


class SlowQueryCache:
    """A cache that keeps a result for REUSE_FACTOR times its computation time. Use it on one event loop."""

    def __init__(self) -> None:
        # Maps a request and the caller's access to the expiry, result, creation time and data version.
        self._entries: LRUCache[tuple[Any, ...], tuple[float, Any, float, object]] = LRUCache(ENTRIES_MAX)

    async def answer[R: Struct](
        self, caller: Caller, request: Request[R], ask: Callable[[Request[R]], Awaitable[R]], version: object = None
    ) -> R:
        """Return the result of `ask`, or a recent result for a caller with the same rights.

        If `version` is passed and has not changed, a result is reused for up to UNCHANGED_SECONDS.
        """
        grant = caller.grant
        encoded = msgspec.msgpack.encode(request, enc_hook=encode_custom)
        key = (type(request), encoded, caller.project, grant.scope, grant.reach)
        until, result, made_at, made_from = self._entries.get(key, (0.0, None, 0.0, None))
        started = time.monotonic()
        is_unchanged = version is not None and version == made_from and started < made_at + UNCHANGED_SECONDS
        if started >= until and not is_unchanged:
            result = await ask(request)
            now = time.monotonic()
            self._entries[key] = now + REUSE_FACTOR * (now - started), result, now, version
        answer: R = result
        return answer
