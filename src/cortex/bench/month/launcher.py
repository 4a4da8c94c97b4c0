"""A launcher that runs the real `cortex` entry point with a shifted wall clock.

python -m cortex.bench.month.launcher SHIFT_SECONDS SPOOL ARGUMENT...

A hook normally starts a background `cortex` process to save. That process would use the real clock and could not be
awaited. So its command is appended to the file SPOOL, and the player runs it once the hook has exited.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from cortex.__main__ import main
from cortex.base.system.python_command import build_python_command


def run_cortex(shift_seconds: int, spool: Path, arguments: list[str]) -> int:
    """Run `cortex` in this process, which must exit afterwards, and return the exit code."""
    _shift_clock(shift_seconds)
    _spool_background_commands(spool)
    sys.argv = ["cortex", *arguments]
    return main()


def _shift_clock(seconds: int) -> None:
    real_time_ns = time.time_ns
    time.time_ns = lambda: real_time_ns() + seconds * 1_000_000_000
    time.time = lambda: time.time_ns() / 1e9


def _spool_background_commands(spool: Path) -> None:
    prefix = build_python_command("-m", "cortex")

    class SpoolingPopen(subprocess.Popen[Any]):
        def __init__(self, args: Any, *others: Any, **options: Any) -> None:
            if not (options.get("start_new_session") and args[: len(prefix)] == prefix):
                super().__init__(args, *others, **options)
                return
            command = [
                args[len(prefix) :],
                str(options.get("cwd") or Path.cwd()),
                dict(options.get("env") or os.environ),
            ]
            with spool.open("a", encoding="utf-8") as file:
                file.write(json.dumps(command) + "\n")

    subprocess.Popen = SpoolingPopen  # type: ignore[misc]


if __name__ == "__main__":
    sys.exit(run_cortex(int(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:]))
