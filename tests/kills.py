"""Killing a forked process with SIGKILL at a chosen step of its work.

A step is the moment before or after a call that changes a file or runs SQL, or a child's end. Counting steps rather
than time makes a round repeatable, and hits the short stretches that matter.
"""

import os
import signal
import sys
import traceback
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from types import FrameType

from msgspec import Struct
from tests.repositories import Repository

from cortex.code.jobs import Job, JobCaller
from cortex.code.worker.client import CodeClient

_CALLS = {"rename", "replace", "link", "symlink", "unlink", "mkdir", "rmdir", "fsync", "write", "execute"}
_CHILD_SECONDS_MAX = 120


def run_until_step(work: Callable[[], object], step: int | None, *, after: str = "") -> int | None:
    """Fork, and kill the child at a step, counted from 0 at its first call of the function named `after`.

    Returns None if it was killed, else how many steps it took. Only the calling thread is followed (see `run_job`).
    Close the parent's databases and threads first.
    """
    reader, writer = os.pipe()
    if (child := os.fork()) == 0:
        try:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(_CHILD_SECONDS_MAX)
            os.write(writer, b"%d" % _count_steps(work, step, after))
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)
    os.close(writer)
    with os.fdopen(reader) as pipe:
        steps = pipe.read()
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) in {0, -signal.SIGKILL}
    return int(steps) if steps else None


def _count_steps(work: Callable[[], object], fatal_step: int | None, after: str) -> int:
    steps, has_begun = 0, not after

    def follow(frame: FrameType, event: str, function: Callable[..., object]) -> None:
        nonlocal steps, has_begun
        has_begun = has_begun or frame.f_code.co_name == after
        child_ended = event == "return" and frame.f_code.co_name == "communicate"
        if has_begun and (child_ended or (event in {"c_call", "c_return"} and function.__name__ in _CALLS)):
            if steps == fatal_step:
                os.kill(os.getpid(), signal.SIGKILL)
            steps += 1

    sys.setprofile(follow)
    work()
    sys.setprofile(None)
    return steps


def run_job[R: Struct](repository: Repository, job: Job[R]) -> R:
    """Run a job in this thread, as a newly started process would, and close everything again."""
    caller = JobCaller(actor="tester", project=repository.root.name, folder=str(repository.root), may_register=True)
    with closing(CodeClient(repository.home.settings)) as client:
        return client.run(job, caller)


def describe_folder(root: Path) -> dict[str, tuple[int, object]]:
    """The mode and content of every file, link and folder outside `.git`."""
    return {
        str(path.relative_to(root)): (
            path.lstat().st_mode,
            path.readlink() if path.is_symlink() else path.is_file() and path.read_bytes(),
        )
        for path in root.rglob("*")
        if ".git" not in path.relative_to(root).parts
    }
