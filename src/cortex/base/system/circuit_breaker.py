"""When to retry something that failed: exponential backoff and a circuit breaker."""

import math
import threading
import time
from collections.abc import Callable
from typing import Literal, TypeAlias

from cortex.base import limits

# What fails so often in a row is left alone for a while; then one tries, and is waited for so long.
BREAKER_FAILURES = 5
BREAKER_TRIAL_SECONDS = 30.0
# Prevents an overflow after very many failures.
_DOUBLINGS_MAX = 30

State: TypeAlias = Literal["closed", "open", "half-open"]


def compute_backoff(first_seconds: float, doublings: int, seconds_max: float = math.inf) -> float:
    """Return the pause before a retry: `first_seconds`, doubled `doublings` times, but at most `seconds_max`."""
    return min(first_seconds * 2.0 ** min(doublings, _DOUBLINGS_MAX), seconds_max)


class Breaker:
    """Stands before something that may be down. Whoever goes there asks `allows` first, and tells how it went.

    `failures` in a row open it for `pause_seconds`, twice as long after each trial that fails, up to
    `pause_seconds_max`. Then one may try; a trial that tells nothing for BREAKER_TRIAL_SECONDS counts as failed. Safe
    for several threads.
    """

    def __init__(
        self,
        *,
        failures: int = BREAKER_FAILURES,
        pause_seconds: float = limits.BREAKER_PAUSE_SECONDS,
        pause_seconds_max: float = limits.BREAKER_PAUSE_SECONDS,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._most = failures
        self._pause = pause_seconds
        self._pause_max = pause_seconds_max
        self._clock = clock
        self._lock = threading.Lock()
        self._failures = 0
        self._until = 0.0
        self._trial_until: float | None = None

    @property
    def state(self) -> State:
        """`closed` lets everybody through, `open` nobody, `half-open` one."""
        if self._failures < self._most:
            return "closed"
        return "open" if self._clock() < self._until else "half-open"

    @property
    def left_ms(self) -> int:
        """How long it stays open still, in milliseconds."""
        return max(0, int(1000 * (self._until - self._clock()))) if self.state == "open" else 0

    def allows(self) -> bool:
        """Whether to go there now. Where it says yes, `succeeded` or `failed` is to be told afterwards."""
        with self._lock:
            state = self.state
            if state != "half-open":
                return state == "closed"
            now = self._clock()
            if self._trial_until is not None and now < self._trial_until:
                return False
            self._trial_until = now + BREAKER_TRIAL_SECONDS
            return True

    def succeeded(self) -> None:
        """It answered: all is well."""
        with self._lock:
            self._failures, self._trial_until = 0, None

    def failed(self) -> None:
        """It did not answer, or not in time."""
        with self._lock:
            self._failures += 1
            self._trial_until = None
            if self._failures >= self._most:
                self._until = self._clock() + compute_backoff(self._pause, self._failures - self._most, self._pause_max)
