"""A thread that builds HNSW graphs for large databases and saves them in sidecar files. A build takes minutes."""

import asyncio
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from cortex.base.progress import Progress, ignore_progress
from cortex.db.connect import Tx, query_integer
from cortex.db.database import Database
from cortex.memory.background.worker import Worker
from cortex.memory.index import hnsw

if TYPE_CHECKING:
    from cortex.memory.index.vector_index import VectorIndex

# The pause after a build. Forgetting a fact deletes the graphs, so without a pause rebuilds could be constant.
SIDECAR_PAUSE_SECONDS = 600


class HnswBuilder:
    """The graph builder of one database. It needs at least `vectors_min` vectors. A value of 0 disables it."""

    def __init__(
        self,
        database: Database,
        index: Callable[[], VectorIndex],
        vectors_min: int,
        on_error: Callable[[Exception], None],
    ) -> None:
        self._database = database
        self._index = index
        self._vectors_min = vectors_min
        self._worker = Worker(self._run_round, on_error, lambda: False)
        self._is_building = False
        self._paused_until = 0.0

    def begin(self) -> None:
        if self._vectors_min and time.monotonic() >= self._paused_until:
            self._worker.wake()

    async def run(self, stopped: Callable[[], bool], progress: Progress = ignore_progress) -> int:
        """Build any graphs that are due, and return how many were built. This runs in the caller's task.

        Raises Unavailable if a graph cannot be written.
        """
        if self._is_building or not await self._may_need_graphs():
            return 0
        self._is_building = True
        try:
            built = [await self._build_graph(kind, stopped, progress) for kind in hnsw.KINDS]
        finally:
            self._is_building = False
        return sum(built)

    def close(self) -> None:
        self._worker.stop()

    async def _run_round(self) -> bool:
        if await self.run(lambda: self._worker.stopped):
            self._paused_until = time.monotonic() + SIDECAR_PAUSE_SECONDS
        return False

    async def _may_need_graphs(self) -> bool:
        """Check cheaply whether the database ever had enough vectors for a graph, and whether one can be built."""
        if not self._vectors_min or not self._database.writable or not hnsw.is_installed():
            return False
        return await self._database.read(_read_max_vector_id) >= self._vectors_min

    async def _build_graph(self, kind: int, stopped: Callable[[], bool], progress: Progress) -> bool:
        index = self._index()
        source = await self._database.read(lambda tx: index.prepare_graph_input(tx, kind))
        if source is None:
            return False
        build = await asyncio.to_thread(hnsw.GraphBuild, self._database.path, source)
        try:
            while not stopped() and await asyncio.to_thread(build.step):
                progress(build.done, len(source.ids), "linking vectors")
            complete = await asyncio.to_thread(build.save)
            return complete and await self._database.write(build.publish)
        finally:
            build.end()


def _read_max_vector_id(tx: Tx) -> int:
    return query_integer(tx, "SELECT coalesce(max(id), 0) FROM vector")
