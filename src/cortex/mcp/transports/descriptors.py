"""Lines in and bytes out over file descriptors, with nothing buffered that another reader would miss."""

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
# A pipe that is ready to be written to takes so much without waiting.
_AT_ONCE_BYTES = getattr(select, "PIPE_BUF", 512)


class LineSource(Protocol):
    """Where the lines of a client come from."""

    def next(self) -> bytes | None:
        """The next line that is not blank; None at the end. Raises TooLarge for one that is too long."""
        ...

    def left(self, seconds: float) -> bool:
        """Wait for so long, or until the client writes no more: whether that is so. Lines may still be there."""
        ...


class Lines:
    """The lines of a descriptor, each at most `most` bytes long. What was read stays here until it is asked for."""

    def __init__(self, descriptor: int, most: int) -> None:
        self._descriptor = descriptor
        self._most = most
        self._held = bytearray()
        self._ended = False

    def next(self) -> bytes | None:
        """The next line that is not blank; None at the end. Raises TooLarge for a longer one, after skipping it."""
        while (line := self._line()) is not None:
            if line.strip():
                return line
        return None

    def left(self, seconds: float) -> bool:
        if not hasattr(select, "poll"):  # Windows cannot tell without reading
            time.sleep(seconds)
            return False
        poll = select.poll()
        poll.register(self._descriptor, 0)
        return bool(poll.poll(seconds * 1000))

    def put_back(self, lines: list[bytes]) -> None:
        """Have `lines` come next, as if they had not been read."""
        self._held[:0] = b"".join(line + b"\n" for line in lines)

    def wait(self, seconds: float) -> bool:
        """Whether there is something to read, or the end, within so long; False where that cannot be told."""
        if self._held or self._ended:
            return True
        if not hasattr(select, "poll"):
            return False
        poll = select.poll()
        poll.register(self._descriptor, select.POLLIN)
        return bool(poll.poll(seconds * 1000))

    def _line(self) -> bytes | None:
        size, searched = 0, 0
        while True:
            end = self._held.find(b"\n", searched)
            if end >= 0 or self._ended:
                return self._take(end if end >= 0 else len(self._held), size)
            if len(self._held) > self._most:
                size += len(self._held)
                self._held.clear()
            searched = len(self._held)
            chunk = os.read(self._descriptor, _CHUNK_BYTES)
            self._ended = not chunk
            self._held += chunk

    def _take(self, end: int, skipped: int) -> bytes | None:
        if self._ended and not self._held and not skipped:
            return None
        line = bytes(self._held[:end])
        del self._held[: end + 1]
        if skipped + len(line) > self._most:
            raise TooLarge(f"the line has {skipped + len(line)} bytes", f"at most {self._most} are accepted")
        return line


class FdWriter:
    """Writes to a descriptor in the order of the calls. A slow reader must not stop the loop, nor keep the process.

    So what may have to wait is written on a thread, a daemon. What surely fits is written at once: changing threads
    takes longer than writing.
    """

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._waiting: queue.SimpleQueue[tuple[bytes, asyncio.Future[None]]] = queue.SimpleQueue()
        # How many writes the thread has not finished.
        self._left = 0
        threading.Thread(target=self._run, name="cortex-mcp-out", daemon=True).start()

    async def write(self, data: bytes) -> None:
        """Return when `data` is written; raises OSError when nobody reads any more."""
        if not self._left and len(data) <= _AT_ONCE_BYTES and _has_room(self._descriptor):
            write_all(self._descriptor, data)
            return
        written = asyncio.get_running_loop().create_future()
        self._left += 1
        self._waiting.put((data, written))
        try:
            await asyncio.shield(written)
        finally:
            if written.done():
                self._left -= 1
            else:
                written.add_done_callback(self._finished)

    def _finished(self, written: "asyncio.Future[None]") -> None:
        """Count a write whose caller did not wait for it."""
        self._left -= 1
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
                written.get_loop().call_soon_threadsafe(_settle, written, failure)
            except RuntimeError:
                return  # the loop is closed: nobody waits


def _has_room(descriptor: int) -> bool:
    """Whether _AT_ONCE_BYTES can be written without waiting; False where that cannot be told."""
    if not hasattr(select, "poll"):
        return False
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT)
    return any(event == select.POLLOUT for _, event in poll.poll(0))


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of `data`."""
    view = memoryview(data)
    while view:
        view = view[os.write(descriptor, view) :]


def claim_standard_streams() -> tuple[int, int]:
    """Private descriptors of standard input and output.

    The numbers 0 and 1 then lead to the null device and to standard error, so that a stray print, or a child process,
    can neither write into the protocol nor take lines from it.
    """
    incoming, outgoing = os.dup(0), os.dup(1)
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)
    os.dup2(2, 1)
    sys.stdout = sys.stderr
    return incoming, outgoing


def end_without_reader(outgoing: int) -> None:
    """End the process MCP_DRAIN_MS after the last reader of its answers went, even while it loads what it needs.

    A client that only ends the input still reads, and gets what it asked for.
    """
    if not hasattr(select, "poll"):  # Windows tells of it when the next answer is written
        return

    def watch() -> None:
        poll = select.poll()
        poll.register(outgoing, 0)
        poll.poll()
        time.sleep(limits.MCP_DRAIN_MS / 1000)
        os._exit(0)

    threading.Thread(target=watch, name="cortex-mcp-reader", daemon=True).start()


def end_on_signals() -> None:
    """End at once when told to. For as long as nothing here has to be finished first."""
    if threading.current_thread() is threading.main_thread():
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_told: os._exit(0))


def _settle(written: asyncio.Future[None], failure: OSError | None) -> None:
    if written.done():
        return
    if failure is None:
        written.set_result(None)
    else:
        written.set_exception(failure)
