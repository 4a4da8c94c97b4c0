"""The dashboard's ASGI entry point. The pages are imported on the first request, to keep start-up fast."""

import asyncio
from typing import TYPE_CHECKING

from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.app import App
from cortex.server.authentication import Authenticator
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.sessions import Sessions

if TYPE_CHECKING:
    from cortex.server.dashboard.login import Login
    from cortex.server.dashboard.routes import DashboardRoutes


class Dashboard:
    """The handler for all paths that no other component serves. Create it on the event loop that runs it."""

    def __init__(self, app: App, authenticator: Authenticator, login: Login | None = None) -> None:
        self._login = login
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

    def _load(self) -> DashboardRoutes:
        from cortex.server.dashboard.login import KeyLogin
        from cortex.server.dashboard.routes import DashboardRoutes

        login = self._login or KeyLogin(self._authenticator, self._sessions)
        return DashboardRoutes(self._app, login, self._load_samples)
