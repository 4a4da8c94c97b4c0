"""An estimate of how long a new job would wait in a queue, from the pace at which the queue has been moving."""

import operator
import time
from collections import deque

from cortex.base import limits

# The pace is averaged over the latest jobs. They must include several of the writer's commits.
_SAMPLES_MAX = 4 * limits.BATCH_OPS_MAX


class QueuePace:
    """The start times of the latest jobs since the queue was last empty. Any thread may use it."""

    def __init__(self) -> None:
        self._starts: deque[float] = deque(maxlen=_SAMPLES_MAX)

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
        times = [*self._starts, time.monotonic()]
        # The longest interval is left out, because one long job says nothing about the pace after it.
        longest = max(map(operator.sub, times[1:], times, strict=False), default=0)
        # The first few jobs of a burst are too small a sample, so they are averaged as if the others took no time.
        jobs = max(len(times) - 1, limits.OVERLOAD_WAITING_MIN)
        seconds_per_job = (times[-1] - times[0] - longest) / jobs
        return waiting * seconds_per_job * 1_000 > limits.OVERLOAD_WAIT_MS
