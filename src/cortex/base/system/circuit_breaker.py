"""Retry timing: exponential backoff and a circuit breaker."""

import math
import threading
import time
from collections.abc import Callable
from typing import Literal

from cortex.base import limits

# The number of consecutive failures that opens the breaker, and the timeout for a trial request.
BREAKER_FAILURES = 5
BREAKER_TRIAL_SECONDS = 30.0
# Prevents an overflow after very many failures.
_DOUBLINGS_MAX = 30

State = Literal["closed", "open", "half-open"]


def compute_backoff(first_seconds: float, doublings: int, seconds_max: float = math.inf) -> float:
    """Return the pause before a retry: `first_seconds`, doubled `doublings` times, but at most `seconds_max`."""
    return min(first_seconds * 2.0 ** min(doublings, _DOUBLINGS_MAX), seconds_max)


class Breaker:
    """A thread-safe circuit breaker. Call `allow_request` before each request, and record the result afterwards.

    After `failures` consecutive failures it opens for `pause_seconds`. Then one trial request is allowed. Each failed
    trial doubles the pause, up to `pause_seconds_max`. If a trial records no result within BREAKER_TRIAL_SECONDS,
    another is allowed.
    """

    def __init__(
        self,
        *,
        failures: int = BREAKER_FAILURES,
        pause_seconds: float = limits.BREAKER_PAUSE_SECONDS,
        pause_seconds_max: float = limits.BREAKER_PAUSE_SECONDS,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._failures_max = failures
        self._pause = pause_seconds
        self._pause_max = pause_seconds_max
        self._clock = clock
        self._lock = threading.Lock()
        self._failures = 0
        self._open_until = 0.0
        self._trial_until: float | None = None

    @property
    def state(self) -> State:
        if self._failures < self._failures_max:
            return "closed"
        return "open" if self._clock() < self._open_until else "half-open"

    @property
    def left_ms(self) -> int:
        return max(0, int(1000 * (self._open_until - self._clock()))) if self.state == "open" else 0

    def allow_request(self) -> bool:
        """Check whether to send a request now. If so, call `record_success` or `record_failure` afterwards."""
        with self._lock:
            state = self.state
            if state != "half-open":
                return state == "closed"
            now = self._clock()
            if self._trial_until is not None and now < self._trial_until:
                return False
            self._trial_until = now + BREAKER_TRIAL_SECONDS
            return True

    def record_success(self) -> None:
        with self._lock:
            self._failures = 0
            self._trial_until = None

    def record_failure(self) -> None:
        with self._lock:
            self._failures += 1
            self._trial_until = None
            if self._failures >= self._failures_max:
                self._open_until = self._clock() + compute_backoff(
                    self._pause, self._failures - self._failures_max, self._pause_max
                )
