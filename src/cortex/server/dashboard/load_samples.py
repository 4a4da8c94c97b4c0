"""How busy the node is, looked at every few seconds: what the charts of the server page are drawn from."""

import asyncio
import time
from collections import deque
from dataclasses import dataclass
from itertools import pairwise

from cortex.base import metrics
from cortex.base.system.process_memory import resident_mb
from cortex.db.connect import integer
from cortex.db.database import Database

SAMPLE_SECONDS = 2
SAMPLES_MAX = 150

# Requests that say nothing of how the node serves agents: people looking at it, and machines watching it.
WATCHING = frozenset({"dashboard", "/health", "/metrics"})


@dataclass(frozen=True, slots=True)
class LoadSample:
    """What was so at one instant; `at` in seconds. Counts are since the start of the process.

    `entries` is the length of the ledger of facts, by any process; `answered` has how many requests took no longer than
    each bound in seconds; `memory_mb` is None where the system does not tell.
    """

    at: float
    entries: int
    answered: dict[float, int]
    looked_up: int
    kept: int
    memory_mb: float | None

    @property
    def requests(self) -> int:
        """How many were answered."""
        return max(self.answered.values(), default=0)


class LoadSampler:
    """The last SAMPLES_MAX samples of a process."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._samples: deque[LoadSample] = deque(maxlen=SAMPLES_MAX)

    async def run(self) -> None:
        """Look every SAMPLE_SECONDS, until it is cancelled."""
        while True:
            self.look()
            await asyncio.sleep(SAMPLE_SECONDS)

    def look(self) -> None:
        """Take one sample. Costs some microseconds."""
        entries = self._database.try_read_now(lambda tx: integer(tx, "SELECT coalesce(sum(size), 0) FROM ledger_log"))
        if entries is not None:
            self._samples.append(LoadSample(time.monotonic(), entries, _answered(), *_cache(), resident_mb()))

    @property
    def memory(self) -> list[float]:
        """What the process held, in MB; nothing where the system does not tell."""
        return [sample.memory_mb for sample in self._samples if sample.memory_mb is not None]

    @property
    def changes(self) -> list[float]:
        """Changes recorded in a second."""
        return [max(0, b.entries - a.entries) / (b.at - a.at) for a, b in pairwise(self._samples) if b.at > a.at]

    @property
    def requests(self) -> list[float]:
        """Requests answered in a second."""
        return [max(0, b.requests - a.requests) / (b.at - a.at) for a, b in pairwise(self._samples) if b.at > a.at]

    def within_ms(self, part: float) -> float | None:
        """Within how many milliseconds such a part of the last minutes' requests was answered; None without any."""
        if len(self._samples) < 2:
            return None
        first, last = self._samples[0].answered, self._samples[-1].answered
        found = metrics.quantile_bound(part, {bound: count - first.get(bound, 0) for bound, count in last.items()})
        return None if found is None else 1000 * found

    @property
    def cache_hit_rate(self) -> float | None:
        """The part of the last minutes' answers that a cache had; None where none was looked for."""
        if not self._samples:
            return None
        first, last = self._samples[0], self._samples[-1]
        looked_up = last.looked_up - first.looked_up
        return (last.kept - first.kept) / looked_up if looked_up else None


def _answered() -> dict[float, int]:
    series = list(metrics.REQUEST_SECONDS.series.items())
    return metrics.sum_counts(spent for (route, _), spent in series if route not in WATCHING)


def _cache() -> tuple[int, int]:
    """How many answers were looked for, and how many were there, on whichever level."""
    counts = {labels: series.value for labels, series in list(metrics.CACHE_LOOKUPS.series.items())}
    # What the first level lacks is looked for on the next one: that is no further question.
    looked_up = sum(count for (level, _), count in counts.items() if level == "memory")
    return int(looked_up), int(sum(count for (_, result), count in counts.items() if result == "hit"))
