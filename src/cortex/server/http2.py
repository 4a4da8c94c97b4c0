"""Serving with granian instead of uvicorn, which adds HTTP/2 to HTTP/1.1 and WebSockets."""

import asyncio
import importlib
import os
import signal
import socket
from collections.abc import Awaitable, Callable
from typing import Any

from starlette.types import ASGIApp

from cortex.base import limits
from cortex.errors import Unavailable, advise_extra
from cortex.settings import Settings


async def serve(
    site: ASGIApp,
    settings: Settings,
    listening: socket.socket,
    ready: Callable[[], None],
    ending: Callable[[], Awaitable[None]],
) -> None:
    """Serve like `server.serve`. Raises Unavailable if granian is not installed."""
    server = _create_server(site, settings, listening)
    stopping = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stopping.set)
    server.on_startup(lambda: loop.call_soon(ready))
    serving = asyncio.ensure_future(server.serve())
    await asyncio.wait({serving, asyncio.ensure_future(stopping.wait())}, return_when=asyncio.FIRST_COMPLETED)
    await ending()
    server.stop()
    await asyncio.wait({serving}, timeout=limits.HTTP_STOP_SECONDS)
    if serving.done():
        serving.result()  # raises if the server failed


def _create_server(site: ASGIApp, settings: Settings, listening: socket.socket) -> Any:
    try:
        embed = importlib.import_module("granian.server.embed.asyncio")
        constants = importlib.import_module("granian.constants")
        net = importlib.import_module("granian.net")
    except ImportError:
        raise Unavailable("HTTP/2 needs granian", advise_extra("http2")) from None
    host, port = listening.getsockname()[:2]
    server = embed.Server(
        site,
        host,
        port,
        interface=constants.Interfaces.ASGINL,
        http=constants.HTTPModes.auto,
        backpressure=settings.serve_connections,
        log_enabled=False,
        ssl_cert=settings.serve_tls_cert,
        ssl_key=settings.serve_tls_key,
    )

    def use_existing_socket() -> None:
        """Replace granian's own bind, since the port may have been chosen by the OS and is already bound."""
        server._ssp = None  # noqa: SLF001 - there is no other way to hand over a socket
        server._shd = net.SocketHolder(os.dup(listening.fileno()), False, limits.HTTP_BACKLOG)  # noqa: SLF001, FBT003

    server._init_shared_socket = use_existing_socket  # noqa: SLF001
    return server
