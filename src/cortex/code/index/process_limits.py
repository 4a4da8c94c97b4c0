"""The limits that a child process puts on itself before it parses."""

import faulthandler
import signal
import sys
from contextlib import suppress

if sys.platform != "win32":
    import resource

# The limit on processor time decides. The one on the clock is for Windows, which has no such timer.
_CLOCK_SECONDS_FACTOR = 6


def limit_memory(bytes_max: int) -> None:
    """Let allocations beyond `bytes_max` fail, where the system can."""
    if sys.platform != "win32":
        with suppress(ValueError, OSError):  # a lower limit is in force already, or the system has none
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            resource.setrlimit(resource.RLIMIT_DATA, (bytes_max, bytes_max))


def limit_time(seconds: float) -> None:
    """End this process after `seconds`, even inside C code; 0 lifts the limit."""
    if sys.platform != "win32":
        signal.setitimer(signal.ITIMER_PROF, seconds)
    elif seconds:
        faulthandler.dump_traceback_later(seconds * _CLOCK_SECONDS_FACTOR, exit=True)
    else:
        faulthandler.cancel_dump_traceback_later()
