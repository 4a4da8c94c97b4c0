"""The time limit of a merge. It counts CPU time, so that a busy machine gets the same result as an idle one."""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

MERGE_SECONDS_MAX = 10.0

_DEADLINE = ContextVar("merge_deadline", default=math.inf)


@contextmanager
def limit_time(seconds: float) -> Iterator[None]:
    token = _DEADLINE.set(time.thread_time() + seconds)
    try:
        yield
    finally:
        _DEADLINE.reset(token)


def check_deadline() -> float:
    """Return the remaining seconds. Raises TimeoutError if there are none."""
    seconds = _DEADLINE.get() - time.thread_time()
    if seconds <= 0:
        raise TimeoutError
    return seconds
