"""uvicorn, configured with limits, without its own logging, and with graceful shutdown."""

import asyncio
import errno
import logging
import signal
import socket
import ssl
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any

import uvicorn
from starlette.types import ASGIApp
from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol

from cortex.base import limits, metrics
from cortex.errors import Unavailable
from cortex.server import tls
from cortex.server.body_budget import BodyBudget
from cortex.server.http1 import Http1Connection
from cortex.settings import Settings

# The keep-alive timeout. It is longer than the clients' timeout, so that they close first.
HTTP_IDLE_SECONDS = 75
# The file descriptors that a server needs in addition to its connections.
OTHER_FILES = 256

_SIGNALS = (signal.SIGTERM, signal.SIGINT)

# The connections that are accepted in one iteration of the event loop.
ACCEPTS_MAX = 256
# How long a server leaves connections waiting before it looks again, and how long it pauses after an error.
DEFER_SECONDS = 0.001
ERROR_PAUSE_SECONDS = 1

logger = logging.getLogger("cortex.serving.server")

# The WebSocket close code for "Try Again Later".
_LATER = 1013


def listen(host: str, port: int, *, dual_stack: bool = False) -> socket.socket:
    """Open a listening socket. With `dual_stack`, an IPv6 socket also accepts IPv4. Raises Unavailable."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    dual_stack = dual_stack and family == socket.AF_INET6 and socket.has_dualstack_ipv6()
    try:
        return socket.create_server((host, port), family=family, backlog=limits.HTTP_BACKLOG, dualstack_ipv6=dual_stack)
    except (OSError, OverflowError, UnicodeError) as error:
        if isinstance(error, OSError) and error.errno == errno.EADDRINUSE:
            raise Unavailable(
                f"cannot listen on {host}:{port}: the port is already in use",
                "stop the process that uses it, or pass another port (0 picks a free one)",
            ) from None
        raise Unavailable(f"cannot listen on {host}:{port} ({error})", "pass another host or port") from None


def get_socket_url(listening: socket.socket, *, tls: bool) -> str:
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
    """Serve until SIGTERM or SIGINT, then finish in-flight requests. A second signal exits immediately.

    `ending` is called first at shutdown, to close streams that would never finish. `more` sockets share the connection
    limit.
    """
    create = MainServer if sys.platform == "win32" else AcceptingServer
    await create(configure(site, settings), ready, ending).serve(sockets=[listening, *more])


def configure(site: ASGIApp, settings: Settings) -> uvicorn.Config:
    """Return the main server's configuration, and raise the process's file limit to match it."""
    secure = tls.load_ssl_context(settings)
    raise_file_limit(settings.serve_connections + OTHER_FILES)
    return make_config(
        site,
        secure,
        http=Http1Connection,
        ws=Socket,
        # Compression is off, because a small message can expand enormously.
        ws_per_message_deflate=False,
        ws_max_size=limits.MCP_LINE_BYTES_MAX,
        date_header=False,
        limit_concurrency=settings.serve_connections,
        timeout_graceful_shutdown=limits.HTTP_STOP_SECONDS,
    )


def make_config(site: ASGIApp, secure: ssl.SSLContext | None, **options: Any) -> uvicorn.Config:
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
    """A server that disconnects slow clients."""

    async def on_tick(self, counter: int) -> bool:
        if counter % 10 == 0:
            now = time.monotonic()
            connections = list(self.server_state.connections)
            limit = self.config.limit_concurrency
            crowded = limit is not None and len(connections) >= limit
            for connection in connections:
                if isinstance(connection, Http1Connection | Socket) and connection.is_overdue(now, crowded=crowded):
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
        """Handle shutdown signals. Unlike uvicorn, do not re-raise them afterwards, so that cleanup can run."""
        if threading.current_thread() is not threading.main_thread():
            yield
            return
        before = {number: signal.signal(number, self.handle_exit) for number in _SIGNALS}
        try:
            yield
        finally:
            for number, handler in before.items():
                # After shutdown, another signal kills the process immediately.
                signal.signal(number, signal.SIG_DFL if self.should_exit else handler)

    def handle_exit(self, sig: int, frame: FrameType | None) -> None:
        """Start a graceful shutdown. A second signal exits immediately, which loses no acknowledged write."""
        if self.should_exit:
            signal.signal(sig, signal.SIG_DFL)
            signal.raise_signal(sig)
        self.should_exit = True

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        if self._ending is not None:
            await self._ending()
        await super().shutdown(sockets)


class AcceptingServer(MainServer):
    """A server that accepts all waiting connections at once. It needs `add_reader`, which Windows lacks.

    uvloop accepts one in each iteration. Under load, a burst would wait in the system's queue, where no request can be
    refused and no health check can pass the others.
    """

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        self._opening: set[asyncio.Task[None]] = set()
        await super().startup([])
        for listening in sockets or ():
            listening.setblocking(False)  # noqa: FBT003
            self._watch(listening)

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        for listening in sockets or ():
            asyncio.get_running_loop().remove_reader(listening)
        for task in self._opening:
            task.cancel()
        await super().shutdown(sockets)

    def _should_accept(self) -> bool:
        return True

    def _watch(self, listening: socket.socket) -> None:
        if not self.should_exit:
            asyncio.get_running_loop().add_reader(listening, self._accept, listening)

    def _pause(self, listening: socket.socket, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        loop.remove_reader(listening)
        loop.call_later(seconds, self._watch, listening)

    def _accept(self, listening: socket.socket) -> None:
        for _ in range(ACCEPTS_MAX):
            if not self._should_accept():
                break
            try:
                connection, _ = listening.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError as error:  # for example, no file descriptor is left
                logger.warning("cannot accept a connection: %s", error)
                self._pause(listening, ERROR_PAUSE_SECONDS)
                return
            task = asyncio.create_task(self._open(connection))
            self._opening.add(task)
            task.add_done_callback(self._opening.discard)
        self._pause(listening, DEFER_SECONDS)

    async def _open(self, connection: socket.socket) -> None:
        with suppress(OSError):  # the client left, or its TLS handshake failed
            await asyncio.get_running_loop().connect_accepted_socket(
                self._create_protocol, connection, ssl=self.config.ssl
            )

    def _create_protocol(self) -> asyncio.Protocol:
        create: Callable[..., Any] = self.config.http_protocol_class
        protocol: asyncio.Protocol = create(
            config=self.config, server_state=self.server_state, app_state=self.lifespan.state
        )
        return protocol


def raise_file_limit(count: int) -> None:
    if sys.platform == "win32":
        return
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = count if hard == resource.RLIM_INFINITY else min(count, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


class Socket(WebSocketsSansIOProtocol):
    """A WebSocket connection that counts the bytes of incomplete messages, which the application cannot see."""

    # The progress of the incoming message at the last check, and the time when it last changed.
    _progress = 0
    _since = 0.0

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._arriving = BodyBudget()

    def data_received(self, data: bytes) -> None:
        """Process incoming data, and close the connection if the budget is used up."""
        try:
            self._arriving.count(len(data))
        except Unavailable as error:
            self._arriving.release()
            self.conn.fail(_LATER, str(error))
            self.transport.write(b"".join(self.conn.data_to_send()))
            self.transport.close()
            return
        super().data_received(data)
        if not self.frames and not self.conn.reader.buffer:
            self._arriving.release()  # no partial message is buffered, for example after a ping

    def send_receive_event_to_app(self) -> None:
        """Deliver a complete message and release its budget, since the application reads it immediately."""
        super().send_receive_event_to_app()
        self._arriving.release()

    def connection_lost(self, exc: Exception | None) -> None:
        self._arriving.release()
        super().connection_lost(exc)

    def is_overdue(self, now: float, *, crowded: bool) -> bool:
        progress = self._arriving.size // limits.HTTP_PACE_BYTES
        if progress != self._progress:
            self._progress = progress
            self._since = now
        return progress > 0 and now - self._since > limits.HTTP_CLIENT_SECONDS
