"""Run `cortex`, and kill its process group just before its n-th change on disk or start of a program.

Arguments: n, the name of the file whose creation starts the count, `all` to kill its detached children too, and the
words of the command.
"""

import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from cortex.__main__ import main

EVENTS = {"subprocess.Popen", "os.rename", "os.link", "os.remove", "os.mkdir", "shutil.rmtree"}


class Killer:
    def __init__(self, steps: int, first: str, *, with_children: bool) -> None:
        self.steps, self.first, self.with_children, self.is_counting = steps, first, with_children, False

    def watch(self, event: str, arguments: tuple[Any, ...]) -> None:
        self.is_counting |= event == "open" and str(arguments[0]).endswith(self.first)
        if self.is_counting and event in EVENTS:
            self.steps -= 1
            if self.steps == 0:
                self.kill()

    def kill(self) -> None:
        for listing in Path("/proc/self/task").glob("*/children") if self.with_children else ():
            with suppress(OSError):
                for child in listing.read_text().split():
                    os.kill(int(child), signal.SIGKILL)
        os.killpg(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    steps, first, reach, *sys.argv[1:] = sys.argv[1:]
    sys.addaudithook(Killer(int(steps), first, with_children=reach == "all").watch)
    sys.exit(main())
