"""The unauthenticated `/health` endpoints, for load balancers, orchestrators and people."""

import time
from abc import ABC, abstractmethod
from dataclasses import replace

import msgspec
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from cortex.admin.health import Health, ReadHealth
from cortex.app import App
from cortex.errors import NotFound, Unavailable
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.context import Caller
from cortex.ops.permissions import Permissions
from cortex.server import problems

# The health check result is cached for this long.
HEALTH_SECONDS = 1

# An unauthenticated caller has access to no projects.
_ANONYMOUS = Caller(
    actor="anonymous", face="rest", project="", grant=Permissions(scope="read", reach=ProjectAccess(()))
)


class HealthEndpoints(ABC):
    """The ASGI app for /health and /health/ready (200 or 503), and /health/live (always 200)."""

    def __init__(self) -> None:
        self._until = 0.0
        self._cached_response = Response()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await (await self._answer(scope))(scope, receive, send)

    async def _answer(self, scope: Scope) -> Response:
        path = scope["path"]
        if scope["method"] not in {"GET", "HEAD"} or path not in {"/health", "/health/ready", "/health/live"}:
            return problems.build_response(scope, NotFound("not found: use GET /health, /health/ready or /health/live"))
        if path == "/health/live":
            return Response(b'{"status":"ok"}', media_type="application/json")
        if path == "/health/ready" and self._is_behind_cluster():
            behind = Unavailable("this node has not caught up with its cluster", "`cortex cluster status` says why")
            return problems.build_response(scope, behind)
        if time.monotonic() >= self._until:
            health = await self._read_health()
            status = 200 if health.ok else 503
            self._cached_response = Response(msgspec.json.encode(health), status, media_type="application/json")
            self._until = time.monotonic() + HEALTH_SECONDS
        return self._cached_response

    @abstractmethod
    async def _read_health(self) -> Health: ...

    def _is_behind_cluster(self) -> bool:
        return False


class HealthPart(HealthEndpoints):
    """The health endpoints of a server on SQLite."""

    def __init__(self, app: App) -> None:
        super().__init__()
        self._app = app
        self._context = replace(app.context, caller=_ANONYMOUS)

    async def _read_health(self) -> Health:
        return await self._app.call(ReadHealth(), context=self._context)

    def _is_behind_cluster(self) -> bool:
        """Check whether this node is in cluster.peers and is still catching up, or has left."""
        settings = self._context.settings
        member = self._context.cluster
        if not settings.cluster_peers:
            return False
        return not (settings.roster_path.exists() if member is None else member.is_ready())
