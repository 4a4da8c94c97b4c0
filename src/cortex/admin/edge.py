"""Operations on a server's query cache, circuit breakers and resource limits."""

from typing import Annotated, Literal

from msgspec import Meta

from cortex.base import metrics as process_metrics
from cortex.base.result import Result
from cortex.base.system.circuit_breaker import Breaker, State
from cortex.base.system.process_memory import measure_resident_mb
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Request, Steps, operation


class BreakerState(Result, frozen=True, kw_only=True):
    """The state of a circuit breaker. `open` means that the service failed and is not called for a while."""

    name: Literal["redis", "embedder"]
    state: State
    retry_ms: Annotated[int, Meta(description="Milliseconds until the next attempt; 0 unless the breaker is open.")]


class EdgeHealth(Result, frozen=True, kw_only=True):
    """The resource usage and limits of this process. A limit of 0 means no limit."""

    edge_mode: bool
    breakers: list[BreakerState]
    memory_mb: Annotated[float | None, Meta(description="Memory in use; null if the system does not report it.")]
    memory_mb_max: int
    memory_tight: Annotated[bool, Meta(description="Whether heavy work is refused because memory is low.")]
    disk_full: Annotated[bool, Meta(description="Whether new facts are refused because the disk is nearly full.")]
    connections: int
    connections_max: int
    answers: int
    answers_max: int
    model: Annotated[str | None, Meta(description="The model for semantic search; null if search is full-text only.")]
    model_lacking: Annotated[str | None, Meta(description="The reason if semantic search is unavailable.")]


class ReadEdgeHealth(Request[EdgeHealth], frozen=True, kw_only=True):
    """Get a server's resource usage."""


@operation(
    "edge.health",
    effect="read",
    runs_on="machine",
    method="edge_health",
    cli=(Cli("edge health"),),
    http=("GET /v1/edge/health",),
    steps=Steps(following="none"),
)
async def health(ctx: Context, request: ReadEdgeHealth) -> EdgeHealth:
    """Show resource usage and circuit breakers.

    Covers memory, disk space, connections and the query cache. A breaker is open while a failing service is paused.
    """
    embedder = ctx.semantic_index.embedder
    guard = ctx.resource_guard
    shared = ctx.answers.shared
    if guard is not None:
        guard.measure()
    lacking = embedder.explain_unavailable()
    breakers = [] if shared is None else [_describe_breaker("redis", shared.breaker)]
    used = measure_resident_mb()
    return EdgeHealth(
        edge_mode=ctx.settings.edge_mode == "on",
        breakers=[*breakers, *([] if embedder.absent else [_describe_breaker("embedder", embedder.breaker)])],
        memory_mb=None if used is None else round(used, 1),
        memory_mb_max=ctx.settings.max_memory_mb,
        memory_tight=guard is not None and guard.tight,
        disk_full=guard is not None and guard.full,
        connections=int(process_metrics.CONNECTIONS.add_up().labels().value),
        connections_max=int(process_metrics.CONNECTIONS_LIMIT.add_up().labels().value),
        answers=len(ctx.answers),
        answers_max=ctx.answers.most,
        model=embedder.name if lacking is None else None,
        model_lacking=lacking,
    )


def _describe_breaker(name: Literal["redis", "embedder"], breaker: Breaker) -> BreakerState:
    return BreakerState(name=name, state=breaker.state, retry_ms=breaker.left_ms)


class EdgeMetrics(Result, frozen=True, kw_only=True):
    """Statistics since this process started. Rates are null before the first lookup.

    The latencies are upper bounds, in milliseconds, for the median and the 99th percentile of HTTP requests.
    """

    cache_hits: int
    cache_misses: int
    cache_hit_rate: float | None
    shared_hits: int
    shared_misses: int
    shared_failures: int
    writes_waiting: int
    reads_waiting: int
    requests_in_flight: int
    latency_ms_p50: float | None
    latency_ms_p99: float | None


class ReadEdgeMetrics(Request[EdgeMetrics], frozen=True, kw_only=True):
    """Get cache and queue statistics."""


@operation(
    "edge.metrics",
    effect="read",
    runs_on="machine",
    method="edge_metrics",
    cli=(Cli("edge metrics"),),
    http=("GET /v1/edge/metrics",),
    steps=Steps(following="none"),
)
async def metrics(ctx: Context, request: ReadEdgeMetrics) -> EdgeMetrics:
    """Show cache hits, queue lengths and request latencies."""
    lookups = {place: int(series.value) for place, series in process_metrics.CACHE_LOOKUPS.add_up().series.items()}
    hits, misses = (lookups.get(("memory", result), 0) for result in ("hit", "miss"))
    return EdgeMetrics(
        cache_hits=hits,
        cache_misses=misses,
        cache_hit_rate=round(hits / (hits + misses), 4) if hits + misses else None,
        shared_hits=lookups.get(("shared", "hit"), 0),
        shared_misses=lookups.get(("shared", "miss"), 0),
        shared_failures=int(process_metrics.SHARED_FAILURES.add_up().labels().value),
        writes_waiting=ctx.database.writes_waiting,
        reads_waiting=ctx.database.reads_waiting,
        requests_in_flight=int(process_metrics.IN_FLIGHT.add_up().labels().value),
        latency_ms_p50=_estimate_latency_ms(0.5),
        latency_ms_p99=_estimate_latency_ms(0.99),
    )


def _estimate_latency_ms(quantile: float) -> float | None:
    """Return an upper bound for a latency quantile. Return None without requests, or if it is above the last bucket."""
    bound = process_metrics.quantile_bound(
        quantile, process_metrics.sum_counts(list(process_metrics.REQUEST_SECONDS.add_up().series.values()))
    )
    return None if bound is None or bound == float("inf") else bound * 1000


class Invalidated(Result, frozen=True, kw_only=True):
    """The number of cached results that this process dropped.

    `shared` is true if the Redis cache was cleared too, and null if Redis is not used.
    """

    answers: int
    shared: bool | None


class InvalidateCache(Request[Invalidated], frozen=True, kw_only=True):
    """Clear the query cache."""


@operation(
    "edge.invalidate",
    effect="write",
    runs_on="machine",
    order="local",
    file="needed",
    method="invalidate_cache",
    cli=(Cli("edge invalidate"),),
    http=("POST /v1/edge/cache/invalidate",),
    access=Access(scope="admin"),
)
async def invalidate(ctx: Context, request: InvalidateCache) -> Invalidated:
    """Clear the query cache in every process that shares it.

    Cached results are never stale, so this is rarely needed.
    """
    count = ctx.answers.clear()
    return Invalidated(answers=count, shared=await ctx.answers.evict())
