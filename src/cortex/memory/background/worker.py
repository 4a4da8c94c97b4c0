"""The thread that works off what is pending, after commits and beside everything else."""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable

from cortex.base import limits
from cortex.base.system import machine
from cortex.errors import CortexError

WORKER_STOP_SECONDS = 2
WORKER_GATHER_SECONDS = 0.01
# When what is derived stands back behind requests: how many come during one round, on how many cores at most; then
# for how many times as long as the round took.
WORKER_CROWD = 4
WORKER_CROWDED_CORES = 2
WORKER_PAUSE_TIMES = 19
WORKER_PAUSE_SECONDS_MAX = 4

Round = Callable[[], Awaitable[bool]]


class Worker:
    """Runs `round_` until it says that nothing is left, each time it is woken. Started by the first `wake`.

    An error is told to `failed`, and the next attempt waits for the next wake, or for a while. So it does while
    `unfinished` says that something keeps it from its work for now.

    `asked` counts what people wait for. Where much of that comes while a round runs, and there are few cores, the next
    round waits for a multiple of the time that this one took, and `crowded` says that it is to be a small one.
    """

    def __init__(
        self,
        round_: Round,
        failed: Callable[[Exception], None],
        unfinished: Callable[[], bool],
        asked: Callable[[], int] = lambda: 0,
    ) -> None:
        self._round = round_
        self._unfinished = unfinished
        self._failed = failed
        self._woken = threading.Event()
        self._ending = threading.Event()
        self._starting = threading.Lock()
        self._thread: threading.Thread | None = None
        self._asked = asked
        self.crowded = False
        self.stopped = False

    def wake(self) -> None:
        """There may be something to do."""
        self._woken.set()
        if self._thread is None and not self.stopped:
            with self._starting:
                if self._thread is None:
                    self._thread = threading.Thread(target=self._work, name="cortex-deriving", daemon=True)
                    self._thread.start()

    def stop(self) -> None:
        """End after the round under way; wait for that, but no longer than WORKER_STOP_SECONDS."""
        self.stopped = True
        self._ending.set()
        self._woken.set()
        if self._thread is not None:
            self._thread.join(WORKER_STOP_SECONDS)

    def _work(self) -> None:
        with asyncio.Runner() as runner:
            again: float | None = None
            while not self.stopped:
                self._woken.wait(again)
                # What is committed in quick succession is worked off together.
                self._ending.wait(WORKER_GATHER_SECONDS)
                self._woken.clear()
                again = limits.EMBEDDER_PAUSE_SECONDS_MAX if self._rounds(runner) else None

    def _rounds(self, runner: asyncio.Runner) -> bool:
        """Whether it is to be tried again though nobody wakes it."""
        try:
            while not self.stopped:
                asked, started = self._asked(), time.monotonic()
                if not runner.run(self._once()):
                    break
                self.crowded = few_cores() and self._asked() - asked > WORKER_CROWD
                if self.crowded:
                    pause = WORKER_PAUSE_TIMES * (time.monotonic() - started)
                    self._ending.wait(min(pause, WORKER_PAUSE_SECONDS_MAX))
        except CortexError as error:
            self._failed(error)
            return True
        except Exception as error:  # noqa: BLE001 - told to `failed`, which status, doctor and searches show
            self._failed(error)
        return self._unfinished()

    async def _once(self) -> bool:
        return await self._round()


def few_cores() -> bool:
    """Whether this process may use so few that its requests would wait for this thread."""
    return machine.cores() <= WORKER_CROWDED_CORES
