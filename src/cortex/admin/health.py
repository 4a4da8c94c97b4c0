"""The health check, which takes microseconds and reveals nothing sensitive to unauthenticated callers."""

from typing import Annotated, Literal

from msgspec import Meta

from cortex.base import limits, metrics
from cortex.base.result import Result
from cortex.db.connect import Tx, query_integer
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.runtime.resource_guard import is_disk_full
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Request, Steps, operation
from cortex.sync.state.cluster import is_removed
from cortex.trust.ops.verification import run_history
from cortex.trust.ops.verification.run_history import LastRun

# Above this share of the connection limit, the server counts as degraded.
CONNECTIONS_CROWDED = 0.9

State = Literal["ok", "degraded", "failed"]

# Ordered from best to worst.
_STATES: tuple[State, ...] = ("ok", "degraded", "failed")


class HealthCheck(Result, frozen=True, kw_only=True):
    """One health check. Anyone who can connect to the server can read `found`."""

    name: Literal["database", "ledger", "embeddings", "connections", "cluster"]
    status: State
    found: str


class Health(Result, frozen=True, kw_only=True):
    """The worst status among the checks. A `degraded` server still works; a `failed` one returns HTTP status 503."""

    status: Annotated[State, Meta(description="ok, degraded or failed.")]
    checks: list[HealthCheck]

    @property
    def ok(self) -> bool:
        return self.status != "failed"


class ReadHealth(Request[Health], frozen=True, kw_only=True):
    """Check the server's health."""


@operation(
    "node.health",
    effect="read",
    runs_on="machine",
    method="health",
    cli=(Cli("health"),),
    http=("GET /health",),
    access=Access(confined=True),
    steps=Steps(following="none"),
)
async def health(ctx: Context, request: ReadHealth) -> Health:
    """Check the health of the database and the server.

    Covers the database, ledger, embedder, connections and cluster. It responds at once even under load, and needs no
    API key.
    """
    embeddings = check_embeddings(ctx.semantic_index.embedder)
    return summarize([*_check_storage(ctx), embeddings, check_connections(), _check_cluster(ctx)])


def summarize(checks: list[HealthCheck]) -> Health:
    return Health(status=max((check.status for check in checks), key=_STATES.index), checks=checks)


def _build_check(
    name: Literal["database", "ledger", "embeddings", "connections", "cluster"], status: State, finding: str
) -> HealthCheck:
    return HealthCheck(name=name, status=status, found=finding)


def _check_storage(ctx: Context) -> tuple[HealthCheck, HealthCheck]:
    def read_last_runs(tx: Tx) -> list[LastRun]:
        query_integer(tx, "SELECT change_seq FROM file_state")
        return run_history.list_last_runs(tx)

    # The database may have been deleted while it is open, in which case writes would be lost.
    last = ctx.database.try_read_now(read_last_runs) if ctx.database.path.exists() else None
    if last is None:
        return _build_check("database", "failed", "cannot be read"), _build_check("ledger", "failed", "cannot be read")
    return _check_database(ctx), _check_ledger(last)


def _check_database(ctx: Context) -> HealthCheck:
    if not ctx.database.writable:
        return _build_check("database", "degraded", "can be read, but not written")
    if is_disk_full(ctx.database.path.parent):
        return _build_check("database", "degraded", "the disk is nearly full")
    if ctx.database.writes_waiting > limits.QUEUE_OPS_MAX // 2:
        return _build_check("database", "degraded", "many writes are waiting")
    if ctx.database.reads_waiting > limits.READ_QUEUE_MAX // 2:
        return _build_check("database", "degraded", "many reads are waiting")
    return _build_check("database", "ok", "can be read and written")


def _check_ledger(last: list[LastRun]) -> HealthCheck:
    """Report the last verifications. A finding means only `degraded`, because a person must decide what to do."""
    if any(not run.ok or run.damaged for run in last):
        return _build_check("ledger", "degraded", "the last verification found something wrong")
    if any(run.unchecked for run in last):
        return _build_check("ledger", "degraded", "the last verification could not read everything")
    return _build_check("ledger", "ok", "the last verification found nothing wrong" if last else "not verified yet")


def check_embeddings(embedder: EmbedderHandle) -> HealthCheck:
    if embedder.unwanted:
        return _build_check("embeddings", "ok", "turned off: full-text search only")
    if embedder.absent:
        return _build_check("embeddings", "degraded", "no usable model is installed: full-text search only")
    if embedder.explain_unavailable() is not None:
        return _build_check("embeddings", "degraded", "the embedder is not responding: full-text search only")
    return _build_check("embeddings", "ok", "semantic and full-text search are available")


def _check_cluster(ctx: Context) -> HealthCheck:
    """Check the cluster. Only a removed member fails the check, because facts still work during a network partition.

    Load balancers match the words "no majority", so do not change them.
    """
    state = None if ctx.cluster is None else ctx.cluster.get_status().state
    if state == "removed" or ctx.database.try_read_now(is_removed):
        return _build_check("cluster", "failed", "removed from the cluster: writes and API keys are refused")
    if state is None:
        if ctx.settings.roster_path.exists():
            return _build_check("cluster", "ok", "this process does not run the member: see `cortex cluster status`")
        return _build_check("cluster", "ok", "one machine")
    if state == "ok":
        return _build_check("cluster", "ok", "all members respond")
    if state == "degraded":
        return _build_check("cluster", "degraded", "votes work, but a member needs attention")
    return _build_check("cluster", "degraded", "no majority: votes wait, facts work")


def check_connections() -> HealthCheck:
    limit = metrics.CONNECTIONS_LIMIT.labels().value
    if not limit:
        return _build_check("connections", "ok", "this process accepts no connections")
    if metrics.CONNECTIONS.labels().value > CONNECTIONS_CROWDED * limit:
        return _build_check("connections", "degraded", "close to the connection limit")
    return _build_check("connections", "ok", "below the connection limit")
