"""The peak memory of the code worker, as the kernel records it, compared with `code.memory_mb`."""

from cortex import settings
from cortex.base.system.daemon import launch
from cortex.bench import clock
from cortex.bench.code.fixture import ScratchClone
from cortex.bench.figures import Figure, at_most, build_memory_figure, make_figure
from cortex.code.worker.files import WorkerFiles
from cortex.errors import Unavailable


class WorkerGauge:
    """Readings of one clone's worker. A peak covers the worker's whole life so far, unless it was restarted."""

    def __init__(self, clone: ScratchClone) -> None:
        self._files = WorkerFiles(clone.home / "code")
        self._limit = at_most(settings.load(environ=clone.environ, cwd=clone.root).code_memory_mb)
        self._pids: set[int] = set()

    def read_peak(self, after: str) -> Figure:
        greeted = launch.await_greeting(self._files.address, launch.limit_wait(self._files))
        if greeted is None:
            raise Unavailable(f"the code worker is not running after {after}")
        connection, greeting = greeted
        connection.close()
        self._pids.add(greeting.pid)
        peak_mib = clock.read_peak_mib(greeting.pid)
        return build_memory_figure(f"worker's peak memory: after {after}", [peak_mib], self._limit)

    def count_restarts(self) -> Figure:
        return make_figure("worker restarts", "", [len(self._pids) - 1], at_most(0))
