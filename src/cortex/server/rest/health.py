"""`/health`, which needs no key: load balancers, orchestrators and people ask whether a node works."""

import time
from dataclasses import replace

import msgspec
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from cortex.app import App
from cortex.errors import NotFound, Unavailable
from cortex.memory.project_access import ProjectAccess
from cortex.ops.context import Caller
from cortex.ops.node.health import ReadHealth
from cortex.ops.permissions import Permissions
from cortex.server import problems

# Health is looked at once in a while, however often it is asked for.
HEALTH_SECONDS = 1

# Whoever asks without a key may see no project.
_STRANGER = Caller(actor="anonymous", face="rest", project="", grant=Permissions(scope="read", reach=ProjectAccess(())))


class HealthPart:
    """Answers /health and /health/ready with 200 or 503, and /health/live with 200 as long as the process answers."""

    def __init__(self, app: App) -> None:
        self._app = app
        self._context = replace(app.context, caller=_STRANGER)
        # Looked at once in a while, however many ask.
        self._until = 0.0
        self._kept = Response()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await (await self._answer(scope))(scope, receive, send)

    async def _answer(self, scope: Scope) -> Response:
        path = scope["path"]
        if scope["method"] not in {"GET", "HEAD"} or path not in {"/health", "/health/ready", "/health/live"}:
            return problems.response(scope, NotFound("there is only GET /health, /health/ready and /health/live"))
        if path == "/health/live":
            return Response(b'{"status":"ok"}', media_type="application/json")
        if path == "/health/ready" and self._is_behind_cluster():
            behind = Unavailable("this node has not caught up with its cluster", "`cortex cluster status` says why")
            return problems.response(scope, behind)
        if time.monotonic() >= self._until:
            found = await self._app.call(ReadHealth(), context=self._context)
            status = 200 if found.ok else 503
            self._kept = Response(msgspec.json.encode(found), status, media_type="application/json")
            self._until = time.monotonic() + HEALTH_SECONDS
        return self._kept

    def _is_behind_cluster(self) -> bool:
        """Whether this is a node of cluster.peers that is still catching up, or has left."""
        settings, member = self._context.settings, self._context.cluster
        if not settings.cluster_peers:
            return False
        return not (settings.roster_path.exists() if member is None else member.is_ready())
