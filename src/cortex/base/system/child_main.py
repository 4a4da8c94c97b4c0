"""The child's side of a `ChildProcess`: its messages and its resource limits.

This is a separate module so that children do not import `subprocess`.
"""

import faulthandler
import os
import signal
import sys
from contextlib import suppress
from typing import IO

if sys.platform != "win32":
    import resource

READY = b"ready"

_LENGTH_BYTES = 4
# Processes are limited by CPU time. Windows has no CPU timer, so it gets a longer wall-clock limit.
_CLOCK_SECONDS_FACTOR = 6


def write_frame(pipe: IO[bytes], message: bytes) -> None:
    pipe.write(len(message).to_bytes(_LENGTH_BYTES))
    pipe.write(message)
    pipe.flush()


def read_frame(pipe: IO[bytes]) -> bytes:
    """Return the next message, or an empty one if the other process has ended."""
    length = int.from_bytes(pipe.read(_LENGTH_BYTES))
    message = pipe.read(length)
    return message if len(message) == length else b""


def open_response_pipe() -> IO[bytes]:
    """Reserve stdout for messages. Other output, such as from a parser's scanner, goes to stderr."""
    pipe = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    return pipe


def limit_memory(bytes_max: int) -> None:
    if sys.platform != "win32":
        with suppress(ValueError, OSError):  # a lower limit is already set, or the system has none
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            resource.setrlimit(resource.RLIMIT_DATA, (bytes_max, bytes_max))


def limit_time(seconds: float) -> None:
    """End this process after `seconds`, even inside C code. 0 removes the limit."""
    if sys.platform != "win32":
        signal.setitimer(signal.ITIMER_PROF, seconds)
    elif seconds:
        faulthandler.dump_traceback_later(seconds * _CLOCK_SECONDS_FACTOR, exit=True)
    else:
        faulthandler.cancel_dump_traceback_later()
