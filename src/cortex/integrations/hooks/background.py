"""Processes that go on when the hook and its host have ended."""

import subprocess
import sys
import threading
from pathlib import Path

from cortex.system.invocation import ENVIRON
from cortex.system.python_command import build_python_command


def save(home: Path) -> None:
    """Start the one that saves what waits."""
    start_command(home, "hook", "--waiting", "--unless-busy")


def start_command(folder: Path, *arguments: str, output: int = subprocess.DEVNULL) -> None:
    """Start `cortex` with these arguments in a folder."""
    words = build_python_command("-m", "cortex", *arguments)
    nowhere, flags = subprocess.DEVNULL, 0
    if sys.platform == "win32":  # it has no sessions
        flags = subprocess.DETACHED_PROCESS | subprocess.CREATE_NEW_PROCESS_GROUP
    process = subprocess.Popen(  # noqa: S603 - our own words
        words,
        cwd=folder,
        env=ENVIRON,
        stdin=nowhere,
        stdout=output,
        stderr=nowhere,
        start_new_session=True,
        creationflags=flags,
    )
    threading.Thread(target=process.wait, name="cortex-reaper", daemon=True).start()  # the resident process stays
