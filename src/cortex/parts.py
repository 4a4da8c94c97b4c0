"""The slots through which the core uses its optional parts, code memory and the benchmarks.

The core declares a slot and a part fills it, so the core never imports a part. A slot whose type belongs to a higher
layer is declared there.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, cast

from cortex.base import PART_LOADERS
from cortex.errors import Unavailable

if TYPE_CHECKING:
    from cortex.settings import Settings

_Register = Callable[[str], None]
_PART_NAMES = {"code": "code memory", "bench": "the benchmark package"}


@cache
def load_part(part: str) -> _Register | None:
    """Return the function that fills a group of the part's slots, or None if the part is not installed."""
    try:
        return cast("Callable[[], _Register]", PART_LOADERS[part])()
    except ModuleNotFoundError as error:
        if (error.name or "").split(".") != ["cortex", part]:
            raise
        return None


def make_missing_error(action: str, part: str = "code") -> Unavailable:
    return Unavailable(f"cannot {action}: {_PART_NAMES[part]} is not installed", "reinstall Cortex")


class PartSlot[T]:
    """A value that a part provides. The first use imports only the modules that fill the slot's `group`."""

    def __init__(self, group: str, part: str = "code") -> None:
        self._group = group
        self._part = part
        self._value: T | None = None
        self._is_loaded = False

    def fill(self, value: T) -> T:
        self._value = value
        return value

    def find(self) -> T | None:
        """Return the value, or None if the part is not installed."""
        # A module fills its slots before its import ends. If another thread is importing it, `register` waits.
        if not self._is_loaded and (register := load_part(self._part)):
            register(self._group)
            assert self._value is not None, f"{self._part} left a slot of {self._group!r} empty"
            self._is_loaded = True
        return self._value

    def require(self, action: str) -> T:
        """Return the value. Raise Unavailable, which names the `action`, if the part is not installed."""
        if (value := self.find()) is None:
            raise make_missing_error(action, self._part)
        return value


# Code memory's share of `cli/command_table.py`, `mcp/tool_table.py`, `mcp/lists.json` and `cortex ps`.
COMMAND_TABLE = PartSlot[dict[str, str]]("tables")
TOOL_TABLE = PartSlot[dict[str, tuple[str, str]]]("tables")
TOOL_LIST = PartSlot[Path]("tables")
PROCESS_ROLES = PartSlot[dict[str, tuple[str, str]]]("tables")
# Takes the client's name, its folder, the edited files and a revision. Returns the symbols that changed.
LIST_TOUCHED = PartSlot[Callable[["Settings", str, Path, list[Path], str | None], list[str]]]("hook queries")
# These functions take code memory's folder.
KEEP_WORKER = PartSlot[Callable[[Path], AbstractContextManager[None]]]("keeping the worker")
STOP_WORKERS = PartSlot[Callable[[Path], list[int]]]("stopping the worker")
NOTE_MISSED_HOOK = PartSlot[Callable[[Path], None]]("missed hook")
# Takes the name of a demonstration, the user's settings, and a function that shows a line.
RUN_DEMO = PartSlot[Callable[[str, "Settings", Callable[[str], None]], None]]("demos", part="bench")
