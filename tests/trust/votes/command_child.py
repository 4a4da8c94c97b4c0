"""Run the command line in a forked process, and optionally kill it partway."""

import os
import signal
import sys
from collections.abc import Iterable

from child_process import Child
from cortex.cli.main import main
from memory_harness import Memory

CHANGES = {"open", "os.rename", "os.link", "os.remove"}


def run_command(memory: Memory, *argv: str, kill_at: int = 0, folder: str = "") -> Child:
    """Start `cortex` on the memory's database. Kill it at its `kill_at`-th file operation in `folder`."""
    home = str(memory.home)
    environ = {"HOME": home, "CORTEX_HOME": home, "CORTEX_EMBEDDER_KIND": "none"}
    environ |= {"CORTEX_AGENT": "tester", "CORTEX_PROJECT": "work"}
    return Child(_run, environ, [*argv, f"--db={memory.path}"], kill_at, folder)


def wait_for_all(children: Iterable[Child]) -> list[int | None]:
    """Wait for all processes to exit, and return their exit codes."""
    return [child.wait()[0] for child in children]


def _run(environ: dict[str, str], argv: list[str], kill_at: int, folder: str) -> None:
    os.environ |= environ
    remaining = kill_at

    def watch(event: str, arguments: object) -> None:
        nonlocal remaining
        if event in CHANGES and folder in str(arguments):
            remaining -= 1
            if remaining == 0:
                os.kill(os.getpid(), signal.SIGKILL)

    if kill_at:
        sys.addaudithook(watch)
    sys.exit(main(argv))
