"""The local time zone, for tests of dates without an offset."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager

# POSIX rules, which need no time zone database.
NEW_YORK = "EST5EDT,M3.2.0,M11.1.0"
TOKYO = "JST-9"


@contextmanager
def local_zone(rule: str) -> Iterator[None]:
    """Set the process's time zone for the duration of the block."""
    before = os.environ.get("TZ")
    os.environ["TZ"] = rule
    time.tzset()
    try:
        yield
    finally:
        del os.environ["TZ"]
        if before is not None:
            os.environ["TZ"] = before
        time.tzset()
