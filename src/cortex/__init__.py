"""Cortex: shared, verifiable memory for AI agents.

    async with cortex.Cortex("memory.db") as memory:
        fact = await memory.store("Invoices are sent on the 3rd", project="billing")
        hits = await memory.search("when do invoices go out", project="billing")

`cortex.open(...)` is the synchronous equivalent. Names are imported on first use, so importing the package is fast.
"""

import sys

from cortex.base import PART_LOADERS

TYPE_CHECKING = False  # Importing this from `typing` would add half of Python's start-up time.
if TYPE_CHECKING:
    from typing import Any

    from cortex.base.version import __version__
    from cortex.client.api import Cortex, SyncCortex, open  # noqa: A004 - `cortex.open` reads as it should
    from cortex.client.user_memory import SyncUserMemory, UserMemory
    from cortex.errors import (
        Conflict,
        Corrupt,
        CortexError,
        Forbidden,
        Internal,
        Invalid,
        NotFound,
        RateLimited,
        RevisionConflict,
        TooLarge,
        Unauthenticated,
        Unavailable,
    )

__all__ = [
    "Conflict",
    "Corrupt",
    "Cortex",
    "CortexError",
    "Forbidden",
    "Internal",
    "Invalid",
    "NotFound",
    "RateLimited",
    "RevisionConflict",
    "SyncCortex",
    "SyncUserMemory",
    "TooLarge",
    "Unauthenticated",
    "Unavailable",
    "UserMemory",
    "__version__",
    "open",
]


def _load_code() -> object:
    from cortex.code.part import register

    return register


def _load_bench() -> object:
    from cortex.bench.part import register

    return register


PART_LOADERS.update(code=_load_code, bench=_load_bench)
# Python is about to run one of Cortex's background processes. An application's module path is never changed.
if sys.argv[:1] == ["-m"] and sys.orig_argv[-len(sys.argv)].startswith("cortex."):
    from cortex.base import module_path

    module_path.prefer_installed_packages()


def __getattr__(name: str) -> "Any":
    if name not in __all__ and name != "errors":
        raise AttributeError(f"module 'cortex' has no attribute {name!r}")
    from importlib import import_module

    modules = dict.fromkeys(("open", "Cortex", "SyncCortex", "UserMemory", "SyncUserMemory"), "cortex.client.api")
    modules["__version__"] = "cortex.base.version"
    module = import_module(modules.get(name, "cortex.errors"))
    return module if name == "errors" else getattr(module, name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
