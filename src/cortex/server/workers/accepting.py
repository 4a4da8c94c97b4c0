"""A worker's HTTP server. Each new connection goes to the worker that has the fewest.

Left to the system, whichever worker wakes first takes a whole burst of connections, and keeps them. SO_REUSEPORT
spreads them only on average, loses a killed worker's queue, and lets a second server share the port unnoticed.
"""

import signal
import socket
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from types import FrameType

import uvicorn

from cortex.server.server import AcceptingServer
from cortex.server.workers.shared_memory import SharedMemory


class BalancedServer(AcceptingServer):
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

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        self._report()  # the first report tells the supervisor that this worker has started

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

    def _report(self) -> int:
        count = len(self.server_state.connections) + len(self._opening)
        self._memory.report(self._number, count)
        return count

    def _should_accept(self) -> bool:
        count = self._report()
        return all(count <= report.connections for report in self._memory.read_reports().values())
