"""MCP as a part of a node. Importing it costs nothing: the SDK takes half a second, and loads at the first request."""

import asyncio
import importlib
from typing import TYPE_CHECKING

from starlette.types import Receive, Scope, Send

from cortex.app import App
from cortex.server.authentication import Authenticator

if TYPE_CHECKING:
    from cortex.mcp.transports.http import McpHttpApp


class Mcp:
    """Answers `/mcp`, `/sse` and `/messages`. To be closed before the server stops, since conversations do not end."""

    def __init__(self, app: App, authenticator: Authenticator) -> None:
        self._app = app
        self._authenticator = authenticator
        self._loading: asyncio.Task[McpHttpApp] | None = None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request, or hold one conversation."""
        if self._loading is None:
            self._loading = asyncio.create_task(self._load())
        network = self._loading.result() if self._loading.done() else await asyncio.shield(self._loading)
        await network(scope, receive, send)

    async def close(self) -> None:
        """End every conversation."""
        if self._loading is not None:
            await (await self._loading).close()

    async def _load(self) -> "McpHttpApp":
        # On a thread, so that others are answered meanwhile.
        build = await asyncio.to_thread(importlib.import_module, "cortex.mcp.transports.build")
        built: McpHttpApp = build.build_http_app(self._app, self._authenticator)
        return built
