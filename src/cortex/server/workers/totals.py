"""The metrics of all workers together. Each worker publishes its own in the shared memory, and adds up the others'."""

import asyncio
import time
from collections import Counter
from collections.abc import Iterable
from typing import Any

import msgspec
from msgspec import Struct
from prometheus_client import ProcessCollector

from cortex.base import metrics
from cortex.base.metrics import Metric, Numbers
from cortex.server.workers.shared_memory import SILENT_SECONDS, SharedMemory

# How long `/metrics` waits for the other workers to publish their latest numbers.
REFRESH_SECONDS_MAX = 1
_POLL_SECONDS = 0.02

# The gauges that describe one worker. The others describe the database, so every worker reads the same value.
_SUMMED_GAUGES = frozenset(
    gauge.name
    for gauge in (
        metrics.IN_FLIGHT,
        metrics.CONNECTIONS,
        metrics.CONNECTIONS_LIMIT,
        metrics.MCP_CONVERSATIONS,
        metrics.WRITES_WAITING,
        metrics.READS_WAITING,
    )
)
_CPU = "process_cpu_seconds_total"
_START = "process_start_time_seconds"


class _Snapshot(Struct, array_like=True):
    """A worker's series by metric and labels, and the standard metrics of its process."""

    at: float = 0
    series: dict[str, dict[tuple[str, ...], Numbers]] = {}
    process: dict[str, float] = {}


class WorkerTotals:
    """A worker's access to the metrics of the whole server.

    A new worker continues the counters of the one that it replaces, so a total never falls.
    """

    def __init__(self, memory: SharedMemory, number: int) -> None:
        self._memory = memory
        self._number = number
        self._regions = [memory.open_worker_region(each) for each in range(memory.workers)]
        self._collector = ProcessCollector(registry=None)
        self._process: dict[str, float] = {}
        self._process_read_at = 0.0
        self._snapshots: list[_Snapshot] = []
        self._read_at = 0.0
        earlier = self._read_snapshot(number)
        self._earlier_process = earlier.process
        for name, series in earlier.series.items():
            if metrics.METRICS[name].kind != "gauge":
                metrics.METRICS[name].add_series(series)

    def publish(self) -> None:
        series = {name: metric.read_series() for name, metric in metrics.METRICS.items() if _is_per_worker(metric)}
        snapshot = _Snapshot(time.monotonic(), series, self._read_process())
        region = self._regions[self._number]
        encoded = msgspec.msgpack.encode(snapshot)
        with region.lock():
            region.write(encoded)

    async def refresh(self) -> None:
        """Wait briefly until the totals include every request that has been answered so far."""
        started = time.monotonic()
        while time.monotonic() - started < REFRESH_SECONDS_MAX:
            others = self._memory.read_reports().keys() - {self._number}
            if all(self._read_snapshot(number).at >= started for number in others):
                break
            await asyncio.sleep(_POLL_SECONDS)
        self._read_all()

    def add_up(self, metric: Metric[Any]) -> Metric[Any]:
        if not _is_per_worker(metric):
            return metric
        total = Metric(metric.name, metric.kind, metric.about, metric.label_names, metric.new)
        for snapshot in self._list_snapshots():
            series = snapshot.series.get(metric.name, {})
            if metric is metrics.LAST_SYNC:
                for labels, (at,) in series.items():
                    total.labels(*labels).set(max(at, total.labels(*labels).value))
            else:
                total.add_series(series)
        return total

    def add_up_processes(self) -> dict[str, float]:
        """Return the standard process metrics by name. The start time is the first worker's."""
        snapshots = self._list_snapshots()
        totals: Any = Counter()
        for snapshot in snapshots:
            totals.update(snapshot.process)
        if _START in totals:
            totals[_START] = min(snapshot.process[_START] for snapshot in snapshots if snapshot.process)
        return dict(totals)

    def _list_snapshots(self) -> Iterable[_Snapshot]:
        if time.monotonic() - self._read_at > SILENT_SECONDS:
            self._read_all()
        return self._snapshots

    def _read_all(self) -> None:
        # This worker's numbers are published first. Otherwise its death could take back some that were reported.
        self.publish()
        self._snapshots = [self._read_snapshot(number) for number in range(len(self._regions))]
        self._read_at = time.monotonic()

    def _read_snapshot(self, number: int) -> _Snapshot:
        with self._regions[number].lock():
            encoded = self._regions[number].read()
        return msgspec.msgpack.decode(encoded, type=_Snapshot) if encoded else _Snapshot()

    def _read_process(self) -> dict[str, float]:
        """Return the process's metrics. They are read once a second, since that costs more than all the others."""
        if time.monotonic() - self._process_read_at >= 1:
            self._process_read_at = time.monotonic()
            families = self._collector.collect()
            self._process = {sample.name: sample.value for family in families for sample in family.samples}
            if self._process and self._earlier_process:
                self._process[_CPU] += self._earlier_process[_CPU]
                self._process[_START] = self._earlier_process[_START]
        return self._process


def _is_per_worker(metric: Metric[Any]) -> bool:
    return metric.kind != "gauge" or metric.name in _SUMMED_GAUGES or metric is metrics.LAST_SYNC
