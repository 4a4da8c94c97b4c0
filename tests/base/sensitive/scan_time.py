"""Check that a scanner takes linear time."""

import time
from collections.abc import Callable

from sampling import examples

LARGE_CHARS = examples(1 << 18, 1 << 20)
SIZE_RATIO = 32
# Covers the resolution of the clock.
SLACK_SECONDS = 0.05


def assert_linear_time(scan: Callable[[str], object], part: str) -> None:
    """Scan `part` repeated to two sizes. Linear time grows 32 times, quadratic time 1,024 times; 160 are allowed."""

    def measure(chars: int) -> float:
        text = (part * chars)[:chars]
        started = time.thread_time()  # processor time, which other processes do not inflate
        scan(text)
        return time.thread_time() - started

    scan(part)  # compiles the patterns
    small = measure(LARGE_CHARS // SIZE_RATIO)
    large = measure(LARGE_CHARS)

    assert large < 5 * SIZE_RATIO * small + SLACK_SECONDS, f"{small:.4f} s grew to {large:.4f} s"
