"""The background thread that processes pending work after commits."""

import math
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import closing

from cortex.base import limits
from cortex.base.system import machine
from cortex.base.system.blocking import BlockingLoop
from cortex.errors import CortexError

WORKER_STOP_SECONDS = 2
WORKER_GATHER_SECONDS = 0.01
# On a machine with at most WORKER_CROWDED_CORES cores, indexing pauses if more than WORKER_CROWD requests arrive during
# one round. The pause lasts WORKER_PAUSE_TIMES times as long as the round.
WORKER_CROWD = 4
WORKER_CROWDED_CORES = 2
WORKER_PAUSE_TIMES = 19
WORKER_PAUSE_SECONDS_MAX = 4

Round = Callable[[], Awaitable[bool]]


class Worker:
    """A thread that, when woken, calls `round_` until it returns False. The first `wake` starts the thread.

    Errors are passed to `on_error`. After a CortexError, or if `is_unfinished` returns True, the thread retries after a
    pause even if it is not woken.

    On a machine with few cores, the thread pauses if `count_requests` rises quickly during a round. The pause is a
    multiple of the round's duration. It also sets `crowded`, which requests a small next round.
    """

    def __init__(
        self,
        round_: Round,
        on_error: Callable[[Exception], None],
        is_unfinished: Callable[[], bool],
        count_requests: Callable[[], int] = lambda: 0,
    ) -> None:
        self._round = round_
        self._is_unfinished = is_unfinished
        self._on_error = on_error
        self._woken = threading.Event()
        self._ending = threading.Event()
        self._starting = threading.Lock()
        self._thread: threading.Thread | None = None
        self._count_requests = count_requests
        # Once no work is left, the next round waits at least this long.
        self.rest_seconds = 0.0
        self.crowded = False
        self.stopped = False

    def wake(self) -> None:
        self._woken.set()
        if self._thread is None and not self.stopped:
            with self._starting:
                if self._thread is None and not self.stopped:
                    self._thread = threading.Thread(target=self._work, name="cortex-deriving", daemon=True)
                    self._thread.start()

    def stop(self) -> None:
        with self._starting:  # a thread cannot be joined while another one is still starting it
            self.stopped = True
        self._ending.set()
        self._woken.set()
        if self._thread is not None:
            self._thread.join(WORKER_STOP_SECONDS)

    def _work(self) -> None:
        with closing(BlockingLoop()) as runner:
            retry_seconds: float | None = None
            ended = -math.inf
            while not self.stopped:
                self._woken.wait(retry_seconds)
                # Wait briefly, so that commits in quick succession are processed together.
                self._ending.wait(max(WORKER_GATHER_SECONDS, ended + self.rest_seconds - time.monotonic()))
                self._woken.clear()
                retry_seconds = limits.EMBEDDER_PAUSE_SECONDS_MAX if self._run_rounds(runner) else None
                ended = time.monotonic()

    def _run_rounds(self, runner: BlockingLoop) -> bool:
        """Run rounds until no work is left. Return True if the thread should retry later without being woken."""
        try:
            while not self.stopped:
                requests_before = self._count_requests()
                started = time.monotonic()
                if not runner.run(self._round):
                    self.crowded = False
                    break
                self.crowded = has_few_cores() and self._count_requests() - requests_before > WORKER_CROWD
                if self.crowded:
                    pause = WORKER_PAUSE_TIMES * (time.monotonic() - started)
                    self._ending.wait(min(pause, WORKER_PAUSE_SECONDS_MAX))
        except CortexError as error:
            self._on_error(error)
            return True
        except Exception as error:  # noqa: BLE001  # status, doctor and searches report the error
            self._on_error(error)
        return self._is_unfinished()


def has_few_cores() -> bool:
    """Check whether the process has so few cores that this thread would delay requests."""
    return machine.count_cores() <= WORKER_CROWDED_CORES
