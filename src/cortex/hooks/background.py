"""Background processes that outlive the hook and its client."""

import os
from collections.abc import Mapping
from pathlib import Path

from cortex.base.system import invocation
from cortex.base.system.python_command import build_python_command


def start_command(folder: Path, *arguments: str, output: Path | None = None) -> None:
    """Start `cortex` with these arguments in a folder, and write its standard output to the file `output`.

    For a forwarded hook, the hook's own process starts the command. It then runs in the hook's sandbox.
    """
    current = invocation.CURRENT.get()
    launch = str(folder), arguments, dict(current.environ), str(output or os.devnull)
    if current.is_forwarded:
        current.launches.append(launch)
    else:
        launch_command(*launch)


def launch_command(folder: str, arguments: tuple[str, ...], environ: Mapping[str, str], output: str) -> None:
    from cortex.base.system.child_process import start_process  # most hooks start no process

    with Path(output).open("wb") as file:
        start_process(build_python_command("-m", "cortex", *arguments), cwd=folder, env=environ, stdout=file)
