"""Time session starts, and queries while thousands of sessions are open: `measure_sessions.py REPOSITORY`.

The script works on a clone, and runs jobs as the worker does but without the socket. With `--folders N` it opens N
sessions with folders instead of virtual ones; use a small repository for that.
"""

import argparse
import itertools
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

from cortex import settings
from cortex.base.progress import ignore_progress
from cortex.code.answers.questions import DescribeEdit, FindCallers
from cortex.code.jobs import CodeSettings, Job, JobCaller
from cortex.code.sessions.jobs import ShowSessionStatus, StartSession
from cortex.code.vfs.jobs import WriteFile
from cortex.code.worker.runner import JobRunner

OPEN_SESSIONS = 3_000
WRITING_SESSIONS = 100
FOLDERS = 7


def measure(work: Callable[[], object], times: int = 1, clock: Callable[[], float] = time.perf_counter) -> float:
    """Return the median duration in milliseconds."""
    marks = [clock()]
    for _ in range(times):
        work()
        marks.append(clock())
    return round(1000 * statistics.median(end - start for start, end in itertools.pairwise(marks)), 2)


def read_processor_time() -> float:
    """Return the CPU time of this process and its git commands."""
    return time.process_time() + os.times().children_user + os.times().children_system


def run_git(*words: object) -> None:
    subprocess.run(["git", *map(str, words)], check=True, capture_output=True)


def prepare_queries(run: Callable[[Job[Any]], object]) -> tuple[Job[Any], ...]:
    run(StartSession(name="mine", virtual=True))
    run(WriteFile(tree="mine", path="mine.py", content="def mine():\n    return 1\n"))
    return (
        FindCallers(tree="mine", name="mine"),
        ShowSessionStatus(session="mine"),
        DescribeEdit(tree="mine", paths=["mine.py"]),
    )


def report_folders(run: Callable[[Job[Any]], object], count: int) -> None:
    queries = prepare_queries(run)
    for _ in range(count):
        run(StartSession())
    times = [measure(partial(run, job), 5, read_processor_time) for job in (*queries, StartSession())]
    print(f"processor time of callers, status, hook, start with {count} folders:", times)


def report_virtual_sessions(run: Callable[[Job[Any]], object], root: Path) -> None:
    queries = prepare_queries(run)
    print("callers, status, hook with 1 session:", [measure(partial(run, job), 21) for job in queries])
    print("virtual start:", measure(partial(run, StartSession(virtual=True)), OPEN_SESSIONS))
    print(f"with {OPEN_SESSIONS} sessions:", [measure(partial(run, job), 21) for job in queries])
    for number in range(2, WRITING_SESSIONS + 2):
        run(WriteFile(tree=f"s{number}", path=f"new{number}.py", content=f"def new{number}():\n    pass\n"))
    print(f"once {WRITING_SESSIONS} have written:", [measure(partial(run, job), 21) for job in queries])
    pairs = [
        (
            measure(partial(run, StartSession())),
            measure(partial(run_git, "-C", root, "worktree", "add", f"../w{number}")),
        )
        for number in range(FOLDERS)
    ]
    print("start with a folder, git worktree add:", [statistics.median(times) for times in zip(*pairs, strict=True)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("repository")
    parser.add_argument("--folders", type=int, default=0)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as home, closing(JobRunner(in_worker=True)) as runner:
        root = Path(home).resolve() / "clone"
        loaded = settings.load(environ={"HOME": home})
        run_git("clone", arguments.repository, root)
        code_settings = CodeSettings(
            **{name: getattr(loaded, f"code_{name}") for name in CodeSettings.__struct_fields__}
        )
        caller = JobCaller(actor="agent", project="clone", folder=str(root), may_register=True)

        def run(job: Job[Any]) -> object:
            return runner.run(job, caller, code_settings, ignore_progress, lambda: False)

        if arguments.folders:
            report_folders(run, arguments.folders)
        else:
            report_virtual_sessions(run, root)


if __name__ == "__main__":
    main()
