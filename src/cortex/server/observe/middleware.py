"""Round the whole site: each request gets its id, is counted and timed, and has its line in the log."""

from time import perf_counter

from starlette.requests import ClientDisconnect
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from cortex.base import metrics
from cortex.server.observe.access_log import AccessLog
from cortex.server.request_info import CLIENT_LEFT, CURRENT, RequestInfo, request_info


class RequestObserver:
    """Wraps the site. To be used on one event loop."""

    def __init__(self, site: ASGIApp, access: AccessLog) -> None:
        self._site = site
        self._access = access
        # Bounded, since routes and methods are ours, and no status has more than three digits.
        self._series: dict[tuple[str, str, int], tuple[metrics.MetricValue, metrics.Distribution]] = {}
        self._answering = 0
        metrics.IN_FLIGHT.labels().follow(lambda: self._answering)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._site(scope, receive, send)
            return
        seen = request_info(scope)
        CURRENT.set(seen)
        if scope["type"] == "websocket":
            await self._socket(seen, scope, receive, send)
            return

        async def sending(message: Message) -> None:
            if message["type"] == "http.response.start":
                seen.status = message["status"]
                # A copy: an answer that is kept may be sent from the same message again.
                headers = [*message.get("headers", ()), (b"x-request-id", seen.id.encode())]
                message = {**message, "headers": headers}
            else:
                seen.bytes += len(message.get("body", b""))
            await send(message)

        started = perf_counter()
        self._answering += 1
        try:
            await self._site(scope, receive, sending)
        except ClientDisconnect:
            seen.status = CLIENT_LEFT
        except BaseException:
            # Also where an answer had begun: its client never gets the end of it.
            seen.status = 500
            raise
        finally:
            self._answering -= 1
            seen.seconds = perf_counter() - started
            self._count(seen)
            self._access.note(seen)

    async def _socket(self, seen: RequestInfo, scope: Scope, receive: Receive, send: Send) -> None:
        """A WebSocket counts once it ends. It lasts as long as its client likes: that is no duration of an answer."""
        seen.method, seen.status = "websocket", 403
        started = perf_counter()

        async def sending(message: Message) -> None:
            if message["type"] == "websocket.accept":
                seen.status = 101
            elif message["type"] == "websocket.http.response.start":
                seen.status = message["status"]
            seen.bytes += len(message.get("bytes") or message.get("text") or "")
            await send(message)

        try:
            await self._site(scope, receive, sending)
        except BaseException:
            seen.status = 500
            raise
        finally:
            seen.seconds = perf_counter() - started
            metrics.REQUESTS.labels(seen.route, seen.method, str(seen.status)).inc()
            self._access.note(seen)

    def _count(self, seen: RequestInfo) -> None:
        place = seen.route, seen.method, seen.status
        series = self._series.get(place)
        if series is None:
            answered = metrics.REQUESTS.labels(seen.route, seen.method, str(seen.status))
            series = self._series[place] = answered, metrics.REQUEST_SECONDS.labels(seen.route, seen.method)
        series[0].inc()
        series[1].observe(seen.seconds)
        if seen.error is not None:
            metrics.ERRORS.labels(seen.error).inc()
