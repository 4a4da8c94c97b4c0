"""A file lock with which the processes on one database take turns at embedding.

It only saves work: rounds may safely overlap. No process depends on it for long, since its holder may be stuck.
"""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cortex.base.system.file_lock import try_lock

EMBED_LOCK_WAIT_SECONDS = 30


class EmbedLock:
    """The lock of one database."""

    def __init__(self, database: Path) -> None:
        self._path = f"{database}.embed-lock"
        self._refused_since: float | None = None

    @contextmanager
    def take_turn(self) -> Iterator[bool]:
        """Hold the lock if it is free. Yield False if the caller should leave the work to its holder for now."""
        with ExitStack() as stack:
            try:
                handle = os.open(self._path, os.O_RDONLY | os.O_CREAT, 0o600)
                stack.callback(os.close, handle)
                is_free = stack.enter_context(try_lock(handle))
            except OSError:
                is_free = True  # the file belongs to another account, or the file system has no locks
            now = time.monotonic()
            since = self._refused_since or now
            self._refused_since = None if is_free else since
            yield is_free or now - since >= EMBED_LOCK_WAIT_SECONDS
