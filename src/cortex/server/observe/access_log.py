"""The access log: one line per request up to a rate limit, and a summary line for the rest.

A log line costs as much as several cached responses, so a busy server logs only some successful requests.
"""

import logging
import time
from collections.abc import Callable

from cortex.server.request_info import RequestInfo

# Requests beyond these rates are only counted, in a summary line.
ACCESS_LINES_PER_SECOND = 20
ACCESS_FAILED_LINES_PER_SECOND = 1_000

logger = logging.getLogger("cortex.serving.access")


class AccessLog:
    """A rate-limited access log. Use it on one event loop."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._second = 0
        # The counts for the current second: successful requests, then failed ones.
        self._counts = [0, 0]
        self._limits = (ACCESS_LINES_PER_SECOND, ACCESS_FAILED_LINES_PER_SECOND)
        self._refused = 0

    def record(self, info: RequestInfo) -> None:
        """Log a completed request. The path, query and body are never logged, since they may be private."""
        failed = info.status >= 400
        level = logging.ERROR if info.status >= 500 else logging.WARNING if failed else logging.INFO
        if not logger.isEnabledFor(level):
            return
        if (second := int(self._clock())) != self._second:
            self.finish()
            self._second = second
        if info.is_refused:
            self._refused += 1
            return
        self._counts[failed] += 1
        if self._counts[failed] > self._limits[failed]:
            return
        fields = {
            "request": info.id,
            "method": info.method,
            "route": info.route,
            "status": info.status,
            "ms": round(info.seconds * 1000, 2),
            "bytes": info.bytes,
            "key": info.key,
            "error": info.error,
            "trace": info.trace,
        }
        # Unlike `logger.log`, this does not search the stack for the caller.
        logger.handle(logger.makeRecord(logger.name, level, "", 0, "request", (), None, extra=fields))

    def finish(self) -> None:
        """Log how many requests of the last second were omitted."""
        if self._refused:
            logger.error("requests refused in overload", extra={"count": self._refused, "request": None})
            self._refused = 0
        for failed, level in ((0, logging.INFO), (1, logging.WARNING)):
            if (more := self._counts[failed] - self._limits[failed]) > 0:
                # Clear `request`, so that the summary is not attributed to the request that triggered it.
                logger.log(level, "more requests", extra={"count": more, "failed": bool(failed), "request": None})
            self._counts[failed] = 0
