"""The paths outside the API. The dashboard is imported on its first request, to keep start-up fast."""

import asyncio

from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.postgres.store import PostgresStore
from cortex.server.postgres.admission import Lookups, RequestQueue
from cortex.server.postgres.rest import refuse_path

_DASHBOARD_PATHS = frozenset({"users", "login", "logout", "theme", "assets"})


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
