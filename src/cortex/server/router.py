"""The top-level ASGI routers, which dispatch requests by path or by port."""

import re
from collections.abc import Awaitable, Mapping
from urllib.parse import quote

from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.server.request_info import request_info

_LEGACY_VOTE_PATH = re.compile(r"/facts/[^/]+/vote")


class PathRouter:
    """A router by first path segment. The app under "" handles all other paths.

    `talking` is the only app that accepts WebSockets.
    """

    def __init__(self, parts: Mapping[str, ASGIApp], talking: ASGIApp | None = None) -> None:
        assert "" in parts, "a default app is required"
        self._parts = parts
        self._talking = talking

    def __call__(self, scope: Scope, receive: Receive, send: Send) -> Awaitable[None]:
        if scope["type"] == "lifespan":
            return _acknowledge_lifespan(receive, send)
        first = scope["path"][1:].partition("/")[0]
        if first == "facts" and _LEGACY_VOTE_PATH.fullmatch(scope["path"]):
            _rewrite_legacy_path(scope)
            first = "v1"
        if first in self._parts:
            request_info(scope).route = f"/{first}"
        part = self._parts.get(first) or self._parts[""]
        if scope["type"] == "websocket" and part is not self._talking:
            return send(
                {"type": "websocket.close", "code": 1008, "reason": "this path does not accept WebSocket connections"}
            )
        return part(scope, receive, send)


class RootRouter:
    """A router that lets an MCP client use the server's bare URL, at which a browser gets the dashboard."""

    def __init__(self, dashboard: ASGIApp, mcp: ASGIApp) -> None:
        self._dashboard = dashboard
        self._mcp = mcp

    def __call__(self, scope: Scope, receive: Receive, send: Send) -> Awaitable[None]:
        wants_events = b"text/event-stream" in dict(scope["headers"]).get(b"accept", b"")
        if scope["path"] == "/" and (wants_events or scope["method"] in {"POST", "DELETE"}):
            request_info(scope).route = "/mcp"
            return self._mcp(scope, receive, send)
        return self._dashboard(scope, receive, send)


class PortRouter:
    """A router that sends requests on `port` to `site`, and all others to `default`."""

    def __init__(self, port: int, site: ASGIApp, default: ASGIApp) -> None:
        self._port = port
        self._site = site
        self._default = default

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        site = self._site if scope["server"][1] == self._port else self._default
        await site(scope, receive, send)


def _rewrite_legacy_path(scope: Scope) -> None:
    """Move a CORTEX 4 vote to its `/v1` route, so that both paths share their checks and idempotency keys."""
    scope["path"] = f"/v1{scope['path']}"
    scope["raw_path"] = quote(scope["path"]).encode()


async def _acknowledge_lifespan(receive: Receive, send: Send) -> None:
    """Acknowledge lifespan events. The code that runs the server manages its resources."""
    while (await receive())["type"] != "lifespan.shutdown":
        await send({"type": "lifespan.startup.complete"})
    await send({"type": "lifespan.shutdown.complete"})
