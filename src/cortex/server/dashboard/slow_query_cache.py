"""Answers that may be a little old, so that figures which take long to count are not counted for every look at them."""

import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import msgspec
from msgspec import Struct

from cortex.ops.context import Caller
from cortex.ops.operation import Request

LATELY_TIMES = 30
LATELY_MAX = 200
# Even with no commit an answer ages: facts expire, and cited code changes.
UNCHANGED_SECONDS = 60

R = TypeVar("R", bound=Struct)


class SlowQueryCache:
    """Gives an answer again for LATELY_TIMES as long as it took to make. To be used on one event loop."""

    def __init__(self) -> None:
        # By what was asked and by what its caller may see: when it is too old, the answer, its time and its version.
        self._held: OrderedDict[tuple[Any, ...], tuple[float, Any, float, object]] = OrderedDict()

    async def answer(
        self, caller: Caller, request: Request[R], ask: Callable[[Request[R]], Awaitable[R]], version: object = None
    ) -> R:
        """Return the result of `ask`, or a recent one for a caller with the same rights.

        With a `version` of the data, a result is also reused for UNCHANGED_SECONDS while that stays the same.
        """
        grant = caller.grant
        key = (type(request), msgspec.msgpack.encode(request), caller.project, grant.scope, grant.reach)
        until, found, made_at, made_from = self._held.get(key, (0.0, None, 0.0, None))
        started = time.monotonic()
        is_unchanged = version is not None and version == made_from and started < made_at + UNCHANGED_SECONDS
        if started >= until and not is_unchanged:
            found = await ask(request)
            now = time.monotonic()
            self._held[key] = now + LATELY_TIMES * (now - started), found, now, version
            self._held.move_to_end(key)
            while len(self._held) > LATELY_MAX:
                self._held.popitem(last=False)
        answer: R = found
        return answer
