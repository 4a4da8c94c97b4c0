"""When facts are linked: after a pause in the stores, before a search that would miss a link, and at the end."""

import asyncio
import threading
import time
from collections.abc import Callable

from cortex.background.linker import Linker
from cortex.background.worker import Worker
from cortex.errors import CortexError

# Facts are linked once no request came for this long, so that a run of stores is linked in one round. Under a steady
# load there is still a round after QUIET_WAIT_SECONDS_MAX.
QUIET_SECONDS = 0.1
QUIET_WAIT_SECONDS_MAX = 5
# A round of a large backlog holds the interpreter for a while, so it needs a longer pause before it.
BACKLOG_QUIET_SECONDS = 2
BACKLOG_WAIT_SECONDS_MAX = 60
CLOSE_SECONDS_MAX = 2
# How long a search waits for the vectors of facts that were just stored, and again for their links.
LINK_BEFORE_READ_SECONDS = 0.5
# An import spends this share of its time for embedding on links. The rest of a large one is linked in the background.
LINK_SHARE = 0.15


class LinkThread:
    """Runs the rounds of a linker in the background. `asked` counts requests, and `hindered` says not to work now."""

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
        self._woken = False
        # The count of requests, and since when it has been that.
        self._quiet = -1, time.monotonic()

    def wake(self) -> None:
        """Facts may be waiting."""
        self._woken = True
        self._worker.wake()

    def stop(self) -> None:
        """End after the round under way."""
        self._stopping.set()
        self._worker.stop()

    async def _run_round(self) -> bool:
        self._woken = False
        self._wait_for_quiet(QUIET_SECONDS, QUIET_WAIT_SECONDS_MAX, lambda: False)
        if self._stopping.is_set() or self._hindered():
            return False
        if await self._linker.has_work(large=False) and await self._linker.run_round(large=False):
            return await self._linker.has_work(large=True)
        if not await self._linker.has_work(large=True):
            return False
        self._wait_for_quiet(BACKLOG_QUIET_SECONDS, BACKLOG_WAIT_SECONDS_MAX, lambda: self._woken)
        if self._woken or self._stopping.is_set() or self._hindered():
            return False
        return await self._linker.run_round(large=True)

    def _wait_for_quiet(self, seconds: float, at_most: float, gives_up: Callable[[], bool]) -> None:
        """Blocks the thread's own event loop, which has nothing else to do."""
        until = time.monotonic() + at_most
        while True:
            now, asked = time.monotonic(), self._asked()
            if asked != self._quiet[0]:
                self._quiet = asked, now
            if now >= min(until, self._quiet[1] + seconds) or gives_up() or self._stopping.wait(QUIET_SECONDS):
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
