"""Merging one file in a child process, without a workspace.

The merger is imported inside functions, so that the parent loads it only if the child is killed.
"""

import os
import signal
import sys
from contextlib import suppress
from typing import NoReturn

import msgspec

from cortex.base.system.child_main import read_frame, write_frame
from cortex.base.system.child_process import LimitedProcess
from cortex.code.merge.results import FileMerge
from cortex.code.merge.worktree.merge_orders import MERGER_BYTES_MAX, MERGER_MODULE, MergeOrder
from cortex.errors import Unavailable

_HINT = "merge it with `git merge-file`"


def merge_in_child(order: MergeOrder) -> FileMerge:
    """Merge in a child process. A parser hang or crash gives `limit` conflicts. Other failures raise Unavailable."""
    answer, exit_code = _ask_fork(order) if _can_fork() else _ask_new_process(order)
    if answer:
        return msgspec.msgpack.decode(answer, type=FileMerge)
    if exit_code == 1 and sys.platform != "win32":  # on Windows the time limit also exits with 1
        raise Unavailable(f"the process that merges {order.path} failed", _HINT)
    from cortex.code.merge.file import refuse_file

    return refuse_file(order.base, order.ours, order.theirs, "the parser crashed, or ran out of time or memory")


def _can_fork() -> bool:
    """Check that this process has one thread, or forking is unsafe. On Linux, native threads are counted too."""
    with suppress(OSError):
        return sys.platform == "linux" and len(os.listdir("/proc/self/task")) == 1  # noqa: PTH208
    return False


def _ask_new_process(order: MergeOrder) -> tuple[bytes, int]:
    child = LimitedProcess(MERGER_MODULE, bytes_max=MERGER_BYTES_MAX)
    try:
        answer = child.ask(msgspec.msgpack.encode(order))
    except BaseException:  # also Ctrl-C: the child must not outlive the command
        child.close()
        raise
    return answer, child.close(kill=False)


def _ask_fork(order: MergeOrder) -> tuple[bytes, int]:
    """Merge like `_ask_new_process`, without the cost of starting Python again."""
    if sys.platform != "linux":
        raise NotImplementedError("forking is safe only on Linux")
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb") as pipe:
        try:
            if (pid := os.fork()) == 0:
                _answer_in_fork(order, reading, writing)
        except OSError as error:
            raise Unavailable(f"cannot start a process to merge {order.path} ({error.strerror})", _HINT) from None
        finally:
            os.close(writing)
        try:
            answer = read_frame(pipe)
        except BaseException:  # also Ctrl-C: the child must not outlive the command
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            raise
        finally:
            exit_code = _wait_for_exit(pid)
    return answer, exit_code


def _answer_in_fork(order: MergeOrder, reading: int, writing: int) -> NoReturn:
    """Merge in the forked child, then exit. Never return or raise, which would run the parent's code and handlers."""
    try:
        os.close(reading)  # otherwise a long response would block forever if the parent died
        null = os.open(os.devnull, os.O_WRONLY)
        for output in {1, 2} - {writing}:  # a grammar's scanner may print
            os.dup2(null, output)
        from cortex.code.merge.worktree import merger_process

        merger_process.limit_own_memory()
        write_frame(os.fdopen(writing, "wb"), merger_process.answer_order(order))
        os._exit(0)
    finally:
        os._exit(1)


def _wait_for_exit(pid: int) -> int:
    try:
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    except ChildProcessError:  # SIGCHLD is ignored, so the system has discarded the exit code
        return 0
