"""A server's MCP endpoints. Loading the SDK takes half a second, so it is deferred to the first request."""

import asyncio
import importlib
from typing import TYPE_CHECKING

from starlette.types import Receive, Scope, Send

from cortex.app import App
from cortex.server.authentication import Authenticator

if TYPE_CHECKING:
    from cortex.mcp.transports.http import McpHttpApp


class Mcp:
    """The handler for `/mcp`, `/sse` and `/messages`. Close it before stopping the server, since streams stay open."""

    def __init__(self, app: App, authenticator: Authenticator) -> None:
        self._app = app
        self._authenticator = authenticator
        self._loading: asyncio.Task[McpHttpApp] | None = None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self._loading is None:
            self._loading = asyncio.create_task(self._load())
        network = self._loading.result() if self._loading.done() else await asyncio.shield(self._loading)
        await network(scope, receive, send)

    async def close(self) -> None:
        if self._loading is not None:
            await (await self._loading).close()

    async def _load(self) -> McpHttpApp:
        # Import in a thread, so that other requests are served meanwhile.
        await asyncio.to_thread(lambda: importlib.import_module("cortex.mcp.transports.http"))
        from cortex.mcp.transports.http import build_http_app

        return build_http_app(self._app, self._authenticator)
