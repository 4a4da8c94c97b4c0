"""Scheduling of fact linking: after a pause in writes, before a search that would miss a link, and on close."""

import asyncio
import math
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, closing, nullcontext
from functools import partial

from cortex.base.system import process_memory
from cortex.base.system.blocking import BlockingLoop
from cortex.errors import CortexError
from cortex.memory.background.linker import BULK_FACTS, ROUND_FACTS, Linker
from cortex.memory.background.worker import Worker

# Facts are linked once no request has arrived for this long, so that a burst of writes is linked in one round. Under
# steady load a round still runs after QUIET_WAIT_SECONDS_MAX.
QUIET_SECONDS = 0.1
QUIET_WAIT_SECONDS_MAX = 5
# A round costs about as much as storing a fact. Most processes delay it this long, unless a read needs the links.
IDLE_SECONDS = 1
# A round on a large backlog holds the GIL for a while, so it waits for a longer pause.
BACKLOG_QUIET_SECONDS = 2
BACKLOG_WAIT_SECONDS_MAX = 60
# Python retains most of the memory that a round allocates. Small rounds save 10 MB but are a third slower.
SMALL_ROUND_FACTS = 64
CLOSE_SECONDS_MAX = 2
# A search waits this long for the vectors of newly stored facts, and as long again for their links.
LINK_BEFORE_READ_SECONDS = 0.5
# An import spends this fraction of its embedding time on linking. Remaining facts are linked in the background.
LINK_SHARE = 0.05
# A server is busy if this many reads arrived during bursts of writes within BUSY_SECONDS. Reads then do not wait for
# links, and linking runs in brief rounds at short intervals, because a full round would delay hundreds of requests.
BUSY_READS = 20
BUSY_SECONDS = 2
BUSY_WAIT_SECONDS = 0.1
# Even a brief round delays requests, and its links invalidate cached results. While a busy server uses more than this
# share of a core, rounds are therefore QUIET_WAIT_SECONDS_MAX apart.
LOADED_CPU_SHARE = 0.15


class LinkThread:
    """The background thread that runs a linker's rounds.

    No round runs while `is_blocked` returns True. In the first pause after bulk work, the thread returns freed memory
    to the operating system.
    """

    def __init__(
        self,
        linker: Linker,
        on_error: Callable[[Exception], None],
        count_requests: Callable[[], int],
        is_blocked: Callable[[], bool],
    ) -> None:
        self._linker = linker
        self._count_requests = count_requests
        self._is_blocked = is_blocked
        self._worker = Worker(self._run_round, on_error, lambda: False)
        self._stopping = threading.Event()
        self._waking = threading.Lock()
        self._woken = False
        self._woken_at = 0.0
        self._committed_at = 0.0
        # When the backlog gets a round even without a pause in writes.
        self._backlog_due_at = math.inf
        # If this returns True, the next round waits only for QUIET_SECONDS.
        self.is_eager: Callable[[], bool] = lambda: False
        # If this returns True, rounds are limited to SMALL_ROUND_FACTS.
        self.saves_memory: Callable[[], bool] = lambda: False
        # Entered for each round, to wait for another process's round.
        self.take_turn: Callable[[], AbstractContextManager[object]] = nullcontext
        # The number of processes that take turns. Under load, they together run as few rounds as one would.
        self.processes = 1
        # Stays set while a read is waiting. If new work arrives during a round, the read also waits for the next round.
        self._hurried = threading.Event()
        self._readers: set[object] = set()
        self._caught_up = threading.Event()
        self._caught_up.set()
        # The last request count, and the time at which it was first seen.
        self._quiet = -1, time.monotonic()
        self._reads_during_stores: deque[float] = deque(maxlen=BUSY_READS)

    @property
    def is_busy(self) -> bool:
        reads = self._reads_during_stores
        return len(reads) == BUSY_READS and time.monotonic() - reads[0] < BUSY_SECONDS

    def record_commit(self) -> None:
        self._committed_at = time.monotonic()

    def let_read_pass(self) -> bool:
        """Record a read. Return False if it should call `hurry` to wait for new links."""
        now = time.monotonic()
        # An embedder that has fallen behind does not wake this thread, so commits count too.
        if now - max(self._woken_at, self._committed_at) < QUIET_SECONDS:
            self._reads_during_stores.append(now)
        if now - self._woken_at < QUIET_SECONDS:
            return True
        return self._caught_up.is_set() or self._stopping.is_set() or self.is_busy

    def wake(self) -> None:
        with self._waking:
            self._caught_up.clear()
            self._woken, self._woken_at = True, time.monotonic()
        self._worker.wake()

    async def hurry(self, *, during_stores: bool = False) -> None:
        """Start the next round now and wait briefly for it. During a burst of writes, this needs `during_stores`."""
        if not during_stores and self.let_read_pass():
            return
        if self._caught_up.is_set() or self._stopping.is_set():
            return
        self._readers.add(reader := object())
        self._hurried.set()
        try:
            await asyncio.to_thread(self._caught_up.wait, LINK_BEFORE_READ_SECONDS)
        finally:
            self._readers.remove(reader)
            if not self._readers:
                self._hurried.clear()

    def stop(self) -> None:
        self._stopping.set()
        self._hurried.set()
        self._worker.stop()

    async def _run_round(self) -> bool:
        if self.is_busy:
            self._wait_for_spare_time()
        else:
            seconds = QUIET_SECONDS if self.is_eager() else IDLE_SECONDS
            self._wait_for_quiet(seconds, QUIET_WAIT_SECONDS_MAX, self._hurried.wait)
        self._woken = False
        limit = SMALL_ROUND_FACTS if self.saves_memory() else ROUND_FACTS
        run_round = partial(self._link_in_turn, limit=limit, is_brief=self.is_busy and not self._readers)
        try:
            if self._stopping.is_set() or self._is_blocked():
                return False
            has_linked = await self._linker.has_work(large=False) and await run_round(large=False)
        finally:
            with self._waking:
                if not self._woken or self.is_busy:  # a busy server may never catch up
                    self._caught_up.set()
        has_more = await self._linker.has_work(large=True)
        if self._take_backlog_turn(has_backlog=has_more) and await run_round(large=True):
            return True
        if (has_linked and has_more) or not (has_more or self._linker.bulk_facts >= BULK_FACTS):
            return has_more
        self._wait_for_quiet(
            BACKLOG_QUIET_SECONDS, BACKLOG_WAIT_SECONDS_MAX, lambda _: self._stopping.wait(QUIET_SECONDS) or self._woken
        )
        if self._woken or self._stopping.is_set() or self._is_blocked():
            return False
        if has_more and await run_round(large=True):
            return True
        if self._linker.bulk_facts >= BULK_FACTS:
            self._linker.bulk_facts = 0
            process_memory.trim()
        return False

    async def _link_in_turn(self, *, large: bool, limit: int, is_brief: bool) -> bool:
        with self.take_turn():
            return await self._linker.run_round(large=large, limit=limit, is_brief=is_brief)

    def _take_backlog_turn(self, *, has_backlog: bool) -> bool:
        """Return True once in BACKLOG_WAIT_SECONDS_MAX while a backlog exists, so steady writes cannot starve it."""
        if not has_backlog:
            self._backlog_due_at = math.inf
            return False
        now = time.monotonic()
        self._backlog_due_at = min(self._backlog_due_at, now + BACKLOG_WAIT_SECONDS_MAX)
        if now < self._backlog_due_at:
            return False
        self._backlog_due_at = math.inf
        return True

    def _wait_for_spare_time(self) -> None:
        """Wait until the process uses little CPU or a read needs the links, or until a round is due anyway."""
        until = time.monotonic() + QUIET_WAIT_SECONDS_MAX * self.processes
        while time.monotonic() < until and not self._stopping.is_set():
            cpu_before = time.process_time()
            if self._hurried.wait(BUSY_WAIT_SECONDS):
                return
            if time.process_time() - cpu_before < LOADED_CPU_SHARE * BUSY_WAIT_SECONDS:
                return

    def _wait_for_quiet(self, seconds: float, wait_max: float, sleep: Callable[[float], bool]) -> None:
        """Wait for `seconds` without a request, or until `sleep` returns True. Blocks only this thread's event loop."""
        until = time.monotonic() + wait_max
        while True:
            now = time.monotonic()
            requests = self._count_requests()
            if requests != self._quiet[0]:
                self._quiet = requests, now
            remaining = min(until, self._quiet[1] + seconds) - now
            if remaining <= 0 or self._stopping.is_set() or sleep(remaining):
                return


def run_before_close(work: Callable[[], Awaitable[object]], on_error: Callable[[Exception], None]) -> None:
    """Run `work` with a time limit. Use a new thread, because the caller may be inside an event loop."""

    def run() -> None:
        try:
            with closing(BlockingLoop()) as loop:  # unlike `asyncio.run`, it works while the program exits
                loop.run(work)
        except CortexError as error:
            on_error(error)  # the facts are stored, and the next process will link them

    thread = threading.Thread(target=run, name="cortex-linking", daemon=True)
    thread.start()
    thread.join(CLOSE_SECONDS_MAX)
