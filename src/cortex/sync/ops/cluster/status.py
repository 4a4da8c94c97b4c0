"""The operations that show a cluster's members and state."""

from msgspec import structs

from cortex.base import times
from cortex.db.connect import Tx, query_integer
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, Steps, Terminal, operation
from cortex.sync.exchange import heads
from cortex.sync.ops.cluster.membership import load_commands
from cortex.sync.state.cluster import ClusterNode, ClusterNodes, ClusterStatus, MemberRemoved, is_removed
from cortex.trust.votes import log as votes_log


class ReadClusterStatus(Request[ClusterStatus], frozen=True, kw_only=True):
    """Get the status of the cluster."""


class ListClusterNodes(Request[ClusterNodes], frozen=True, kw_only=True):
    """List the members of the cluster."""


@operation(
    "cluster.status",
    effect="read",
    runs_on="server",
    method="cluster_status",
    cli=(Cli("cluster status"),),
    http=("GET /v1/cluster/status",),
    steps=Steps(following="none"),
    terminal=Terminal(uses_member_secret=True),
)
async def show_status(ctx: Context, request: ReadClusterStatus) -> ClusterStatus:
    """Show the cluster's members, leader and lag, and whether votes work."""
    status = await read_status(ctx)
    if ctx.caller.grant.key is not None and await ctx.database.read(is_removed):
        # A removed member is not told when API keys are revoked, so it reveals only that it was removed.
        return ClusterStatus(state="removed", summary=MemberRemoved().message)
    return status


@operation(
    "cluster.nodes",
    effect="read",
    runs_on="server",
    method="cluster_nodes",
    cli=(Cli("cluster nodes"),),
    http=("GET /v1/cluster/nodes",),
    steps=Steps(following="none"),
    terminal=Terminal(uses_member_secret=True),
)
async def list_nodes(ctx: Context, request: ListClusterNodes) -> ClusterNodes:
    """List the cluster's members with role, region and lag."""
    return ClusterNodes(nodes=(await read_status(ctx)).members)


async def read_status(ctx: Context) -> ClusterStatus:
    """Get the status from the running member, even in another process. If none is running, read the database."""
    if ctx.cluster is not None:
        return await ctx.cluster.refresh_status()
    stored = await ctx.database.read(read_stored_status)
    if stored.cluster is None and ctx.settings.cluster_peers:
        return structs.replace(
            stored, summary="not a member yet; the log of `cortex serve` shows what it is waiting for"
        )
    return stored if stored.cluster is None else await load_commands(ctx).fetch_status(ctx, stored)


def read_stored_status(tx: Tx) -> ClusterStatus:
    [(cluster, node)] = tx.execute("SELECT cluster, node FROM member")
    log = votes_log.read_state(tx)
    rows = tx.execute("SELECT node, url, region, applied, seen_at FROM cluster_nodes ORDER BY node")
    members = [
        ClusterNode(node=name, role="member", reachable=False, url=url, region=region, applied=applied, seen_at=seen_at)
        for name, url, region, applied, seen_at in rows
    ]
    forks = [
        f"{fork.node} has a different history of {fork.origin}: see docs/concepts/replication.md"
        for fork in heads.list_forks(tx)
    ]
    ahead = heads.find_clocks_ahead(tx, times.now())
    clocks = [f"the clock of {origin} was far ahead: it wrote an entry at {at}" for origin, at in ahead.items()]
    return ClusterStatus(
        state="single" if cluster is None else "stopped",
        summary="a single node; `cortex cluster init` starts a cluster"
        if cluster is None
        else "this member is not running; `cortex serve` starts it",
        cluster=cluster,
        node=node,
        members=members,
        vote_entries=0 if log is None else log.size,
        conflicts=query_integer(tx, "SELECT count(*) FROM conflict_log WHERE settled_at IS NULL"),
        warnings=[*forks, *clocks],
    )
