"""Middleware that gives each request an ID, and counts, times and logs it."""

import logging
import time
from collections.abc import Awaitable, Callable
from time import perf_counter

from starlette.requests import ClientDisconnect
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from cortex.base import metrics
from cortex.server.request_info import CLIENT_LEFT, CURRENT, RequestInfo, request_info

# Requests beyond these rates are only counted, in a summary line.
ACCESS_LINES_PER_SECOND = 20
ACCESS_FAILED_LINES_PER_SECOND = 1_000

logger = logging.getLogger("cortex.serving.access")


# The access log: one line per request up to a rate limit, and a summary line for the rest. A log line costs as much as
# several cached responses, so a busy server logs only some successful requests.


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


class RequestObserver:
    """The outermost ASGI middleware. Use it on one event loop."""

    def __init__(self, site: ASGIApp, access: AccessLog) -> None:
        self._site = site
        self._access = access
        # This stays bounded, because routes, methods and status codes all come from fixed sets.
        self._series: dict[tuple[str, str, int], tuple[metrics.MetricValue, metrics.Distribution]] = {}
        self._answering = 0
        metrics.IN_FLIGHT.labels().follow(lambda: self._answering)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._site(scope, receive, send)
            return
        info = request_info(scope)
        CURRENT.set(info)
        if scope["type"] == "websocket":
            await self._observe_websocket(info, scope, receive, send)
            return

        def send_with_request_id(message: Message) -> Awaitable[None]:
            if message["type"] == "http.response.start":
                info.status = message["status"]
                # Copy the message, because a cached response may reuse it.
                headers = [*message.get("headers", ()), (b"x-request-id", info.id.encode())]
                return send({**message, "headers": headers})
            info.bytes += len(message.get("body", b""))
            return send(message)

        started = perf_counter()
        self._answering += 1
        try:
            await self._site(scope, receive, send_with_request_id)
        except ClientDisconnect:
            info.status = CLIENT_LEFT
        except BaseException:
            # Record 500 even if the response had started, since the client never receives the end of it.
            info.status = 500
            raise
        finally:
            self._answering -= 1
            info.seconds = perf_counter() - started
            self._record_metrics(info)
            self._access.record(info)

    async def _observe_websocket(self, info: RequestInfo, scope: Scope, receive: Receive, send: Send) -> None:
        """Count a WebSocket when it closes. Its duration is up to the client, so it is not recorded as latency."""
        info.method = "websocket"
        info.status = 403
        started = perf_counter()

        async def send_and_count(message: Message) -> None:
            if message["type"] == "websocket.accept":
                info.status = 101
            elif message["type"] == "websocket.http.response.start":
                info.status = message["status"]
            info.bytes += len(message.get("bytes") or message.get("text") or "")
            await send(message)

        try:
            await self._site(scope, receive, send_and_count)
        except BaseException:
            info.status = 500
            raise
        finally:
            info.seconds = perf_counter() - started
            metrics.REQUESTS.labels(info.route, info.method, str(info.status)).inc()
            self._access.record(info)

    def _record_metrics(self, info: RequestInfo) -> None:
        place = info.route, info.method, info.status
        series = self._series.get(place)
        if series is None:
            answered = metrics.REQUESTS.labels(info.route, info.method, str(info.status))
            series = self._series[place] = answered, metrics.REQUEST_SECONDS.labels(info.route, info.method)
        series[0].inc()
        series[1].observe(info.seconds)
        if info.error is not None:
            metrics.ERRORS.labels(info.error).inc()
