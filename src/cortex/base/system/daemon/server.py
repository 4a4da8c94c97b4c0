"""The main loop of a background process. It accepts connections until it is idle, unreachable or stopped."""

import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection, Listener

import msgspec

from cortex.base.system import file_lock, machine, mount_views
from cortex.base.system.daemon import endpoint
from cortex.base.system.daemon.files import DaemonFiles
from cortex.base.system.daemon.launch import STOP_ORDER, Greeting

LOG_BYTES_MAX = 1 << 20
CHECK_SECONDS = 0.5
# The time that a client has to send its first message.
ORDER_SECONDS = 60
# The time that an exiting process waits for its last responses to be sent.
CLOSE_SECONDS = 1
# After this long without a client, and again at this interval, a process checks whether its sandbox has ended.
SANDBOX_CHECK_SECONDS = 3
_LOCK_SECONDS = 2

logger = logging.getLogger("cortex.daemon")


@contextmanager
def run_alone(files: DaemonFiles) -> Iterator[None]:
    """Set up this process and hold its lock. SIGTERM ends the block. Raises Unavailable if one is already running."""
    logging.basicConfig(level=logging.WARNING, format="%(asctime)s process %(process)d: %(message)s")
    logger.setLevel(logging.INFO)
    # Each request gets a new thread, which should reuse the memory that earlier threads freed.
    machine.save_memory(small=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with (
        suppress(KeyboardInterrupt),
        files.listening_lock.open("ab") as lock,
        file_lock.hold_lock(lock.fileno(), files.listening_lock, seconds=_LOCK_SECONDS),
    ):
        logger.info("started")
        yield


class DaemonServer:
    """A server with one thread per connection, so that a stalled client cannot block the others."""

    def __init__(self, files: DaemonFiles, *, idle_seconds: float, build: int = 0) -> None:
        self.idle_seconds = idle_seconds
        self.connections = 0
        self.stopping = threading.Event()
        self.files = files
        self._greeting = msgspec.msgpack.encode(Greeting(os.getpid(), build))
        self._changed = threading.Condition()
        # Connections of clients that requested a stop. They stay open, so that those clients can detect the exit.
        self._stoppers: list[Connection] = []
        self._used_at = time.monotonic()
        self._sandbox_checked_at = self._used_at

    def follow_order(self, connection: Connection, order: bytes) -> bool:
        """Handle the first message of a connection. Return True if that should reset the idle timer."""
        raise NotImplementedError  # each kind of process has its own messages

    def is_needed(self) -> bool:
        return False

    def on_idle(self, idle_seconds: float) -> None:
        """Do housekeeping. Called twice a second while no client is connected. Does nothing by default."""

    def serve(self, listener: Listener) -> None:
        threading.Thread(target=self._accept, args=(listener,), daemon=True).start()
        while not self.stopping.wait(CHECK_SECONDS) and endpoint.is_reachable(self.files, listener):
            with self._changed:
                is_idle = not self.connections and time.monotonic() - self._used_at > self.idle_seconds
                if (is_idle and not self.is_needed()) or self._has_outlived_sandbox():
                    self.stopping.set()
            if not self.connections:
                self.on_idle(time.monotonic() - self._used_at)
            if os.fstat(sys.stderr.fileno()).st_size > LOG_BYTES_MAX:
                os.ftruncate(sys.stderr.fileno(), 0)
                os.lseek(sys.stderr.fileno(), 0, os.SEEK_SET)  # Windows would keep writing at the old position
                logger.info("emptied the log")

    def close(self) -> None:
        self.stopping.set()
        with self._changed:
            self._changed.wait_for(lambda: not self.connections, CLOSE_SECONDS)

    def _has_outlived_sandbox(self) -> bool:
        """Check for an ended sandbox. Some are created for each command, and each would leave a process behind."""
        now = time.monotonic()
        if self.connections or now - max(self._used_at, self._sandbox_checked_at) < SANDBOX_CHECK_SECONDS:
            return False
        self._sandbox_checked_at = now
        return mount_views.is_in_ended_sandbox()

    def _accept(self, listener: Listener) -> None:
        while True:
            try:
                connection = listener.accept()
            except OSError as error:
                logger.warning("cannot accept a connection: %s", error)
                time.sleep(CHECK_SECONDS)
                continue
            with self._changed:
                if self.stopping.is_set() or not endpoint.is_own_peer(connection.fileno()):
                    connection.close()  # A client that gets no greeting starts a new process, or works without one.
                    continue
                self.connections += 1
            threading.Thread(target=self._serve_connection, args=(connection,), daemon=True).start()

    def _serve_connection(self, connection: Connection) -> None:
        is_use = False
        try:
            with suppress(EOFError, OSError):  # the client disconnected
                connection.send_bytes(self._greeting)
                if connection.poll(ORDER_SECONDS):
                    order = connection.recv_bytes()
                    is_use = True
                    if order == STOP_ORDER:
                        self._stoppers.append(connection)
                        self.stopping.set()
                    else:
                        is_use = self.follow_order(connection, order)
        finally:
            if connection not in self._stoppers:
                connection.close()
            with self._changed:
                self.connections -= 1
                if is_use:
                    self._used_at = time.monotonic()
                self._changed.notify_all()
