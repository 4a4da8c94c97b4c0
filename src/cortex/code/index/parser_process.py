"""Entry point of a parser process. It exits when its parent closes the pipe or a file exceeds a limit."""

import gc
import sys

import msgspec

from cortex.base.system import process_memory
from cortex.base.system.child_main import READY, limit_memory, limit_time, open_response_pipe, read_frame, write_frame
from cortex.code.index.blob_data import DerivedBlob, skip_blob
from cortex.code.index.derive import derive_blob
from cortex.errors import ParseError

_TRIM_AFTER_BYTES = 48 << 10


def serve(seconds_max: float, bytes_max: int) -> None:
    responses = open_response_pipe()
    limit_memory(bytes_max)
    gc.freeze()
    gc.disable()
    write_frame(responses, READY)
    while request := read_frame(sys.stdin.buffer):
        content, language, component = msgspec.msgpack.decode(request, type=tuple[bytes, str, str])
        limit_time(seconds_max)
        derived = _derive_or_quarantine(content, language, component)
        limit_time(0)
        if len(content) > _TRIM_AFTER_BYTES:  # trim first: the parent measures memory when it gets the response
            process_memory.trim()
        write_frame(responses, msgspec.msgpack.encode(derived))
        gc.collect(0)


def _derive_or_quarantine(content: bytes, language: str, component: str) -> DerivedBlob:
    try:
        return derive_blob(content, language, component)
    except ParseError as error:
        detail = error.message
    except MemoryError:
        detail = "the parser ran out of memory"
    except RecursionError:
        detail = "the code is nested too deeply"
    # One file must not stop indexing. The status and query results report it.
    except Exception as error:  # noqa: BLE001
        detail = f"the parser failed with {error!r:.200}"
    return skip_blob(language, len(content), "quarantined", detail)


if __name__ == "__main__":
    serve(float(sys.argv[1]), int(sys.argv[2]))
