"""Operations on what stands between callers and the file: kept answers, breakers, and the room that is left."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from cortex.base import metrics as process_metrics
from cortex.base.system.circuit_breaker import Breaker, State
from cortex.base.system.process_memory import resident_mb
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, operation


class BreakerState(Struct, frozen=True, kw_only=True):
    """`open`: left alone for a while, since it failed."""

    name: Literal["redis", "embedder"]
    state: State
    retry_ms: Annotated[int, Meta(description="When it is tried again; 0 unless it is open.")]


class EdgeHealth(Struct, frozen=True, kw_only=True):
    """What this process has, and how much of it is taken. Limits of 0 are none."""

    edge_mode: bool
    breakers: list[BreakerState]
    memory_mb: Annotated[float | None, Meta(description="null where the system does not tell it.")]
    memory_mb_max: int
    memory_tight: Annotated[bool, Meta(description="Whether heavy work is refused for want of memory.")]
    disk_full: Annotated[bool, Meta(description="Whether new facts are refused for want of space.")]
    connections: int
    connections_max: int
    answers: int
    answers_max: int
    model: Annotated[str | None, Meta(description="What searches go by besides words; null for words alone.")]
    model_lacking: Annotated[str | None, Meta(description="Why searches go by words alone.")]


class ReadEdgeHealth(Request[EdgeHealth], frozen=True, kw_only=True):
    """Ask how a node is under load."""


@operation(
    "edge.health",
    effect="read",
    order="local",
    method="edge_health",
    cli=(Cli("edge health"),),
    http=("GET /v1/edge/health",),
)
async def health(ctx: Context, request: ReadEdgeHealth) -> EdgeHealth:
    """How much memory, space, connections and kept answers there are, and what is left alone since it failed."""
    embedder, guard, shared = ctx.semantic_index.embedder, ctx.resource_guard, ctx.answers.shared
    if guard is not None:
        guard.look()
    lacking = embedder.unavailable_reason()
    breakers = [] if shared is None else [_breaker("redis", shared.breaker)]
    used = resident_mb()
    return EdgeHealth(
        edge_mode=ctx.settings.edge_mode == "on",
        breakers=[*breakers, *([] if embedder.absent else [_breaker("embedder", embedder.breaker)])],
        memory_mb=None if used is None else round(used, 1),
        memory_mb_max=ctx.settings.max_memory_mb,
        memory_tight=guard is not None and guard.tight,
        disk_full=guard is not None and guard.full,
        connections=int(process_metrics.CONNECTIONS.labels().value),
        connections_max=int(process_metrics.CONNECTIONS_LIMIT.labels().value),
        answers=len(ctx.answers),
        answers_max=ctx.answers.most,
        model=embedder.name if lacking is None else None,
        model_lacking=lacking,
    )


def _breaker(name: Literal["redis", "embedder"], breaker: Breaker) -> BreakerState:
    return BreakerState(name=name, state=breaker.state, retry_ms=breaker.left_ms)


class EdgeMetrics(Struct, frozen=True, kw_only=True):
    """Figures since this process began. Rates are null before anything was looked for.

    Latencies are those of HTTP requests, as the bound in milliseconds that half of them, or 99 of 100, did not exceed.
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
    """Ask for the figures of the cache and of the queues."""


@operation(
    "edge.metrics",
    effect="read",
    order="local",
    method="edge_metrics",
    cli=(Cli("edge metrics"),),
    http=("GET /v1/edge/metrics",),
)
async def metrics(ctx: Context, request: ReadEdgeMetrics) -> EdgeMetrics:
    """How many answers came from memory, how much is waiting, and how long requests took."""
    lookups = {place: int(series.value) for place, series in process_metrics.CACHE_LOOKUPS.series.items()}
    hits, misses = (lookups.get(("memory", result), 0) for result in ("hit", "miss"))
    return EdgeMetrics(
        cache_hits=hits,
        cache_misses=misses,
        cache_hit_rate=round(hits / (hits + misses), 4) if hits + misses else None,
        shared_hits=lookups.get(("shared", "hit"), 0),
        shared_misses=lookups.get(("shared", "miss"), 0),
        shared_failures=int(process_metrics.SHARED_FAILURES.labels().value),
        writes_waiting=ctx.database.writes_waiting,
        reads_waiting=ctx.database.reads_waiting,
        requests_in_flight=int(process_metrics.IN_FLIGHT.labels().value),
        latency_ms_p50=_below(0.5),
        latency_ms_p99=_below(0.99),
    )


def _below(part: float) -> float | None:
    """The bound in milliseconds that this part of the requests did not exceed; None without any, or beyond the last."""
    found = process_metrics.quantile_bound(
        part, process_metrics.sum_counts(list(process_metrics.REQUEST_SECONDS.series.values()))
    )
    return None if found is None or found == float("inf") else found * 1000


class Invalidated(Struct, frozen=True, kw_only=True):
    """How many answers this process let go of; `shared` says whether Redis did, null where none is used."""

    answers: int
    shared: bool | None


class InvalidateCache(Request[Invalidated], frozen=True, kw_only=True):
    """Let go of every kept answer."""


@operation(
    "edge.invalidate",
    effect="write",
    order="local",
    file="needed",
    method="invalidate_cache",
    cli=(Cli("edge invalidate"),),
    http=("POST /v1/edge/cache/invalidate",),
    scope="admin",
)
async def invalidate(ctx: Context, request: InvalidateCache) -> Invalidated:
    """Let go of every kept answer, in every process that shares them.

    They are never stale, so this is seldom of use.
    """
    count = ctx.answers.clear()
    return Invalidated(answers=count, shared=await ctx.answers.evict())
