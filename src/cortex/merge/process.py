"""The merge of one file in a child process, whose time limit also holds inside a grammar's scanner."""

import signal
import subprocess
import sys

import msgspec

from cortex.errors import Unavailable
from cortex.merge.file import MERGE_SECONDS_MAX, merge_file, refuse_file
from cortex.merge.results import FileMerge

# Processor time. The margin lets the merge's own limit come first where it can.
_KILL_SECONDS = MERGE_SECONDS_MAX + 3
# Wall time. On Windows, which has no timer for processor time, this is what ends a scanner.
_WAIT_SECONDS_MAX = 300


def merge_in_child(base: bytes, ours: bytes, theirs: bytes, path: str) -> FileMerge:
    """As `merge_file`. A parser that hangs or crashes gives conflicts of the kind `limit`."""
    request = msgspec.msgpack.encode((base, ours, theirs, path.encode(errors="replace").decode(), _KILL_SECONDS))
    # -P: the current folder is a repository, whose modules must not be imported.
    command = [sys.executable, "-P", "-m", __name__]
    try:
        done = subprocess.run(command, input=request, capture_output=True, check=False, timeout=_WAIT_SECONDS_MAX)  # noqa: S603
    except subprocess.TimeoutExpired:
        return refuse_file(base, ours, theirs, f"the merge took more than {_WAIT_SECONDS_MAX} s")
    if done.returncode == 1:
        raise Unavailable("the merge failed: " + done.stderr.decode(errors="replace").strip().rpartition("\n")[2])
    if done.returncode:
        return refuse_file(base, ours, theirs, f"the parser crashed or took more than {MERGE_SECONDS_MAX:g} s")
    return msgspec.msgpack.decode(done.stdout, type=FileMerge)


def _serve_request() -> None:
    base, ours, theirs, path, kill_seconds = msgspec.msgpack.decode(sys.stdin.buffer.read())
    if sys.platform != "win32":
        signal.setitimer(signal.ITIMER_PROF, kill_seconds)
    sys.stdout.buffer.write(msgspec.msgpack.encode(merge_file(base, ours, theirs, path)))


if __name__ == "__main__":
    _serve_request()
