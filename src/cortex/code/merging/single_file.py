"""Merging one file in the merger process, without a workspace."""

import sys
from contextlib import suppress

import msgspec

from cortex.code.index.child_process import ask_child, start_child
from cortex.code.merging.merge_orders import MERGER_MODULE, MergeOrder
from cortex.errors import Unavailable
from cortex.merge.file import refuse_file
from cortex.merge.results import FileMerge


def merge_in_child(order: MergeOrder) -> FileMerge:
    """A parser that hangs or crashes gives conflicts of the kind `limit`. Any other failure raises Unavailable."""
    process, answer = start_child(MERGER_MODULE), b""
    with suppress(OSError), process:  # closing the pipe fails if the file was not sent in full
        answer = ask_child(process, msgspec.msgpack.encode(order))
    if answer:
        return msgspec.msgpack.decode(answer, type=FileMerge)
    if process.returncode == 1 and sys.platform != "win32":  # there the time limit exits with 1 too
        raise Unavailable(f"the process that merges {order.path} failed", "merge it with `git merge-file`")
    return refuse_file(order.base, order.ours, order.theirs, "the parser crashed, or ran out of time or memory")
