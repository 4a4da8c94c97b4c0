"""The dashboard as a part of a node. Its pages are loaded with the first of them, so that a node starts without."""

import asyncio
from typing import TYPE_CHECKING

from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.app import App
from cortex.server.authentication import Authenticator
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.sessions import Sessions

if TYPE_CHECKING:
    from cortex.server.dashboard.routes import DashboardRoutes


class Dashboard:
    """Answers every path that no other part of a node does. To be made on the event loop that it runs on."""

    def __init__(self, app: App, authenticator: Authenticator) -> None:
        self._app = app
        self._authenticator = authenticator
        self._sessions = Sessions()
        self._load_samples = LoadSampler(app.context.database)
        self._sampling = asyncio.get_running_loop().create_task(self._load_samples.run())
        self._pages: ASGIApp | None = None
        self._loading = asyncio.Lock()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async with self._loading:
            if self._pages is None:
                self._pages = await asyncio.to_thread(self._load)
        await self._pages(scope, receive, send)

    def _load(self) -> "DashboardRoutes":
        from cortex.server.dashboard.login import KeyLogin
        from cortex.server.dashboard.routes import DashboardRoutes

        return DashboardRoutes(self._app, KeyLogin(self._authenticator, self._sessions), self._load_samples)
