"""The main program of a parser process. It ends when its parent closes the pipe, or when a file exceeds a limit."""

import faulthandler
import gc
import os
import signal
import sys
from contextlib import suppress

import msgspec

from cortex.code.index.blob_data import DerivedBlob, skip_blob
from cortex.code.index.derive import derive_blob
from cortex.code.index.frames import READY, read_frame, write_frame
from cortex.errors import ParseError

if sys.platform != "win32":
    import resource

# The limit on processor time decides. The one on the clock is for Windows, which has no such timer.
_CLOCK_SECONDS_FACTOR = 6


def serve(seconds_max: float, bytes_max: int) -> None:
    """Answer requests on standard input until it is closed."""
    answers = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # a grammar's scanner may print
    _limit_memory(bytes_max)
    gc.freeze()
    gc.disable()
    write_frame(answers, READY)
    while request := read_frame(sys.stdin.buffer):
        content, language = msgspec.msgpack.decode(request, type=tuple[bytes, str])
        _limit_time(seconds_max)
        derived = _derive_or_quarantine(content, language)
        _limit_time(0)
        write_frame(answers, msgspec.msgpack.encode(derived))
        gc.collect(0)


def _derive_or_quarantine(content: bytes, language: str) -> DerivedBlob:
    try:
        return derive_blob(content, language)
    except ParseError as error:
        detail = error.message
    except MemoryError:
        detail = "the parser ran out of memory"
    except RecursionError:
        detail = "the code is nested too deeply"
    except Exception as error:  # noqa: BLE001 (one file must not stop the index; status and answers name it)
        detail = f"the parser failed with {error!r:.200}"
    return skip_blob(language, len(content), "quarantined", detail)


def _limit_memory(bytes_max: int) -> None:
    if sys.platform != "win32":
        with suppress(ValueError, OSError):  # a lower limit is in force already, or the system has none
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            resource.setrlimit(resource.RLIMIT_DATA, (bytes_max, bytes_max))


def _limit_time(seconds: float) -> None:
    """End this process after `seconds`, even inside C code; 0 lifts the limit."""
    if sys.platform != "win32":
        signal.setitimer(signal.ITIMER_PROF, seconds)
    elif seconds:
        faulthandler.dump_traceback_later(seconds * _CLOCK_SECONDS_FACTOR, exit=True)
    else:
        faulthandler.cancel_dump_traceback_later()


if __name__ == "__main__":
    serve(float(sys.argv[1]), int(sys.argv[2]))
