"""Reads on the event loop. Handing a read of a few milliseconds to a thread adds about a quarter to its cost.

Longer reads belong on threads, where they delay no other request and can use other cores.
"""

import asyncio
import time
from collections.abc import Callable
from typing import Any

from cortex.base.queue_pace import QueuePace
from cortex.base.system import machine
from cortex.db.connect import Tx
from cortex.db.readers import BUSY, Readers
from cortex.errors import Unavailable

# A read is stopped after this long, and then runs again on a thread.
READ_SECONDS_MAX = 0.02
# While the average is above this, most reads go to threads.
AVERAGE_SECONDS_MAX = 0.005
# With two cores or fewer, the threads run one read at a time too, so they only help against long delays.
FEW_CORES_AVERAGE_SECONDS_MAX = 0.008
_AVERAGED_READS = 16
# The next attempt then waits for this multiple of the last one's time.
_PAUSE_FACTOR = 20
# Time without the processor counts less. It may be spent on a slow disk, but usually another thread has the GIL.
_WAITING_WEIGHT = 0.25


class _Stopwatch:
    """The time that one read has taken."""

    def __init__(self) -> None:
        self._started_at = time.monotonic()
        self._cpu_at_start = time.thread_time()
        self.has_expired = False

    def read_seconds(self) -> float:
        return max(time.thread_time() - self._cpu_at_start, _WAITING_WEIGHT * (time.monotonic() - self._started_at))

    def check_expiry(self) -> bool:
        self.has_expired = self.read_seconds() > READ_SECONDS_MAX
        return self.has_expired


class BriefReads:
    """Runs reads on a server's event loop for as long as they turn out to be brief."""

    def __init__(self, readers: Readers) -> None:
        self._readers = readers
        self._average_seconds = 0.0
        self._average_seconds_max = AVERAGE_SECONDS_MAX if machine.count_cores() > 2 else FEW_CORES_AVERAGE_SECONDS_MAX
        self._paused_until = 0.0
        self._turn = asyncio.Lock()
        self._waiting = 0
        self._pace = QueuePace()

    def is_overloaded(self) -> bool:
        return self._pace.is_overloaded(self._waiting)

    async def try_run(self, read: Callable[[Tx], Any]) -> Any:
        """Run `read`, or return BUSY if it needs a thread.

        At most one read runs in each iteration of the loop, so new connections and cached responses wait for only one.
        """
        self._waiting += 1
        try:
            await self._turn.acquire()
        finally:
            self._waiting -= 1
        asyncio.get_running_loop().call_soon(self._turn.release)
        self._pace.record_start(self._waiting)
        return self._run_timed(read)

    def _run_timed(self, read: Callable[[Tx], Any]) -> Any:
        if not self._readers.has_idle_connection or time.monotonic() < self._paused_until:
            return BUSY
        stopwatch = _Stopwatch()
        try:
            result = self._readers.try_run(read, stopwatch.check_expiry)
        except Unavailable:
            result = BUSY  # It was stopped. A reader thread reports any other cause.
        seconds = stopwatch.read_seconds()
        # One stall of the whole process must not send the next hundreds of reads to threads.
        self._average_seconds += (min(seconds, READ_SECONDS_MAX) - self._average_seconds) / _AVERAGED_READS
        if self._average_seconds > self._average_seconds_max:
            self._paused_until = time.monotonic() + _PAUSE_FACTOR * seconds
        return BUSY if stopwatch.has_expired else result
