"""The queue for background embedding. One tree is embedded at a time, which limits processor and memory use.

A thread or process locks its tree's ticket file, then waits for the shared lock. The system releases both if it dies.
"""

import os
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Literal

from cortex.base import channel
from cortex.base.system.file_lock import hold_lock, try_lock
from cortex.code.jobs import JobCaller
from cortex.code.search.jobs import ExchangeVectors
from cortex.code.worker.files import WorkerFiles
from cortex.code.workspaces.locating import locate_folder
from cortex.errors import Unavailable

EmbeddingState = Literal["running", "queued"]

# Each waiting tree has a thread or a process.
EMBEDDING_TREES_MAX = 8
_POLL_SECONDS = 0.25


class EmbeddingTicket:
    """One tree's place in the queue. Its file is empty until the tree's turn comes."""

    def __init__(self, files: WorkerFiles, caller: JobCaller, job: ExchangeVectors) -> None:
        self._files = files
        self._lock = files.folder / "embedding.lock"
        root = caller.folder and locate_folder(Path(caller.folder), []).tree_root
        tree_hash = channel.hash_path(repr((job.workspace, job.tree, root, job.space)))
        self._path = files.folder / f"embedding-{tree_hash}.lock"

    def is_taken(self) -> bool:
        return _is_locked(self._path)

    def is_queue_full(self) -> bool:
        return sum(map(_is_locked, self._files.folder.glob("embedding-*.lock"))) >= EMBEDDING_TREES_MAX

    def must_wait(self) -> bool:
        """Check whether another tree is being embedded. Raises OSError if the folder is not writable."""
        with suppress(FileNotFoundError):
            if self.is_taken() and self._path.stat().st_size:
                return False
        with self._files.open_file(self._lock) as lock, try_lock(lock) as is_free:
            return not is_free

    def run_in_turn(self, embed: Callable[[], object], should_wait: Callable[[], bool]) -> None:
        """Call `embed` once no other tree is being embedded. Do nothing if this tree is already in the queue."""
        with ExitStack() as stack:
            ticket = stack.enter_context(self._files.open_file(self._path))
            try:  # a search that only checks the ticket also locks it for a moment
                stack.enter_context(hold_lock(ticket, self._path, seconds=_POLL_SECONDS))
            except Unavailable:
                return
            os.ftruncate(ticket, 0)
            while should_wait():
                with self._files.open_file(self._lock) as lock, try_lock(lock) as is_ours:
                    if is_ours:
                        os.write(ticket, b"running")
                        embed()
                        break
                time.sleep(_POLL_SECONDS)
        with suppress(OSError):  # Windows cannot delete it while a search checks it
            self._path.unlink()


def _is_locked(path: Path) -> bool:
    try:
        with path.open("r+b") as file, try_lock(file.fileno()) as is_free:
            return not is_free
    except FileNotFoundError:
        return False
