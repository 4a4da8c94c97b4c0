"""Line input and byte output on file descriptors. There are no hidden buffers that another reader would miss."""

import asyncio
import os
import queue
import select
import signal
import sys
import threading
import time
from typing import Protocol

from cortex.base import limits
from cortex.errors import TooLarge

_CHUNK_BYTES = 64 << 10
# A writable pipe accepts this many bytes without blocking.
_AT_ONCE_BYTES = getattr(select, "PIPE_BUF", 512)
# macOS reports a hang-up only to a poll that also asks whether the descriptor is ready to read or write.
_REPORTS_HANG_UP_ALONE = sys.platform == "linux"
_HANG_UP_CHECK_SECONDS = 0.5


class LineSource(Protocol):
    """A source of a client's lines."""

    def next(self) -> bytes | None:
        """Return the next non-blank line, or None at the end. Raises TooLarge for a line that is too long."""
        ...


class Lines:
    """A buffered reader of a descriptor's lines, each at most `max_bytes` long."""

    def __init__(self, descriptor: int, max_bytes: int) -> None:
        self._descriptor = descriptor
        self._max_bytes = max_bytes
        self._buffer = bytearray()
        self._ended = False

    def next(self) -> bytes | None:
        """Return the next non-blank line, or None at the end. Skip a line that is too long, and raise TooLarge."""
        while (line := self._read_line()) is not None:
            if line.strip():
                return line
        return None

    def put_back(self, lines: list[bytes]) -> None:
        self._buffer[:0] = b"".join(line + b"\n" for line in lines)

    def wait(self, seconds: float) -> bool:
        """Wait up to `seconds` for input or its end. Return False on a timeout or if the system cannot poll."""
        if self._buffer or self._ended:
            return True
        if sys.platform == "win32":
            return False
        poll = select.poll()
        poll.register(self._descriptor, select.POLLIN)
        return bool(poll.poll(seconds * 1000))

    def _read_line(self) -> bytes | None:
        size = 0
        searched = 0
        while True:
            end = self._buffer.find(b"\n", searched)
            if end >= 0 or self._ended:
                return self._take(end if end >= 0 else len(self._buffer), size)
            if len(self._buffer) > self._max_bytes:
                size += len(self._buffer)
                self._buffer.clear()
            searched = len(self._buffer)
            chunk = os.read(self._descriptor, _CHUNK_BYTES)
            self._ended = not chunk
            self._buffer += chunk

    def _take(self, end: int, skipped: int) -> bytes | None:
        if self._ended and not self._buffer and not skipped:
            return None
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        if skipped + len(line) > self._max_bytes:
            raise TooLarge(f"the line has {skipped + len(line)} bytes", f"at most {self._max_bytes} are accepted")
        return line


class FdWriter:
    """An ordered writer to a descriptor. A slow reader neither blocks the event loop nor keeps the process alive.

    Writes that might block run on a daemon thread. Writes that are sure to fit run directly, since switching threads
    takes longer than writing.
    """

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._waiting: queue.SimpleQueue[tuple[bytes, asyncio.Future[None]]] = queue.SimpleQueue()
        self._pending_writes = 0
        threading.Thread(target=self._run, name="cortex-mcp-out", daemon=True).start()

    async def write(self, data: bytes) -> None:
        """Write `data` completely. Raises OSError if the reader is gone."""
        if not self._pending_writes and len(data) <= _AT_ONCE_BYTES and _has_room(self._descriptor):
            write_all(self._descriptor, data)
            return
        written = asyncio.get_running_loop().create_future()
        self._pending_writes += 1
        self._waiting.put((data, written))
        try:
            await asyncio.shield(written)
        finally:
            if written.done():
                self._pending_writes -= 1
            else:
                written.add_done_callback(self._on_finished)

    def _on_finished(self, written: asyncio.Future[None]) -> None:
        """Account for a finished write whose caller was cancelled."""
        self._pending_writes -= 1
        written.exception()

    def _run(self) -> None:
        while True:
            data, written = self._waiting.get()
            failure: OSError | None = None
            try:
                write_all(self._descriptor, data)
            except OSError as error:
                failure = error
            try:
                written.get_loop().call_soon_threadsafe(_resolve_future, written, failure)
            except RuntimeError:
                return  # the event loop is closed


def _has_room(descriptor: int) -> bool:
    """Check whether _AT_ONCE_BYTES can be written without blocking. Return False if the system cannot poll."""
    if sys.platform == "win32":
        return False
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT)
    return any(event == select.POLLOUT for _, event in poll.poll(0))


def _wait_for_hang_up(descriptor: int) -> bool:
    """Wait until the other end of a pipe or socket is closed, and return whether it is. This may return early."""
    if sys.platform == "win32":
        raise NotImplementedError("Windows cannot poll a pipe")
    poll = select.poll()
    poll.register(descriptor, 0 if _REPORTS_HANG_UP_ALONE else select.POLLOUT)
    events = poll.poll()
    # POLLNVAL is no hang-up: macOS reports it for every terminal and device.
    if any(event & (select.POLLHUP | select.POLLERR) for _, event in events):
        return True
    if events:  # the descriptor stays ready, so another poll would return at once
        time.sleep(_HANG_UP_CHECK_SECONDS)
    return False


def write_all(descriptor: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(descriptor, view) :]


def claim_standard_streams() -> tuple[int, int]:
    """Return private copies of the standard input and output descriptors.

    Descriptors 0 and 1 then point to the null device and to standard error. A stray print or a child process can
    therefore neither write into the protocol nor consume its lines.
    """
    incoming = os.dup(0)
    outgoing = os.dup(1)
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)
    os.dup2(2, 1)
    sys.stdout = sys.stderr
    return incoming, outgoing


def end_without_reader(outgoing: int) -> None:
    """Exit MCP_DRAIN_MS after the last reader closes the output, even while modules are loading.

    A client that closes only the input is still reading, and gets its responses.
    """
    if sys.platform == "win32":  # on Windows, the next write fails instead
        return

    def watch() -> None:
        while not _wait_for_hang_up(outgoing):
            pass
        time.sleep(limits.MCP_DRAIN_MS / 1000)
        os._exit(0)

    threading.Thread(target=watch, name="cortex-mcp-reader", daemon=True).start()


def end_on_signals() -> None:
    """Exit immediately on SIGTERM or SIGINT. This applies until the server has work that it must finish."""
    if threading.current_thread() is threading.main_thread():
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_args: os._exit(0))


def _resolve_future(written: asyncio.Future[None], failure: OSError | None) -> None:
    if written.done():
        return
    if failure is None:
        written.set_result(None)
    else:
        written.set_exception(failure)
