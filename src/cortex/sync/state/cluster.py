"""The state of a cluster member: the responses that report it, and the marker of its removal."""

from typing import Literal, Protocol

from cortex.base.result import Result
from cortex.db.connect import Tx, query_integer
from cortex.errors import Unavailable

# The states are `single` (no cluster), `stopped` (no server runs this member), `forming` (initial members are missing),
# `degraded` (votes work, but something needs attention), `no_majority` (only facts work) and `removed` (the other
# members removed this one).
ClusterState = Literal["single", "stopped", "forming", "ok", "degraded", "no_majority", "removed"]
# `waiting` means that the member's etcd is not running yet. `member` means that etcd is external, or that the role
# could not be determined.
MemberRole = Literal["leader", "follower", "learner", "waiting", "member"]


class ClusterNode(Result, frozen=True, kw_only=True):
    """One cluster member, as last seen by the responding node.

    `vote_lag` and `fact_lag` count the vote ledger and ledger entries that this member lacks. `url` is for clients, and
    `address` is for other members. `applied` is the number of etcd batches applied.
    """

    node: str
    role: MemberRole
    reachable: bool
    url: str | None = None
    address: str | None = None
    region: str | None = None
    version: str | None = None
    applied: int = 0
    vote_lag: int | None = None
    fact_lag: int | None = None
    seen_at: str | None = None


class ClusterNodes(Result, frozen=True, kw_only=True):
    """The members, sorted by name."""

    nodes: list[ClusterNode]


class ClusterStatus(Result, frozen=True, kw_only=True):
    """The cluster as seen by the member `node`. `summary` describes its state in one sentence."""

    state: ClusterState
    summary: str
    cluster: str | None = None
    node: str | None = None
    leader: str | None = None
    members: list[ClusterNode] = []
    vote_entries: int = 0
    conflicts: int = 0
    etcd_version: str | None = None
    warnings: list[str] = []


class JoinToken(Result, frozen=True, kw_only=True):
    """A token that lets `uses` nodes join through the member `node`. It is shown only once."""

    token: str
    cluster: str
    node: str
    uses: int
    expires_at: str
    notes: list[str] = []


class MembershipChange(Result, frozen=True, kw_only=True):
    """The node that joined or left, and the resulting members."""

    change: Literal["joined", "left"]
    cluster: str
    node: str
    members: list[str]
    notes: list[str] = []


class RunningMember(Protocol):
    """The cluster member that runs in this process."""

    def is_ready(self) -> bool:
        """Check whether a node configured with cluster.peers has caught up with the others since it started."""
        ...

    def get_status(self) -> ClusterStatus:
        """Return the status from the last heartbeats, without waiting."""
        ...

    async def refresh_status(self) -> ClusterStatus:
        """Query the members and etcd for the current status."""
        ...


# The marker for a member that was removed from its cluster. Such a member is not told of revoked keys, and its writes
# reach no other node. It therefore refuses API keys and writes. The marker is in the database, so that every process
# sees it.


class MemberRemoved(Unavailable):
    """The database belongs to a member that was removed from its cluster."""

    def __init__(
        self,
        message: str = "this node was removed from its cluster",
        hint: str = "use another member, or run `cortex cluster leave` here to make it a single node",
    ) -> None:
        super().__init__(message, hint)


def is_removed(tx: Tx) -> bool:
    """Check whether this member has learned that it was removed."""
    return bool(query_integer(tx, "SELECT removed FROM member"))
