"""Whether this process can answer, in a few checks that cost microseconds and tell strangers nothing."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from cortex.base import limits, metrics
from cortex.db.connect import Tx, integer
from cortex.memory.runtime.resource_guard import disk_is_full
from cortex.ops.context import Context
from cortex.ops.node_state.removed_member import is_removed
from cortex.ops.operation import Cli, Request, operation
from cortex.ops.verification import run_history
from cortex.ops.verification.run_history import LastRun

# Above this share of the most there may be, connections are crowded.
CONNECTIONS_CROWDED = 0.9

State = Literal["ok", "degraded", "failed"]

# From good to bad.
_STATES: tuple[State, ...] = ("ok", "degraded", "failed")


class HealthCheck(Struct, frozen=True, kw_only=True):
    """One check. Whoever reaches the node may read `found`."""

    name: Literal["database", "ledger", "embeddings", "connections", "cluster"]
    status: State
    found: str


class Health(Struct, frozen=True, kw_only=True):
    """The worst of the checks. `degraded` still answers; `failed` does not, and is told with the HTTP status 503."""

    status: Annotated[State, Meta(description="ok, degraded or failed.")]
    checks: list[HealthCheck]

    @property
    def ok(self) -> bool:
        """Whether requests can be answered."""
        return self.status != "failed"


class ReadHealth(Request[Health], frozen=True, kw_only=True):
    """Ask whether everything works."""


@operation(
    "node.health",
    effect="read",
    order="local",
    method="health",
    cli=(Cli("health"),),
    http=("GET /health",),
    confined=True,
)
async def health(ctx: Context, request: ReadHealth) -> Health:
    """Whether the database, the ledger, the embedder, connections and the cluster are as they should be.

    Waits for nothing: a node that is busy answers as soon as one that is not. A node tells it without a key.
    """
    checks = [*_file(ctx), _embeddings(ctx), _connections(), _cluster(ctx)]
    return Health(status=max((check.status for check in checks), key=_STATES.index), checks=checks)


def _check(
    name: Literal["database", "ledger", "embeddings", "connections", "cluster"], status: State, found: str
) -> HealthCheck:
    return HealthCheck(name=name, status=status, found=found)


def _file(ctx: Context) -> tuple[HealthCheck, HealthCheck]:
    def look(tx: Tx) -> list[LastRun]:
        integer(tx, "SELECT change_seq FROM file_state")
        return run_history.last_runs(tx)

    # The file may be gone while this process still has it open: what is written then is lost.
    last = ctx.database.try_read_now(look) if ctx.database.path.exists() else None
    if last is None:
        return _check("database", "failed", "cannot be read"), _check("ledger", "failed", "cannot be read")
    return _database(ctx), _ledger(last)


def _database(ctx: Context) -> HealthCheck:
    if not ctx.database.writable:
        return _check("database", "degraded", "can be read, but not written")
    if disk_is_full(ctx.database.path.parent):
        return _check("database", "degraded", "the disk is nearly full")
    if ctx.database.writes_waiting > limits.QUEUE_OPS_MAX // 2:
        return _check("database", "degraded", "many writes are waiting")
    if ctx.database.reads_waiting > limits.READ_QUEUE_MAX // 2:
        return _check("database", "degraded", "many reads are waiting")
    return _check("database", "ok", "can be read and written")


def _ledger(last: list[LastRun]) -> HealthCheck:
    """What verifications found does not keep a node from answering: people decide what follows from it."""
    if any(not run.ok or run.damaged for run in last):
        return _check("ledger", "degraded", "the last verification found something wrong")
    if any(run.unchecked for run in last):
        return _check("ledger", "degraded", "the last verification could not read everything")
    return _check("ledger", "ok", "the last verification found nothing wrong" if last else "not verified yet")


def _embeddings(ctx: Context) -> HealthCheck:
    embedder = ctx.semantic_index.embedder
    if embedder.unwanted:
        return _check("embeddings", "ok", "switched off: search goes by words")
    if embedder.absent:
        return _check("embeddings", "degraded", "there is no model: search goes by words")
    if embedder.unavailable_reason() is not None:
        return _check("embeddings", "degraded", "the embedder does not answer: search goes by words")
    return _check("embeddings", "ok", "search goes by meaning and by words")


def _cluster(ctx: Context) -> HealthCheck:
    """`failed` only once removed: facts work in any partition. Load balancers look for the words "no majority"."""
    state = None if ctx.cluster is None else ctx.cluster.get_status().state
    if state == "removed" or ctx.database.try_read_now(is_removed):
        return _check("cluster", "failed", "removed from the cluster: writes and API keys are refused")
    if state is None:
        if ctx.settings.roster_path.exists():
            return _check("cluster", "ok", "this process does not run the member: `cortex cluster status` asks it")
        return _check("cluster", "ok", "one machine")
    if state == "ok":
        return _check("cluster", "ok", "all members answer")
    if state == "degraded":
        return _check("cluster", "degraded", "votes work, but a member needs attention")
    return _check("cluster", "degraded", "no majority: votes wait, facts work")


def _connections() -> HealthCheck:
    most = metrics.CONNECTIONS_LIMIT.labels().value
    if not most:
        return _check("connections", "ok", "this process serves no others")
    if metrics.CONNECTIONS.labels().value > CONNECTIONS_CROWDED * most:
        return _check("connections", "degraded", "nearly as many as there may be")
    return _check("connections", "ok", "there is room for more")
