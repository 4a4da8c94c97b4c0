"""The operation that checks whether peers derived the same facts from the same ledger entries."""

from typing import Literal

from cortex.base.result import Result
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, Serving, Steps, operation


class PeerCheck(Result, frozen=True, kw_only=True):
    """The comparison with one peer.

    `buckets` counts the groups of facts whose digests differ, and `facts` lists the first differing ids. The state
    `different` means that the same ledger entries produced different facts. `syncing` means that the entries kept
    changing during the check.
    """

    node: str
    state: Literal["equal", "different", "forked", "syncing", "unreachable"]
    buckets: int = 0
    facts: list[str] = []
    forks: list[str] = []
    error: str | None = None


class ClusterCheck(Result, frozen=True, kw_only=True):
    """The result of the comparison. `ok` is true if every peer has the same facts."""

    ok: bool
    peers: list[PeerCheck]

    @property
    def exit_code(self) -> int:
        """0 if all peers match, 1 if a peer differs, 3 if a peer could not be compared."""
        if any(peer.state in {"different", "forked"} for peer in self.peers):
            return 1
        return 0 if self.ok else 3


class CheckCluster(Request[ClusterCheck], frozen=True, kw_only=True):
    """Compare the facts with those of the peers."""


@operation(
    "cluster.check",
    effect="read",
    runs_on="server",
    method="check_cluster",
    cli=(Cli("cluster check"),),
    http=("GET /v1/cluster/check",),
    serving=Serving(slow=True),
    steps=Steps(following="none"),
)
async def check_cluster(ctx: Context, request: CheckCluster) -> ClusterCheck:
    """Sync, then compare all facts with the other members or the hub."""
    from cortex.sync.ops.cluster import peer_probes  # imported late: a standalone server never needs it

    peers = [PeerCheck(node=name, **result) for name, result in sorted((await peer_probes.compare_facts(ctx)).items())]
    return ClusterCheck(ok=all(peer.state == "equal" for peer in peers), peers=peers)
