"""The working directory, environment and standard streams of the command that is running.

They are usually this process's own. The resident process runs the commands of many clients at once, and there each
command has those of its client. A thread that works for a command must run in a copy of the command's context.
"""

import os
import sys
from collections.abc import Callable, Iterator, Mapping, MutableMapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from pathlib import Path
from typing import Any, Literal, TextIO

from cortex.base.progress import Progress

StreamName = Literal["stdin", "stdout", "stderr"]


class RunLocally(BaseException):
    """The resident process hands a command back to its client. Like KeyboardInterrupt, it is not for handlers."""


class Invocation:
    """A command that runs in a process of its own."""

    is_forwarded = False
    # Whether the command could have been forwarded, and found no resident process.
    wants_resident = False
    # Whether a resident process began this command and did not finish it.
    is_retry = False
    # Draws progress on the client's terminal; None where this process draws it.
    send_progress: Progress | None = None
    # Whether a forwarded command's client has its answer, or has left. A process of its own would have ended.
    is_over = False

    def __init__(self) -> None:
        # The arguments of each process that the client of a forwarded hook is to start.
        self.launches: list[tuple[Any, ...]] = []

    @property
    def parent_pid(self) -> int:
        """The id of the process that started the command."""
        return os.getppid()

    @property
    def environ(self) -> MutableMapping[str, str]:
        """The environment variables."""
        return os.environ

    def find_folder(self) -> Path:
        """The working directory. Raises OSError if it was deleted."""
        return Path.cwd()  # noqa: TID251

    def get_stream(self, name: StreamName) -> TextIO | None:
        """A standard stream; None if it is closed."""
        stream: TextIO | None = getattr(sys, name)
        return stream

    def measure_width(self) -> int:
        """The number of columns of the terminal."""
        import shutil  # hooks have no terminal, and no time to import it

        return shutil.get_terminal_size().columns

    def accept(self, paths: Sequence[Path]) -> None:
        """Begin work on these files. A forwarded command raises RunLocally unless its client may write them."""

    def wait_for_turn(self) -> None:
        """Wait until few other commands have a database open. A process of its own has no others."""

    def on_interrupt(self, stop: Callable[[], object]) -> AbstractContextManager[None]:
        """Call `stop` from another thread if the client leaves. A process of its own gets Ctrl-C instead."""
        return nullcontext()


OWN = Invocation()
CURRENT: ContextVar[Invocation] = ContextVar("invocation", default=OWN)


class _Environ(Mapping[str, str]):
    def __getitem__(self, name: str) -> str:
        return CURRENT.get().environ[name]

    def get(self, name: str, default: Any = None, /) -> Any:  # the settings ask for a hundred that are not set
        return CURRENT.get().environ.get(name, default)

    def __iter__(self) -> Iterator[str]:
        return iter(CURRENT.get().environ)

    def __len__(self) -> int:
        return len(CURRENT.get().environ)


# Use this instead of `os.environ` wherever a command or hook may get.
ENVIRON: Mapping[str, str] = _Environ()


def current_folder() -> Path:
    """The command's working directory. Raises OSError if it was deleted."""
    return CURRENT.get().find_folder()


def locate_folder() -> Path:
    """A path to the working directory. In a process of its own it is relative, and so follows a change of directory."""
    return current_folder() if CURRENT.get().is_forwarded else Path()


def make_absolute(path: Path) -> Path:
    """Resolve a relative path against the command's working directory."""
    return path if path.is_absolute() else current_folder() / path


def get_stream(name: StreamName) -> TextIO | None:
    """A standard stream of the command; None if it is closed."""
    return CURRENT.get().get_stream(name)


def require_client() -> None:
    """Stop a thread that has outlived its forwarded command, before it records an answer that was never given."""
    if CURRENT.get().is_over:
        raise RunLocally


def require_own_process() -> None:
    """Hand a forwarded command back to its client, which then runs it from the start. Call it before any change."""
    if CURRENT.get().is_forwarded:
        raise RunLocally
