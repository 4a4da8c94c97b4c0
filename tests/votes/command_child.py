"""The command line in a process that is forked, and killed on the way if it is to be."""

import os
import signal
import sys
from collections.abc import Iterable

from cortex.cli.main import main
from forked import Child
from opened import Memory

CHANGES = {"open", "os.rename", "os.link", "os.remove"}


def run_command(memory: Memory, *argv: str, kill_at: int = 0, folder: str = "") -> Child:
    """`cortex` on the same file; killed when so many files in a folder were opened, moved or removed."""
    home = str(memory.home)
    environ = {"HOME": home, "CORTEX_HOME": home, "CORTEX_EMBEDDER_KIND": "none"}
    environ |= {"CORTEX_AGENT": "tester", "CORTEX_PROJECT": "work"}
    return Child(_run, environ, [*argv, f"--db={memory.path}"], kill_at, folder)


def end_all(running: Iterable[Child]) -> list[int | None]:
    """The exit codes of processes, once all have ended."""
    return [child.end()[0] for child in running]


def _run(environ: dict[str, str], argv: list[str], kill_at: int, folder: str) -> None:
    os.environ |= environ
    left = kill_at

    def watch(event: str, told: object) -> None:
        nonlocal left
        if event in CHANGES and folder in str(told):
            left -= 1
            if left == 0:
                os.kill(os.getpid(), signal.SIGKILL)

    if kill_at:
        sys.addaudithook(watch)
    sys.exit(main(argv))
