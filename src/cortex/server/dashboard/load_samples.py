"""Periodic samples of the server's load, for the charts on the server page."""

import asyncio
import time
from collections import deque
from dataclasses import dataclass
from itertools import pairwise

from cortex.base import metrics
from cortex.base.system.process_memory import measure_resident_mb
from cortex.db.connect import query_integer
from cortex.db.database import Database

SAMPLE_SECONDS = 2
SAMPLES_MAX = 150

# Dashboard and monitoring requests are excluded, since they do not reflect the load from agents.
MONITORING_ROUTES = frozenset({"dashboard", "/health", "/metrics"})


@dataclass(frozen=True, slots=True)
class LoadSample:
    """One sample, taken at `at` seconds. Counts are cumulative since the process started.

    `entries` is the ledger's size, including other processes' writes. `answered` is a cumulative histogram of request
    durations in seconds. `looked_up` and `kept` count cache lookups and hits. `memory_mb` is None if unavailable.
    """

    at: float
    entries: int
    answered: dict[float, int]
    looked_up: int
    kept: int
    memory_mb: float | None

    @property
    def requests(self) -> int:
        return max(self.answered.values(), default=0)


class LoadSampler:
    """The last SAMPLES_MAX samples of the whole server."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._samples: deque[LoadSample] = deque(maxlen=SAMPLES_MAX)

    async def run(self) -> None:
        while True:
            self.take_sample()
            await asyncio.sleep(SAMPLE_SECONDS)

    def take_sample(self) -> None:
        entries = self._database.try_read_now(
            lambda tx: query_integer(tx, "SELECT coalesce(sum(size), 0) FROM ledger_log")
        )
        if entries is not None:
            self._samples.append(
                LoadSample(
                    time.monotonic(), entries, _read_latency_histogram(), *_count_cache_lookups(), _measure_memory_mb()
                )
            )

    @property
    def memory(self) -> list[float]:
        """The resident memory in MB for each sample, or an empty list if it is unavailable."""
        return [sample.memory_mb for sample in self._samples if sample.memory_mb is not None]

    @property
    def changes(self) -> list[float]:
        """The ledger entries per second between consecutive samples."""
        return [max(0, b.entries - a.entries) / (b.at - a.at) for a, b in pairwise(self._samples) if b.at > a.at]

    @property
    def requests(self) -> list[float]:
        """The requests per second between consecutive samples."""
        return [max(0, b.requests - a.requests) / (b.at - a.at) for a, b in pairwise(self._samples) if b.at > a.at]

    def within_ms(self, part: float) -> float | None:
        """Return the latency in milliseconds at quantile `part` of recent requests, or None if there were none."""
        if len(self._samples) < 2:
            return None
        first = self._samples[0].answered
        last = self._samples[-1].answered
        seconds = metrics.quantile_bound(part, {bound: count - first.get(bound, 0) for bound, count in last.items()})
        return None if seconds is None else 1000 * seconds

    @property
    def cache_hit_rate(self) -> float | None:
        if not self._samples:
            return None
        first = self._samples[0]
        last = self._samples[-1]
        looked_up = last.looked_up - first.looked_up
        return (last.kept - first.kept) / looked_up if looked_up else None


def _measure_memory_mb() -> float | None:
    if metrics.workers is None:
        return measure_resident_mb()
    size = metrics.workers.add_up_processes().get("process_resident_memory_bytes")
    return None if size is None else size / (1 << 20)


def _read_latency_histogram() -> dict[float, int]:
    series = list(metrics.REQUEST_SECONDS.add_up().series.items())
    return metrics.sum_counts(spent for (route, _), spent in series if route not in MONITORING_ROUTES)


def _count_cache_lookups() -> tuple[int, int]:
    counts = {labels: series.value for labels, series in list(metrics.CACHE_LOOKUPS.add_up().series.items())}
    # Count lookups only at the first cache level, because each miss there is looked up again at the next.
    looked_up = sum(count for (level, _), count in counts.items() if level == "memory")
    return int(looked_up), int(sum(count for (_, result), count in counts.items() if result == "hit"))
