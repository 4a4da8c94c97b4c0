"""The responses of the cluster operations, and the interface of the running member that reports its status."""

from typing import Literal, Protocol

from msgspec import Struct

# single: no cluster. stopped: a member's file that no node serves. forming: founding members are missing.
# degraded: votes work, but something needs attention. no_majority: only facts work. removed: by the others.
ClusterState = Literal["single", "stopped", "forming", "ok", "degraded", "no_majority", "removed"]
# waiting: its etcd does not run yet. member: etcd is external, or the node cannot be asked for its role.
MemberRole = Literal["leader", "follower", "learner", "waiting", "member"]


class ClusterNode(Struct, frozen=True, kw_only=True):
    """One member, as the answering node last saw it.

    The lags count the entries of the votes log and of the facts' ledgers that another member has and this one lacks.
    `url` is for clients, `address` for other members, `applied` the number of etcd's batches applied.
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


class ClusterNodes(Struct, frozen=True, kw_only=True):
    """The members, by name."""

    nodes: list[ClusterNode]


class ClusterStatus(Struct, frozen=True, kw_only=True):
    """The cluster as the member `node` sees it. `summary` says in a sentence what works."""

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


class JoinToken(Struct, frozen=True, kw_only=True):
    """A token, shown once, with which `uses` nodes can join through the member `node`."""

    token: str
    cluster: str
    node: str
    uses: int
    expires_at: str
    notes: list[str] = []


class MembershipChange(Struct, frozen=True, kw_only=True):
    """The node that joined or left, and the members after that."""

    change: Literal["joined", "left"]
    cluster: str
    node: str
    members: list[str]
    notes: list[str] = []


class RunningMember(Protocol):
    """The member that this process serves."""

    def is_ready(self) -> bool:
        """Whether a node of cluster.peers has caught up with the others since its start."""
        ...

    def get_status(self) -> ClusterStatus:
        """The status after the last heartbeats. Waits for nothing."""
        ...

    async def refresh_status(self) -> ClusterStatus:
        """Ask the members and etcd now."""
        ...
