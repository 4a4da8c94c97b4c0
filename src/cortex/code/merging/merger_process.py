"""The process that merges single files. It ends itself if a grammar's scanner hangs, which no deadline can stop."""

import os
import sys

import msgspec

from cortex.code.index.frames import read_frame, write_frame
from cortex.code.index.process_limits import limit_memory, limit_time
from cortex.code.merging.merge_orders import MergeOrder
from cortex.merge.file import merge_file

MEMORY_BYTES_MAX = 1 << 30


def serve() -> None:
    """Answer orders on standard input until it is closed."""
    answers = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # a grammar's scanner may print
    limit_memory(MEMORY_BYTES_MAX)
    while request := read_frame(sys.stdin.buffer):
        order = msgspec.msgpack.decode(request, type=MergeOrder)
        limit_time(2 * order.seconds_max)  # the merge's own limit comes first where it can
        merged = merge_file(**msgspec.structs.asdict(order))
        write_frame(answers, msgspec.msgpack.encode(merged))


if __name__ == "__main__":
    serve()
