"""The real code worker, with extra jobs that tests control through files. Run it as a script."""

import os
import signal
import sys
import time
from pathlib import Path
from typing import ClassVar

from msgspec import Struct

from cortex.code.context import JobContext, Resident
from cortex.code.jobs import Job
from cortex.code.worker import server
from cortex.errors import LockConflict


class Process(Struct):
    pid: int
    folder: str
    modules: list[str]
    environ: dict[str, str]


class Inspect(Job[Process], frozen=True, kw_only=True):
    key: str = ""
    fail: str = ""


class Hold(Job[Process], frozen=True, kw_only=True):
    """A job that holds the resident object `key` until the file `until` exists, and then deletes the file."""

    key: str
    until: str


class DieOnce(Job[Process], frozen=True, kw_only=True):
    runs: str


class WriteAndDie(DieOnce, frozen=True, kw_only=True):
    writes: ClassVar[bool] = True


def inspect(ctx: JobContext, job: Inspect) -> Process:
    if job.fail:
        raise LockConflict("held", "wait", 5) if job.fail == "expected" else KeyError(job.fail)
    with ctx.use(job.key, Resident):
        environ = {name: os.environ.get(name, "") for name in ("GIT_DIR", "PYTHONPATH")}
        return Process(os.getpid(), str(Path.cwd()), list(sys.modules), environ)


def hold(ctx: JobContext, job: Hold) -> Process:
    with ctx.use(job.key, Resident):
        while not Path(job.until).exists():
            ctx.progress(1, 2, "holding")
            time.sleep(0.01)
        Path(job.until).unlink()
    return inspect(ctx, Inspect())


def die_once(ctx: JobContext, job: DieOnce) -> Process:
    with Path(job.runs).open("a") as runs:
        runs.write("x")
    if Path(job.runs).read_text() == "x":
        os.kill(os.getpid(), signal.SIGKILL)
    return inspect(ctx, Inspect())


def write_and_die(ctx: JobContext, job: WriteAndDie) -> Process:
    return die_once(ctx, job)


if __name__ == "__main__":
    server.main([inspect, hold, die_once, write_and_die])
