"""uvicorn as a node needs it: bounded, silent, and ended without losing what was acknowledged."""

import errno
import signal
import socket
import ssl
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

import uvicorn
from starlette.types import ASGIApp

from cortex.base import limits, metrics
from cortex.errors import Unavailable
from cortex.server import tls
from cortex.server.http1 import Connection
from cortex.server.websocket import Socket
from cortex.settings import Settings

# For how long a connection is kept for the next request: longer than clients keep theirs, so that they close first.
HTTP_IDLE_SECONDS = 75
# Files and sockets that a node has open besides its connections.
OTHER_FILES = 256

_SIGNALS = (signal.SIGTERM, signal.SIGINT)


def listen(host: str, port: int, *, dual_stack: bool = False) -> socket.socket:
    """Open a listening socket. With `dual_stack`, an IPv6 socket also accepts IPv4. Raises Unavailable."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    dual_stack = dual_stack and family == socket.AF_INET6 and socket.has_dualstack_ipv6()
    try:
        return socket.create_server((host, port), family=family, backlog=limits.HTTP_BACKLOG, dualstack_ipv6=dual_stack)
    except (OSError, OverflowError, UnicodeError) as error:
        if isinstance(error, OSError) and error.errno == errno.EADDRINUSE:
            raise Unavailable(
                f"something else listens on {host}:{port} already", "end that, or give another port: 0 takes a free one"
            ) from None
        raise Unavailable(f"{host}:{port} cannot be listened on ({error})", "give another host or port") from None


def url_of(listening: socket.socket, *, tls: bool) -> str:
    """Where a socket is reached."""
    host, port = listening.getsockname()[:2]
    shown = f"[{host}]" if ":" in host else host
    return f"{'https' if tls else 'http'}://{shown}:{port}"


async def serve(
    site: ASGIApp,
    settings: Settings,
    listening: socket.socket,
    ready: Callable[[], None],
    ending: Callable[[], Awaitable[None]],
    *more: socket.socket,
) -> None:
    """Answer on `listening` until SIGTERM or SIGINT; requests under way are finished. A second signal ends at once.

    `ending` is called first then: it ends what would never finish by itself, such as streams.
    `more` sockets share the limit on connections.
    """
    secure = tls.ssl_context(settings)
    _allow_files(settings.serve_connections + OTHER_FILES)
    config = make_config(
        site,
        secure,
        http=Connection,
        ws=Socket,
        # Little that is sent may become very much: nothing is unpacked for strangers.
        ws_per_message_deflate=False,
        ws_max_size=limits.MCP_LINE_BYTES_MAX,
        date_header=False,
        limit_concurrency=settings.serve_connections,
        timeout_graceful_shutdown=limits.HTTP_STOP_SECONDS,
    )
    await MainServer(config, ready, ending).serve(sockets=[listening, *more])


def make_config(site: ASGIApp, secure: ssl.SSLContext | None, **options: Any) -> uvicorn.Config:
    """Add the uvicorn options that all of Cortex's servers share."""
    return uvicorn.Config(
        site,
        interface="asgi3",
        lifespan="off",
        log_config=None,
        access_log=False,
        server_header=False,
        proxy_headers=False,
        timeout_keep_alive=HTTP_IDLE_SECONDS,
        ssl_context_factory=None if secure is None else lambda _config, _usual: secure,
        **options,
    )


class BoundedServer(uvicorn.Server):
    """A server that drops clients that keep it waiting."""

    async def on_tick(self, counter: int) -> bool:
        if counter % 10 == 0:
            now = time.monotonic()
            connections, most = list(self.server_state.connections), self.config.limit_concurrency
            crowded = most is not None and len(connections) >= most
            for connection in connections:
                if isinstance(connection, Connection | Socket) and connection.overdue(now, crowded=crowded):
                    connection.transport.abort()
        return await super().on_tick(counter)


class MainServer(BoundedServer):
    """The main server of a process. It calls `ready` once it accepts connections, and stops on a signal."""

    def __init__(
        self, config: uvicorn.Config, ready: Callable[[], None], ending: Callable[[], Awaitable[None]] | None = None
    ) -> None:
        super().__init__(config)
        self._ready = ready
        self._ending = ending

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        metrics.CONNECTIONS_LIMIT.labels().set(self.config.limit_concurrency or 0)
        metrics.CONNECTIONS.labels().follow(lambda: len(self.server_state.connections))
        if self.started:
            self._ready()

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Let signals end the server. Unlike uvicorn's own, it does not raise them again: what is open is closed."""
        if threading.current_thread() is not threading.main_thread():
            yield
            return
        before = {number: signal.signal(number, self.handle_exit) for number in _SIGNALS}
        try:
            yield
        finally:
            for number, handler in before.items():
                # Once the server ended, the next signal ends the process, whatever it still does.
                signal.signal(number, signal.SIG_DFL if self.should_exit else handler)

    def handle_exit(self, sig: int, frame: FrameType | None) -> None:
        """Finish requests under way; at the second signal end at once, which loses nothing that was acknowledged."""
        if self.should_exit:
            signal.signal(sig, signal.SIG_DFL)
            signal.raise_signal(sig)
        self.should_exit = True

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        if self._ending is not None:
            await self._ending()
        await super().shutdown(sockets)


def _allow_files(count: int) -> None:
    """Let this process have as many files and sockets open as it may need, where the system allows it."""
    if sys.platform == "win32":
        return
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = count if hard == resource.RLIM_INFINITY else min(count, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
