"""The working directory, environment and standard streams of the running command.

They are usually this process's own. The resident process runs commands for many clients at once, so each command gets
its client's values. A thread that works for a command must run in a copy of the command's context.
"""

import os
import sys
from collections.abc import Callable, Iterator, Mapping, MutableMapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from functools import lru_cache
from pathlib import Path
from typing import Any, Literal, TextIO

from cortex.base.channel import read_parent_pid
from cortex.base.progress import Progress

StreamName = Literal["stdin", "stdout", "stderr"]


class RunLocally(BaseException):
    """Raised to make the client run a command itself. Like KeyboardInterrupt, it bypasses `except Exception`."""


class RunLocallyUnstarted(RunLocally):
    """Hands back an accepted command that has changed nothing, so that its next run does not count as a retry."""


class Invocation:
    """A command that runs in a process of its own."""

    is_forwarded = False
    # True for a forwarded command whose client is in another mount namespace.
    is_from_other_view = False
    # True if the command could have been forwarded, but found no resident process.
    wants_resident = False
    # True if a resident process began this command and did not finish it.
    is_retry = False
    # Shows progress on the client's terminal. None if this process shows it.
    send_progress: Progress | None = None
    # Hands output to the client's pager, and returns True. None if this process runs the pager.
    send_paged: Callable[[bytes], bool] | None = None
    # True once the response of a forwarded command is final, or its client has disconnected.
    is_over = False

    def __init__(self) -> None:
        # For a forwarded hook, the arguments of each process that the client must start.
        self.launches: list[tuple[Any, ...]] = []

    @property
    def parent_pid(self) -> int:
        return read_parent_pid()

    @property
    def environ(self) -> MutableMapping[str, str]:
        return os.environ

    def find_folder(self) -> Path:
        """Return the working directory. Raises OSError if it was deleted."""
        return _parse_folder(os.getcwd())  # noqa: PTH109

    def get_stream(self, name: StreamName) -> TextIO | None:
        stream: TextIO | None = getattr(sys, name)
        return stream

    def measure_width(self) -> int:
        import shutil  # slow to import, and hooks have no terminal

        return shutil.get_terminal_size().columns

    def accept(self, paths: Sequence[Path]) -> None:
        """Begin work on these files. A forwarded command raises RunLocally unless its client may write them."""

    def wait_for_turn(self) -> None:
        """Wait until the number of commands with an open database is below the limit. Only forwarded commands wait."""

    def begin_verification(self) -> None:
        """Begin to verify a ledger. A forwarded command raises RunLocally if another one is verifying."""

    def on_interrupt(self, stop: Callable[[], object]) -> AbstractContextManager[None]:
        """Call `stop` from another thread if the client disconnects. A standalone command gets Ctrl-C instead."""
        return nullcontext()


# Parsing the working directory takes several times as long as reading it.
_parse_folder = lru_cache(maxsize=1)(Path)

OWN = Invocation()
CURRENT: ContextVar[Invocation] = ContextVar("invocation", default=OWN)
# Set while a command that names its targets runs (cli/targets.py). It takes the arguments of `report_target`.
TARGET_LISTENER: ContextVar[Callable[[Any, Any], None] | None] = ContextVar("target_listener", default=None)


class _Environ(Mapping[str, str]):
    def __getitem__(self, name: str) -> str:
        return CURRENT.get().environ[name]

    # Overridden for speed: settings look up a hundred unset names.
    def get(self, name: str, default: Any = None, /) -> Any:
        return CURRENT.get().environ.get(name, default)

    def __iter__(self) -> Iterator[str]:
        return iter(CURRENT.get().environ)

    def __len__(self) -> int:
        return len(CURRENT.get().environ)


# Use this instead of `os.environ` in all code that a command or hook can reach.
ENVIRON: Mapping[str, str] = _Environ()


def get_current_folder() -> Path:
    """Return the command's working directory. Raises OSError if it was deleted."""
    return CURRENT.get().find_folder()


def locate_folder() -> Path:
    """Return a path to the working directory. In a standalone command it is relative, so it follows `os.chdir`."""
    return get_current_folder() if CURRENT.get().is_forwarded else Path()


def make_absolute(path: Path) -> Path:
    if path.is_absolute():
        return path
    return get_current_folder() / path if path.parts else get_current_folder()


def get_stream(name: StreamName) -> TextIO | None:
    return CURRENT.get().get_stream(name)


def require_client() -> None:
    """Stop this thread if its forwarded command has ended, so that it does not record an unsent response."""
    if CURRENT.get().is_over:
        raise RunLocally


def require_own_process() -> None:
    """Make the client rerun a forwarded command in its own process. Call this before making any change."""
    if CURRENT.get().is_forwarded:
        raise RunLocally


def report_target(settings: object, operation: object = None) -> None:
    """Tell the command that an operation, or else a journal's change, has reached the place that `settings` name."""
    if listener := TARGET_LISTENER.get():
        listener(settings, operation)


def is_ci() -> bool:
    return ENVIRON.get("CI", "").lower() not in ("", "0", "false")
