"""A worker's HTTP server. Each new connection goes to the worker that has the fewest.

Left to the system, whichever worker wakes first takes a whole burst of connections, and keeps them. SO_REUSEPORT
spreads them only on average, loses a killed worker's queue, and lets a second server share the port unnoticed.
"""

import asyncio
import logging
import signal
import socket
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any

import uvicorn

from cortex.server.server import MainServer
from cortex.server.workers.shared_memory import SharedMemory

# How long a worker leaves a connection to another before it looks again, and how long it pauses after an error.
DEFER_SECONDS = 0.001
ERROR_PAUSE_SECONDS = 1

logger = logging.getLogger("cortex.serving.workers")


class BalancedServer(MainServer):
    """A server that shares its listening sockets with the other workers."""

    def __init__(
        self,
        memory: SharedMemory,
        number: int,
        config: uvicorn.Config,
        ready: Callable[[], None],
        ending: Callable[[], Awaitable[None]],
    ) -> None:
        super().__init__(config, ready, ending)
        self._memory = memory
        self._number = number
        self._opening: set[asyncio.Task[None]] = set()

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup([])
        self._report()  # the first report tells the supervisor that this worker has started
        for listening in sockets or ():
            listening.setblocking(False)  # noqa: FBT003
            self._watch(listening)

    async def on_tick(self, counter: int) -> bool:
        self._report()
        return await super().on_tick(counter)

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Handle shutdown signals until the process ends, so that a second one does not interrupt the cleanup.

        Ctrl-C and service managers signal every process, and the supervisor then signals the workers again.
        """
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self.handle_exit)
        yield

    def handle_exit(self, sig: int, frame: FrameType | None) -> None:
        self.should_exit = True

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        for listening in sockets or ():
            asyncio.get_running_loop().remove_reader(listening)
        for task in self._opening:
            task.cancel()
        await super().shutdown(sockets)

    def _report(self) -> int:
        count = len(self.server_state.connections) + len(self._opening)
        self._memory.report(self._number, count)
        return count

    def _watch(self, listening: socket.socket) -> None:
        if not self.should_exit:
            asyncio.get_running_loop().add_reader(listening, self._accept, listening)

    def _pause(self, listening: socket.socket, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        loop.remove_reader(listening)
        loop.call_later(seconds, self._watch, listening)

    def _accept(self, listening: socket.socket) -> None:
        """Accept the waiting connections until another worker has fewer."""
        while self._has_fewest():
            try:
                connection, _ = listening.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError as error:  # for example, no file descriptor is left
                logger.warning("cannot accept a connection: %s", error)
                self._pause(listening, ERROR_PAUSE_SECONDS)
                return
            task = asyncio.create_task(self._open(connection))
            self._opening.add(task)
            task.add_done_callback(self._opening.discard)
        self._pause(listening, DEFER_SECONDS)

    def _has_fewest(self) -> bool:
        count = self._report()
        return all(count <= report.connections for report in self._memory.read_reports().values())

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
