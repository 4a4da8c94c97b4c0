"""How operations reach the running member of a cluster, which lies in a higher layer."""

from typing import Protocol

from cortex.ops.node_state.cluster import ClusterStatus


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
