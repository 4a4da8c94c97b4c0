"""Concurrent stores on a simulated slow disk, where every sync takes an extra millisecond.

The benefit of group commit depends on the cost of a commit, which varies a hundredfold: 0.03 ms on some virtual
machines, and 0.5 to 2 ms on typical SSDs. This module simulates a typical SSD on a machine with faster syncs.
"""

import asyncio
import time
from typing import Any

import apsw

from cortex.bench import fixture
from cortex.bench.figures import Figure, Task
from cortex.bench.memory import store

SYNC_MS = 1


class _SlowDisk(apsw.VFS):
    """A SQLite VFS with slow syncs, which becomes the default for new connections in this process."""

    def __init__(self) -> None:
        self._below = apsw.vfs_names()[0]
        super().__init__("slow-disk", self._below, makedefault=True)

    def xOpen(self, name: Any, flags: list[int]) -> apsw.VFSFile:  # noqa: N802 - SQLite's name
        return _SlowFile(self._below, name, flags)


class _SlowFile(apsw.VFSFile):
    """A file whose syncs take longer."""

    def xSync(self, flags: int) -> None:  # noqa: N802 - SQLite's name
        time.sleep(SYNC_MS / 1000)
        super().xSync(flags)


def probe(task: Task) -> list[Figure]:
    disk = _SlowDisk()
    _, rounds = store.choose_sizes(quick=task.quick)
    shared = task.path / "slow.db"
    each = task.path / "slow-each.db"
    try:
        with fixture.open_throwaway(shared) as shared_app, fixture.open_throwaway(each, batch_size=1) as each_app:
            return asyncio.run(
                store.measure_concurrent(shared_app, each_app, rounds, f", a sync taking {SYNC_MS} ms more")
            )
    finally:
        disk.unregister()
