"""Processes that go on when the hook and its host have ended."""

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from cortex.base.system import invocation
from cortex.base.system.python_command import build_python_command


def save(home: Path) -> None:
    """Start the one that saves what waits."""
    start_command(home, "hook", "--waiting", "--unless-busy")


def start_command(folder: Path, *arguments: str, output: Path | None = None) -> None:
    """Start `cortex` with these arguments in a folder, with its standard output in the file `output`.

    The client of a forwarded hook starts it, so that it gets the client's sandbox and not the resident process's.
    """
    current = invocation.CURRENT.get()
    launch = str(folder), arguments, dict(current.environ), str(output or os.devnull)
    if current.is_forwarded:
        current.launches.append(launch)
    else:
        launch_command(*launch)


def launch_command(folder: str, arguments: tuple[str, ...], environ: Mapping[str, str], output: str) -> None:
    """Start the process of `start_command` as a child of this one."""
    words, nowhere, flags = build_python_command("-m", "cortex", *arguments), subprocess.DEVNULL, 0
    if sys.platform == "win32":  # it has no sessions
        flags = subprocess.DETACHED_PROCESS | subprocess.CREATE_NEW_PROCESS_GROUP
    with Path(output).open("wb") as file:
        subprocess.Popen(  # noqa: S603 - our own words
            words,
            cwd=folder,
            env=environ,
            stdin=nowhere,
            stdout=file,
            stderr=nowhere,
            start_new_session=True,
            creationflags=flags,
        )
