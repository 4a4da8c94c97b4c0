"""An estimate of how long a new job would wait in a queue, from the pace at which the queue has been moving."""

import time
from collections import deque
from itertools import pairwise

from cortex.base import limits

# The pace is averaged over this many jobs.
_SAMPLES = 32


class QueuePace:
    """The start times of the latest jobs since the queue was last empty. Any thread may use it."""

    def __init__(self) -> None:
        self._starts: deque[float] = deque(maxlen=_SAMPLES)

    def record_start(self, waiting: int) -> None:
        """Record that a job has left the queue, and that `waiting` others are still in it."""
        if waiting:
            self._starts.append(time.monotonic())
        else:
            self._starts.clear()

    def is_overloaded(self, waiting: int) -> bool:
        """Check whether a job would wait too long behind `waiting` others."""
        if waiting < limits.OVERLOAD_WAITING_MIN:
            return False
        intervals = [later - earlier for earlier, later in pairwise([*self._starts, time.monotonic()])]
        # The longest interval is left out, because one long job says nothing about the pace after it.
        seconds_per_job = (sum(intervals) - max(intervals, default=0)) / _SAMPLES
        return waiting * seconds_per_job * 1_000 > limits.OVERLOAD_WAIT_MS
