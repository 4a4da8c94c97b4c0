"""A synchronous wrapper around a Cortex application, with a fake clock."""

import asyncio
import dataclasses
import multiprocessing
import tempfile
from collections.abc import Coroutine, Sequence
from datetime import timedelta
from functools import cache
from pathlib import Path
from typing import Any, Self

import apsw
from msgspec import Struct

from cortex import settings
from cortex.app import App
from cortex.base import times
from cortex.base.progress import Progress, ignore_progress
from cortex.client.opening import open_routed_app
from cortex.db.connect import create_file
from cortex.db.database import Database
from cortex.memory.embed.embedder import Embedder
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.write import StoreFact
from cortex.ops.operation import Request

START = "2026-03-02T09:00:00.000000Z"


class Clock:
    """A fake wall clock that moves only when the test changes it."""

    def __init__(self, at: str = START) -> None:
        self.at = times.to_stored(at)

    def __call__(self) -> str:
        return self.at

    def set(self, at: str) -> None:
        """Set the time. It may move backwards."""
        self.at = times.to_stored(at)

    def advance(self, **units: float) -> str:
        """Advance the clock by `timedelta(**units)`, and return the new time."""
        self.at = times.to_stored(times.parse(self.at) + timedelta(**units))
        return self.at


@cache
def empty_file() -> bytes:
    """Return the bytes of an empty database. They are cached, because creating one dominates a small test."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "memory.db"
        Database.open(path).close()
        return path.read_bytes()


class Memory:
    """An open database with a fake clock, and an event loop that runs its requests."""

    def __init__(
        self,
        path: Path,
        home: Path,
        clock: Clock,
        progress: Progress = ignore_progress,
        embedder: Embedder | None = None,
        **options: Any,
    ) -> None:
        self.path = path
        self.home = home
        self.clock = clock
        self.embedder = embedder
        self.options = options
        # Child processes may open the same file concurrently, so they let Cortex create it instead of copying one.
        is_main_process = multiprocessing.parent_process() is None
        if is_main_process and path.parent.is_dir() and not path.exists() and not path.is_symlink():
            create_file(path)
            path.write_bytes(empty_file())
        # Isolate the test from the real home folder and working directory.
        environ = {"HOME": str(home), "USERPROFILE": str(home), "CORTEX_HOME": str(home)}
        flags = {"db": path, "project": "work", "agent": "tester", **options}
        config = settings.load(flags=flags, environ=environ, cwd=path.parent)
        app = open_routed_app(config, face="python", progress=progress, embedder=embedder)
        self.app = App(dataclasses.replace(app.context, clock=clock))
        self._runner = asyncio.Runner()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def call[R: Struct](self, request: Request[R], **caller: Any) -> R:
        """Run a request and return its response. `caller` overrides fields of the Caller."""
        base = self.app.context
        context = dataclasses.replace(base, caller=dataclasses.replace(base.caller, **caller)) if caller else None
        return self._runner.run(self.app.call(request, context=context))

    def run[R: Struct](self, awaitable: Coroutine[Any, Any, R]) -> R:
        return self._runner.run(awaitable)

    def call_concurrently(self, requests: Sequence[Request[Any]]) -> list[Any]:
        """Run requests concurrently, and return the response or exception of each."""

        async def gather() -> list[Any]:
            return await asyncio.gather(*(self.app.call(request) for request in requests), return_exceptions=True)

        return self._runner.run(gather())

    def store(self, content: str, **fields: Any) -> StoredFact:
        """Store a fact."""
        return self.call(StoreFact(content=content, **fields))

    def hold_background(self) -> None:
        """Pause background embedding and entity extraction, whose commits would invalidate the query cache."""
        self.app.context.semantic_index.hindered = lambda: True

    def sql(self) -> apsw.Connection:
        """Open a writable SQLite connection that bypasses Cortex."""
        connection = apsw.Connection(str(self.path))
        connection.set_busy_timeout(10_000)
        return connection

    def reopen(self) -> Memory:
        """Open the same database again, as a second process would."""
        return Memory(self.path, self.home, self.clock, embedder=self.embedder, **self.options)

    def close(self) -> None:
        """Close the file. Safe to call twice."""
        self.app.close()
        self._runner.close()
