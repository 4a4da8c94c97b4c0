"""The access log: a line for each request, and for many requests a second a line that counts the others.

A line costs as much as several answers that were kept, so that a busy node lists only some of those that went well.
"""

import logging
import time
from collections.abc import Callable

from cortex.server.request_info import RequestInfo

# What is beyond these is counted in a line.
ACCESS_LINES_PER_SECOND = 20
ACCESS_FAILED_LINES_PER_SECOND = 1_000

logger = logging.getLogger("cortex.serving.access")


class AccessLog:
    """To be used on one event loop."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._second = 0
        # Of requests that went well, and of those that failed.
        self._listed = [0, 0]
        self._most = (ACCESS_LINES_PER_SECOND, ACCESS_FAILED_LINES_PER_SECOND)

    def note(self, seen: RequestInfo) -> None:
        """List a request that was answered. Never its path, query or body: those belong to whoever sent them."""
        failed = seen.status >= 400
        level = logging.ERROR if seen.status >= 500 else logging.WARNING if failed else logging.INFO
        if not logger.isEnabledFor(level):
            return
        if (second := int(self._clock())) != self._second:
            self.finish()
            self._second = second
        self._listed[failed] += 1
        if self._listed[failed] > self._most[failed]:
            return
        told = {
            "request": seen.id,
            "method": seen.method,
            "route": seen.route,
            "status": seen.status,
            "ms": round(seen.seconds * 1000, 2),
            "bytes": seen.bytes,
            "key": seen.key,
            "error": seen.error,
            "trace": seen.trace,
        }
        logger.log(level, "request", extra=told)

    def finish(self) -> None:
        """Say how many requests of the last second were not listed."""
        for failed, level in ((0, logging.INFO), (1, logging.WARNING)):
            if (more := self._listed[failed] - self._most[failed]) > 0:
                # Of no request: not even of the one after which it is told.
                logger.log(level, "more requests", extra={"count": more, "failed": bool(failed), "request": None})
            self._listed[failed] = 0
