"""The paths outside the API. The dashboard is imported on its first request, to keep start-up fast."""

import asyncio
import logging

from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.admin import health
from cortex.admin.health import Health, HealthCheck
from cortex.errors import CortexError
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.postgres.connections import Connections
from cortex.postgres.store import PostgresStore
from cortex.server import problems
from cortex.server.overload import REST_REFUSAL
from cortex.server.postgres.admission import Lookups, OverloadError, RequestQueue
from cortex.server.postgres.rest import refuse_path
from cortex.server.request_info import decode_headers
from cortex.server.rest import metrics
from cortex.server.rest.health import HealthEndpoints

_DASHBOARD_PATHS = frozenset({"users", "login", "logout", "theme", "assets"})

# This is less than the time that the image's health check waits.
POSTGRES_HEALTH_SECONDS = 3

_log = logging.getLogger("cortex.postgres")


class PostgresSite:
    """The handler for all paths that no other component serves."""

    def __init__(self, store: PostgresStore, lookups: Lookups, queue: RequestQueue) -> None:
        self._store = store
        self._lookups = lookups
        self._queue = queue
        self._pages: ASGIApp | None = None
        self._loading = asyncio.Lock()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        # An MCP client also tries the bare URL, and needs the refusal.
        is_browser_at_root = scope["path"] == "/" and b"text/html" in dict(scope["headers"]).get(b"accept", b"")
        if not is_browser_at_root and scope["path"][1:].partition("/")[0] not in _DASHBOARD_PATHS:
            await refuse_path(scope, receive, send)
            return
        async with self._loading:
            if self._pages is None:
                self._pages = await asyncio.to_thread(self._load)
        await self._pages(scope, receive, send)

    def _load(self) -> ASGIApp:
        from cortex.server.postgres.dashboard import PostgresDashboard

        return PostgresDashboard(self._store, self._lookups, self._queue)


class PostgresHealth(HealthEndpoints):
    """The health endpoints. Concurrent requests share one query, since they need no API key."""

    def __init__(self, lookups: Lookups, queue: RequestQueue, embedder: EmbedderHandle) -> None:
        super().__init__()
        self._lookups = lookups
        self._queue = queue
        self._embedder = embedder
        self._checking: asyncio.Task[HealthCheck] | None = None

    async def _read_health(self) -> Health:
        if self._checking is None or self._checking.done():
            self._checking = asyncio.create_task(self._check_database())
        database = await asyncio.shield(self._checking)
        return health.summarize([database, health.check_embeddings(self._embedder), health.check_connections()])

    async def _check_database(self) -> HealthCheck:
        try:
            is_writable = await self._lookups.run(_is_writable, POSTGRES_HEALTH_SECONDS)
        except CortexError as error:
            _log.warning("the health check failed: %s", error.message)
            return HealthCheck(name="database", status="failed", found="PostgreSQL cannot be read")
        if not is_writable:
            return HealthCheck(name="database", status="degraded", found="PostgreSQL can be read, but not written")
        if self._queue.is_full():
            return HealthCheck(name="database", status="degraded", found="many requests are waiting")
        return HealthCheck(name="database", status="ok", found="PostgreSQL responds")


class PostgresMetrics:
    """The ASGI app for GET /metrics. It reports only this process, and nothing about the database's contents."""

    def __init__(self, lookups: Lookups) -> None:
        self._lookups = lookups
        metrics.record_build()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        headers = decode_headers(scope["headers"])
        try:
            admitted = await self._lookups.admit(headers) if metrics.needs_key(scope, headers) else None
            metrics.check_request(scope, admitted)
        except OverloadError:
            await REST_REFUSAL.send(scope, send)
        except CortexError as error:
            await problems.build_response(scope, error)(scope, receive, send)
        else:
            await metrics.encode_metrics(headers)(scope, receive, send)


def _is_writable(connections: Connections) -> bool:
    return bool(connections.fetch("SELECT 1 FROM cortex.store WHERE current_setting('transaction_read_only') = 'off'"))
