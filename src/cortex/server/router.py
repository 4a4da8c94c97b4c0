"""The one ASGI application of a node: leads each request to the part that answers its path."""

from collections.abc import Mapping
from typing import Any

from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.server.request_info import request_info


class PathRouter:
    """Parts by the first segment of the paths they answer; the part under "" takes every other.

    `talking` is the one of them that holds WebSockets: the others speak of requests alone.
    """

    def __init__(self, parts: Mapping[str, ASGIApp], talking: ASGIApp | None = None) -> None:
        assert "" in parts, "some part answers what no other does"
        self._parts = parts
        self._talking = talking

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await _lifespan(receive, send)
            return
        first = scope["path"][1:].partition("/")[0]
        if first in self._parts:
            request_info(scope).route = f"/{first}"
        part: Any = self._parts.get(first) or self._parts[""]
        if scope["type"] == "websocket" and part is not self._talking:
            await send({"type": "websocket.close", "code": 1008, "reason": "there is nothing to connect to"})
            return
        await part(scope, receive, send)


class PortRouter:
    """Leads requests that came in on `port` to `site`, and all others to `default`."""

    def __init__(self, port: int, site: ASGIApp, default: ASGIApp) -> None:
        self._port = port
        self._site = site
        self._default = default

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        site = self._site if scope["server"][1] == self._port else self._default
        await site(scope, receive, send)


async def _lifespan(receive: Receive, send: Send) -> None:
    """What lives as long as the server is opened and closed by whoever runs it."""
    while (await receive())["type"] != "lifespan.shutdown":
        await send({"type": "lifespan.startup.complete"})
    await send({"type": "lifespan.shutdown.complete"})
