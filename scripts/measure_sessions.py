"""Time the start of sessions, and questions while thousands are open: `python scripts/measure_sessions.py REPOSITORY`.

It works on a clone, and runs the jobs as the worker does, without the socket.
"""

import itertools
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

from cortex import settings
from cortex.code.answers.questions import DescribeEdit, FindCallers
from cortex.code.jobs import CodeSettings, Job, JobCaller
from cortex.code.sessions.jobs import ShowSessionStatus, StartSession
from cortex.code.vfs.jobs import WriteFile
from cortex.code.worker.runner import JobRunner
from cortex.progress import silent

OPEN_SESSIONS = 3_000
WRITING_SESSIONS = 100
FOLDERS = 7


def measure(work: Callable[[], object], times: int = 1) -> float:
    """The median in milliseconds."""
    marks = [time.perf_counter()]
    for _ in range(times):
        work()
        marks.append(time.perf_counter())
    return round(1000 * statistics.median(end - start for start, end in itertools.pairwise(marks)), 2)


def run_git(*words: object) -> None:
    subprocess.run(["git", *map(str, words)], check=True, capture_output=True)


def report(run: Callable[[Job[Any]], object], root: Path) -> None:
    run(StartSession(name="mine", virtual=True))
    run(WriteFile(tree="mine", path="mine.py", content="def mine():\n    return 1\n"))
    questions = (
        FindCallers(tree="mine", name="mine"),
        ShowSessionStatus(session="mine"),
        DescribeEdit(tree="mine", paths=["mine.py"]),
    )
    print("callers, status, hook with 1 session:", [measure(partial(run, job), 21) for job in questions])
    print("virtual start:", measure(partial(run, StartSession(virtual=True)), OPEN_SESSIONS))
    print(f"with {OPEN_SESSIONS} sessions:", [measure(partial(run, job), 21) for job in questions])
    for number in range(2, WRITING_SESSIONS + 2):
        run(WriteFile(tree=f"s{number}", path=f"new{number}.py", content=f"def new{number}():\n    pass\n"))
    print(f"once {WRITING_SESSIONS} have written:", [measure(partial(run, job), 21) for job in questions])
    pairs = [
        (
            measure(partial(run, StartSession())),
            measure(partial(run_git, "-C", root, "worktree", "add", f"../w{number}")),
        )
        for number in range(FOLDERS)
    ]
    print("start with a folder, git worktree add:", [statistics.median(times) for times in zip(*pairs, strict=True)])


def main(repository: str) -> None:
    with tempfile.TemporaryDirectory() as home, closing(JobRunner(in_worker=True)) as runner:
        root, loaded = Path(home).resolve() / "clone", settings.load(environ={"HOME": home})
        run_git("clone", repository, root)
        chosen = CodeSettings(**{name: getattr(loaded, f"code_{name}") for name in CodeSettings.__struct_fields__})
        caller = JobCaller(actor="agent", project="clone", folder=str(root), may_register=True)
        report(lambda job: runner.run(job, caller, chosen, silent, lambda: False), root)


if __name__ == "__main__":
    main(sys.argv[1])
