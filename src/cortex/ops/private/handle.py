"""How operations reach the private file, which most memories do not have."""

import asyncio
import os
import threading
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Protocol

from cortex.errors import Invalid

if TYPE_CHECKING:
    from cortex.ops.context import Context


class OpenFile(Protocol):
    """An open application, which lives in a higher layer."""

    context: "Context"

    def close(self) -> None:
        """Close its database."""


class PrivateHandle:
    """Opens the private file at its first use. Without a `path` the application cannot have one."""

    def __init__(self, path: str = "", open_file: Callable[[], OpenFile] | None = None) -> None:
        self._path = path
        self._open_file = open_file
        self._app: OpenFile | None = None
        self._opening = threading.Lock()

    def exists(self) -> bool:
        """Asked for every request, so that a running server notices at once when another process creates the file."""
        return self._app is not None or (self._open_file is not None and os.access(self._path, os.F_OK))

    async def open(self, ctx: "Context | None" = None) -> "Context":
        """The context of the private file, for the caller of `ctx`. Creates the file if it is missing."""
        own = (self._app or await asyncio.to_thread(self._open)).context
        if ctx is None:
            return own
        return replace(own, caller=ctx.caller, progress=ctx.progress, emit=ctx.emit, called=ctx.called)

    def version(self) -> int | None:
        """A number that changes with the file; None until it is open."""
        return None if self._app is None else self._app.context.database.version()

    def close(self) -> None:
        """Close the file if it was opened."""
        with self._opening:
            app, self._app = self._app, None
        if app is not None:
            app.close()

    def _open(self) -> OpenFile:
        if self._open_file is None:
            raise Invalid("this memory cannot have a private file", "open it with `cortex.open` or the command line")
        with self._opening:
            self._app = self._app or self._open_file()
            return self._app
