"""Starting a child process that answers frames, and asking it."""

import subprocess
from contextlib import suppress
from pathlib import Path

from cortex.base.system.python_command import build_python_command
from cortex.code.index.frames import read_frame, write_frame
from cortex.errors import Unavailable


def start_child(module: str, *arguments: str) -> subprocess.Popen[bytes]:
    """Run a module of Cortex with pipes to and from it."""
    try:
        return subprocess.Popen(  # noqa: S603
            build_python_command("-m", module, *arguments),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            cwd=Path(__file__).parents[3],
            start_new_session=True,  # Ctrl-C must not look like a crash
        )
    except OSError as error:
        raise Unavailable(f"the process {module} could not be started ({error.strerror})", "try again") from None


def ask_child(process: subprocess.Popen[bytes], order: bytes) -> bytes:
    """The answer to one order; empty if the process has ended."""
    assert process.stdin is not None
    assert process.stdout is not None
    with suppress(OSError):  # it has ended, and the empty answer says so
        write_frame(process.stdin, order)
    return read_frame(process.stdout)
