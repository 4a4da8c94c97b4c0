"""The entry points for the cluster operations. `app` imports this module when the first of them runs."""

from contextlib import aclosing

from msgspec import structs

from cortex.errors import CortexError
from cortex.ops.context import Context
from cortex.sync.etcd import program
from cortex.sync.membership.client import MemberClient
from cortex.sync.membership.folder import MemberFolder
from cortex.sync.membership.joining import create_token, init_cluster, join_cluster
from cortex.sync.membership.leaving import leave_cluster
from cortex.sync.membership.messages import decode_message
from cortex.sync.state.cluster import ClusterStatus

__all__ = ["create_token", "fetch_status", "init_cluster", "join_cluster", "leave_cluster"]


async def fetch_status(ctx: Context, stored: ClusterStatus) -> ClusterStatus:
    """Fetch the status from the running member. If that fails, return `stored` with the reasons as warnings."""
    folder = MemberFolder(ctx.settings)
    warnings = list(stored.warnings)
    try:
        roster = folder.read_roster()
        async with aclosing(MemberClient(folder)) as client:
            try:
                answer = await client.call(roster.get_entry(folder.read_own_id()), "status")
                return decode_message(answer, ClusterStatus)
            except CortexError as error:
                warnings.append(error.message)
        if not roster.etcd_endpoints:
            program.find_etcd(ctx.settings)
    except CortexError as error:
        warnings.append(str(error))
    return structs.replace(stored, warnings=warnings)
