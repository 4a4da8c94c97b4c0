"""All metrics of a process, declared in one place and counted as plain numbers.

prometheus-client is used only to format them when a server is scraped. Importing it takes longer than most commands,
and incrementing a number under a lock is cheaper than using its counters.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol

from cortex.base.system import forks

METRIC_SERIES_MAX = 1_000

# A series as plain numbers: a value, or a histogram's counts followed by its sum.
type Numbers = list[float]

_changing = forks.make_lock()


class MetricValue:
    """The value of a counter or gauge for one set of label values."""

    __slots__ = ("_followed", "_value")

    def __init__(self) -> None:
        self._value = 0.0
        self._followed: Callable[[], float] | None = None

    def inc(self, count: float = 1) -> None:
        with _changing:
            self._value += count

    def set(self, value: float) -> None:
        self._value = value

    def follow(self, read: Callable[[], float]) -> None:
        self._followed = read

    @property
    def value(self) -> float:
        return self._value if self._followed is None else self._followed()

    def to_numbers(self) -> Numbers:
        return [self.value]

    def add_numbers(self, numbers: Numbers) -> None:
        self.inc(numbers[0])


class Distribution:
    """A histogram: the number of values in each bucket, and their sum."""

    __slots__ = ("_bounds", "_counts", "_sum")

    def __init__(self, bounds: tuple[float, ...]) -> None:
        self._bounds = bounds
        self._counts = [0] * (len(bounds) + 1)
        self._sum = 0.0

    def observe(self, value: float) -> None:
        place = bisect_left(self._bounds, value)
        with _changing:
            self._counts[place] += 1
            self._sum += value

    def read(self) -> tuple[list[tuple[float, int]], float]:
        """Return each bound (the last is infinite) with its cumulative count, and the sum of all values."""
        with _changing:
            counts = list(self._counts)
            total = self._sum
        below = 0
        buckets = []
        for bound, count in zip((*self._bounds, float("inf")), counts, strict=True):
            below += count
            buckets.append((bound, below))
        return buckets, total

    def to_numbers(self) -> Numbers:
        with _changing:
            return [*self._counts, self._sum]

    def add_numbers(self, numbers: Numbers) -> None:
        with _changing:
            self._counts = [own + int(more) for own, more in zip(self._counts, numbers[:-1], strict=True)]
            self._sum += numbers[-1]


def sum_counts(distributions: Iterable[Distribution]) -> dict[float, int]:
    totals: dict[float, int] = {}
    for distribution in distributions:
        for bound, count in distribution.read()[0]:
            totals[bound] = totals.get(bound, 0) + count
    return totals


def quantile_bound(part: float, counts: Mapping[float, int]) -> float | None:
    """Return the bucket bound for the quantile `part`, or None without values. `counts` comes from `sum_counts`."""
    total = max(counts.values(), default=0)
    return next((bound for bound, count in sorted(counts.items()) if total and count >= part * total), None)


@dataclass(frozen=True)
class Metric[S: (MetricValue, Distribution)]:
    """A counter, gauge or histogram. `series` is keyed by the label values, in order."""

    name: str
    kind: Literal["counter", "gauge", "histogram"]
    about: str
    label_names: tuple[str, ...]
    new: Callable[[], S]
    series: dict[tuple[str, ...], S] = field(default_factory=dict)

    def labels(self, *values: str) -> S:
        """Return the series for these label values. Frequent callers should keep the result.

        Beyond METRIC_SERIES_MAX series, new ones are counted together as "other".
        """
        series = self.series.get(values)
        if series is not None:
            return series
        assert len(values) == len(self.label_names), f"{self.name} has the labels {self.label_names}"
        with _changing:
            if len(self.series) >= METRIC_SERIES_MAX:
                values = ("other",) * len(values)
            return self.series.setdefault(values, self.new())

    # An alias for programs that use `cortex.telemetry`.
    of = labels

    def clear(self) -> None:
        """Remove every series, because their values are no longer known."""
        self.series.clear()

    def read_series(self) -> dict[tuple[str, ...], Numbers]:
        return {labels: series.to_numbers() for labels, series in list(self.series.items())}

    def add_series(self, series: Mapping[tuple[str, ...], Numbers]) -> None:
        for labels, numbers in series.items():
            self.labels(*labels).add_numbers(numbers)

    def add_up(self) -> Metric[S]:
        """Return this metric for the whole server, which may have several workers. Call it on the event loop."""
        return self if workers is None else workers.add_up(self)


class Workers(Protocol):
    """The metrics of all workers of a server."""

    async def refresh(self) -> None:
        """Collect the latest numbers."""

    def add_up(self, metric: Metric[Any]) -> Metric[Any]:
        """Return a copy of the metric with the totals."""

    def add_up_processes(self) -> dict[str, float]:
        """Return the totals of Prometheus's standard process metrics."""


# Set only in a worker.
workers: Workers | None = None

METRICS: dict[str, Metric[MetricValue] | Metric[Distribution]] = {}


def _register[S: (MetricValue, Distribution)](metric: Metric[S]) -> Metric[S]:
    assert metric.name not in METRICS, f"{metric.name} is declared twice"
    METRICS[metric.name] = metric
    return metric


def counter(name: str, about: str, *labels: str) -> Metric[MetricValue]:
    return _register(Metric(name, "counter", about, labels, MetricValue))


def gauge(name: str, about: str, *labels: str) -> Metric[MetricValue]:
    return _register(Metric(name, "gauge", about, labels, MetricValue))


def histogram(name: str, about: str, *labels: str, bounds: tuple[float, ...]) -> Metric[Distribution]:
    return _register(Metric(name, "histogram", about, labels, lambda: Distribution(bounds)))


# Label values are always fixed by Cortex, such as route templates, kinds and codes. They never contain a caller's data.
_SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)

BUILD = gauge("cortex_build_info", "Always 1. The labels give the versions in use.", "version", "python", "sqlite")
REQUESTS = counter("cortex_requests_total", "Completed HTTP requests.", "route", "method", "status")
REQUEST_SECONDS = histogram(
    "cortex_request_duration_seconds",
    "Time until a response is complete.",
    "route",
    "method",
    bounds=_SECONDS,
)
ERRORS = counter("cortex_errors_total", "Requests that failed, by error kind.", "kind")
OPERATIONS = counter(
    "cortex_operations_total", "Operations run. `face` is the interface, and `result` is ok or an error kind.",
    "operation", "face", "result",
)  # fmt: skip
SIGN_IN_FAILURES = counter(
    "cortex_sign_in_failures_total",
    "Failed OAuth requests. `step` is a path under /oauth or dashboard, and `result` is refused or unavailable.",
    "step",
    "result",
)
IN_FLIGHT = gauge("cortex_requests_in_flight", "Requests in progress.")
CONNECTIONS = gauge("cortex_connections", "Open connections.")
MCP_CONVERSATIONS = gauge("cortex_mcp_conversations", "Open MCP sessions, streams and WebSockets.")
CONNECTIONS_LIMIT = gauge("cortex_connections_limit", "Maximum number of connections (serve.connections).")
CACHE_LOOKUPS = counter(
    "cortex_cache_lookups_total", "Query cache lookups. `result` is hit or miss.",
    "level", "result",
)  # fmt: skip

SHARED_FAILURES = counter("cortex_shared_cache_failures_total", "Redis requests that failed or timed out.")

WRITES_WAITING = gauge("cortex_writes_waiting", "Operations waiting for the database writer.")
READS_WAITING = gauge("cortex_reads_waiting", "Reads waiting for a database connection.")
COMMIT_OPERATIONS = histogram(
    "cortex_commit_operations", "Number of operations in each commit.", bounds=(1, 2, 5, 10, 20, 50, 100, 200, 500)
)
COMMIT_SECONDS = histogram(
    "cortex_commit_duration_seconds", "Time from taking the write lock to the end of the commit.", bounds=_SECONDS
)
FILE_BYTES = gauge("cortex_file_bytes", "Size of the database and of its write-ahead log.", "file")
DISK_FREE = gauge("cortex_disk_free_bytes", "Free space on the database's disk.")
LEDGER_ENTRIES = gauge("cortex_ledger_entries", "Entries in each log. `log` is transactions (facts) or votes.", "log")

PROPOSALS_WAITING = gauge("cortex_proposals_waiting", "Proposals to reviewed projects that wait for a decision.")
EMBEDDING_PENDING = gauge("cortex_embedding_pending", "Facts waiting to be embedded.")
EMBEDDING_SECONDS = histogram("cortex_embedding_duration_seconds", "Time to embed one batch of texts.", bounds=_SECONDS)

LEARNING_USERS = gauge(
    "cortex_learning_users", "Users in the queue of background learning. `state` is waiting (all) or failing.", "state"
)
LEARNING_TOKENS = gauge("cortex_learning_tokens_today", "Tokens that count against learn.daily_tokens.")
LEARNING_TURNS = counter("cortex_learning_turns_total", "Turns of background learning, ok or failed.", "result")

VERIFICATION_RUNS = counter(
    "cortex_verification_runs_total", "Verification runs. `result` is valid, tampered or unchecked.", "log", "result"
)
VERIFICATION_FINDINGS = counter(
    "cortex_verification_findings_total", "Findings of verifications and witnesses, by code.", "log", "code"
)
LAST_VERIFICATION = gauge(
    "cortex_last_verification_timestamp_seconds", "Unix time of each log's last verification, by any process.", "log"
)

LAST_BACKUP = gauge("cortex_last_backup_timestamp_seconds", "Unix time of the last backup to a folder or bucket.")
BACKUP_FAILED = gauge("cortex_backup_failed", "1 if the last backup to a folder or bucket failed, otherwise 0.")

CONSENSUS_AVAILABLE = gauge("cortex_consensus_available", "1 if this member can order votes, otherwise 0.")
CONSENSUS_HALTED = gauge("cortex_consensus_halted", "1 if vote ordering has stopped and needs an operator.")
CONSENSUS_CLOCK_OK = gauge("cortex_consensus_clock_ok", "1 if a majority of members agree with this member's clock.")
CONSENSUS_APPLIED = gauge("cortex_consensus_applied_batches", "Batches from etcd that this member has applied.")
CONSENSUS_LAG = gauge("cortex_consensus_lag_batches", "Batches in etcd that this member has not applied yet.")
CONSENSUS_COMMANDS = counter(
    "cortex_consensus_commands_total",
    "Changes proposed here. `result` is ok, refused or unavailable.",
    "result",
)
CONSENSUS_SECONDS = histogram(
    "cortex_consensus_duration_seconds", "Time from proposing a change to its result.", bounds=_SECONDS
)
CONSENSUS_SNAPSHOTS = counter("cortex_consensus_snapshots_total", "Snapshots that this member installed to catch up.")

CLUSTER_MEMBERS = gauge("cortex_cluster_members", "Members of the cluster.")
CLUSTER_REACHABLE = gauge("cortex_cluster_members_reachable", "Reachable members, including this one.")
CLUSTER_HAS_LEADER = gauge("cortex_cluster_has_leader", "1 if etcd has a leader and orders this member's votes.")
CLUSTER_VOTE_LAG = gauge("cortex_cluster_vote_lag", "Vote ledger entries that this member has not received yet.")
CLUSTER_FACT_LAG = gauge("cortex_cluster_fact_lag", "Fact ledger entries that this member has not received yet.")
CLUSTER_CERTIFICATE_SECONDS = gauge("cortex_cluster_certificate_expiry_seconds", "Time until the certificates expire.")
ETCD_RESTARTS = counter("cortex_etcd_restarts_total", "Restarts of the etcd process that Cortex supervises.")

SYNC_ROUNDS = counter(
    "cortex_sync_rounds_total",
    "Sync rounds with each peer. `result` is ok or an error kind.",
    "peer",
    "result",
)
SYNC_SECONDS = histogram("cortex_sync_round_duration_seconds", "Duration of a sync round.", bounds=_SECONDS)
SYNC_ENTRIES = counter("cortex_sync_entries_total", "Ledger entries sent and received.", "direction")
SYNC_BYTES = counter("cortex_sync_bytes_total", "Bytes in sync rounds that this server started.", "direction")
LAST_SYNC = gauge("cortex_last_sync_timestamp_seconds", "Unix time of the last successful sync with each peer.", "peer")
