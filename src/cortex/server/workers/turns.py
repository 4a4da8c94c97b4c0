"""File locks with which the workers take turns at writing and at background work.

SQLite only polls for its write lock, with pauses that grow to 100 ms, so one busy worker can starve the others. These
locks only order the work. SQLite's lock still protects the data, also against processes that take no turns.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from cortex.ops.context import Context

if sys.platform != "win32":
    import fcntl


def install_turns(context: Context) -> None:
    """Make this worker take turns with the others. Embedding, sweeps, verification and sync have their own locks."""
    path = context.database.path
    queue, write, link, extract = (_Lock(f"{path}.{name}-lock") for name in ("queue", "write", "link", "extract"))

    @contextmanager
    def take_write_turn() -> Iterator[None]:
        # The next writer holds the queue's lock while it waits, so the current one cannot take another turn first.
        with queue.hold():
            write.change(is_held=True)
        try:
            yield
        finally:
            write.change(is_held=False)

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
        self.change(is_held=True)
        try:
            yield
        finally:
            self.change(is_held=False)

    def change(self, *, is_held: bool) -> None:
        if sys.platform != "win32" and self._handle is not None:
            with suppress(OSError):  # the work is also correct without a turn
                fcntl.flock(self._handle, fcntl.LOCK_EX if is_held else fcntl.LOCK_UN)
