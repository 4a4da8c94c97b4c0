"""File locks with which the workers take turns at writing and at background work.

SQLite only polls for its write lock, with pauses that grow to 100 ms, so one busy worker can starve the others. These
locks only order the work. SQLite's lock still protects the data, also against processes that take no turns.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from cortex.ops.context import Context

assert sys.platform != "win32", "Windows has no workers"

import fcntl  # noqa: E402


def install_turns(context: Context) -> None:
    """Make this worker take turns with the others. Embedding, sweeps, verification and sync have their own locks."""
    path = context.database.path
    queue, write, link, extract = (_Lock(f"{path}.{name}-lock") for name in ("queue", "write", "link", "extract"))

    @contextmanager
    def take_write_turn() -> Iterator[None]:
        # The next writer holds the queue's lock while it waits, so the current one cannot take another turn first.
        with queue.hold():
            write.change(fcntl.LOCK_EX)
        try:
            yield
        finally:
            write.change(fcntl.LOCK_UN)

    context.database.order_writes(take_write_turn)
    context.semantic_index.linking.take_turn = link.hold
    context.semantic_index.linking.processes = context.settings.serve_workers
    context.semantic_index.take_extraction_turn = extract.hold


class _Lock:
    """A lock for one thread of each process. It stays open while the process runs."""

    def __init__(self, path: str) -> None:
        self._handle: int | None = None
        with suppress(OSError):  # the folder is read-only, so nothing will be written
            self._handle = os.open(path, os.O_RDONLY | os.O_CREAT, 0o600)

    @contextmanager
    def hold(self) -> Iterator[None]:
        self.change(fcntl.LOCK_EX)
        try:
            yield
        finally:
            self.change(fcntl.LOCK_UN)

    def change(self, operation: int) -> None:
        if self._handle is not None:
            with suppress(OSError):  # the work is also correct without a turn
                fcntl.flock(self._handle, operation)
