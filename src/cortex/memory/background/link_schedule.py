"""When facts are linked: after a pause in the stores, before a search that would miss a link, and at the end."""

import asyncio
import threading
import time
from collections.abc import Callable
from functools import partial

from cortex.base.system import process_memory
from cortex.errors import CortexError
from cortex.memory.background.linker import BULK_FACTS, ROUND_FACTS, Linker
from cortex.memory.background.worker import Worker

# Facts are linked once no request came for this long, so that a run of stores is linked in one round. Under a steady
# load there is still a round after QUIET_WAIT_SECONDS_MAX.
QUIET_SECONDS = 0.1
QUIET_WAIT_SECONDS_MAX = 5
# A round costs about as much as a store, so most processes wait longer for one, or until a read needs it.
IDLE_SECONDS = 1
# A round of a large backlog holds the interpreter for a while, so it needs a longer pause before it.
BACKLOG_QUIET_SECONDS = 2
BACKLOG_WAIT_SECONDS_MAX = 60
# Python keeps most of the memory that a round took. Rounds of this size save 10 MB, and take a third longer in all.
SMALL_ROUND_FACTS = 64
CLOSE_SECONDS_MAX = 2
# How long a search waits for the vectors of facts that were just stored, and again for their links.
LINK_BEFORE_READ_SECONDS = 0.5
# An import spends this share of its time for embedding on links. The rest of a large one is linked in the background.
LINK_SHARE = 0.05


class LinkThread:
    """Runs the rounds of a linker in the background. `asked` counts requests, and `hindered` says not to work now.

    In the first pause after bulk work it gives the freed memory back to the system.
    """

    def __init__(
        self,
        linker: Linker,
        failed: Callable[[Exception], None],
        asked: Callable[[], int],
        hindered: Callable[[], bool],
    ) -> None:
        self._linker, self._asked, self._hindered = linker, asked, hindered
        self._worker = Worker(self._run_round, failed, lambda: False)
        self._stopping = threading.Event()
        self._waking = threading.Lock()
        self._woken = False
        self._woken_at = 0.0
        # Whether the next round waits only for QUIET_SECONDS.
        self.is_eager: Callable[[], bool] = lambda: False
        # Whether rounds are kept to SMALL_ROUND_FACTS.
        self.saves_memory: Callable[[], bool] = lambda: False
        # Set for as long as a read waits: a wake during one round makes that read wait for the next round too.
        self._hurried = threading.Event()
        self._readers: set[object] = set()
        self._caught_up = threading.Event()
        self._caught_up.set()
        # The count of requests, and since when it has been that.
        self._quiet = -1, time.monotonic()

    def wake(self) -> None:
        """Facts may be waiting."""
        with self._waking:
            self._caught_up.clear()
            self._woken, self._woken_at = True, time.monotonic()
        self._worker.wake()

    async def hurry(self, *, during_stores: bool = False) -> None:
        """Start the next round now and wait briefly for it. In a run of stores that needs `during_stores`."""
        is_storing = time.monotonic() - self._woken_at < QUIET_SECONDS
        if self._caught_up.is_set() or self._stopping.is_set() or (is_storing and not during_stores):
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
        """End after the round under way."""
        self._stopping.set()
        self._hurried.set()
        self._worker.stop()

    async def _run_round(self) -> bool:
        seconds = QUIET_SECONDS if self.is_eager() else IDLE_SECONDS
        self._wait_for_quiet(seconds, QUIET_WAIT_SECONDS_MAX, self._hurried.wait)
        self._woken = False
        run_round = partial(self._linker.run_round, most=SMALL_ROUND_FACTS if self.saves_memory() else ROUND_FACTS)
        try:
            if self._stopping.is_set() or self._hindered():
                return False
            has_linked = await self._linker.has_work(large=False) and await run_round(large=False)
        finally:
            with self._waking:
                if not self._woken:
                    self._caught_up.set()
        has_more = await self._linker.has_work(large=True)
        if (has_linked and has_more) or not (has_more or self._linker.bulk_facts >= BULK_FACTS):
            return has_more
        self._wait_for_quiet(
            BACKLOG_QUIET_SECONDS, BACKLOG_WAIT_SECONDS_MAX, lambda _: self._stopping.wait(QUIET_SECONDS) or self._woken
        )
        if self._woken or self._stopping.is_set() or self._hindered():
            return False
        if has_more and await run_round(large=True):
            return True
        if self._linker.bulk_facts >= BULK_FACTS:
            self._linker.bulk_facts = 0
            process_memory.trim()
        return False

    def _wait_for_quiet(self, seconds: float, at_most: float, sleep: Callable[[float], bool]) -> None:
        """Blocks the thread's own event loop, which has nothing else to do. `sleep` returns True to end the wait."""
        until = time.monotonic() + at_most
        while True:
            now, asked = time.monotonic(), self._asked()
            if asked != self._quiet[0]:
                self._quiet = asked, now
            left = min(until, self._quiet[1] + seconds) - now
            if left <= 0 or self._stopping.is_set() or sleep(left):
                return


def run_before_close(work: Callable[[], object], failed: Callable[[Exception], None]) -> None:
    """Run the coroutine of `work` for a bounded time, in a thread: the caller may be inside an event loop."""

    def run() -> None:
        try:
            asyncio.run(work())  # type: ignore[arg-type]
        except CortexError as error:
            failed(error)  # the facts are stored, and still wait for the next process

    thread = threading.Thread(target=run, name="cortex-linking", daemon=True)
    thread.start()
    thread.join(CLOSE_SECONDS_MAX)
