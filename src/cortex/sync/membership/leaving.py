"""Leaving a cluster and removing a member. Both work from any process, whether or not the member is running."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import aclosing

from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden, NotFound, Unavailable
from cortex.ops.context import Context
from cortex.sync.consensus import lifecycle
from cortex.sync.membership import peers, tables
from cortex.sync.membership.client import SLOW_CALL_SECONDS, MemberClient
from cortex.sync.membership.folder import MemberFolder
from cortex.sync.membership.messages import Heartbeat, decode_message
from cortex.sync.membership.roster import Roster, RosterEntry
from cortex.sync.ops.cluster.membership import LeaveCluster
from cortex.sync.ops.cluster.status import read_stored_status
from cortex.sync.state.cluster import MembershipChange
from cortex.trust.votes import checkpoint_signing

# etcd allows membership changes only after its members have been connected for five seconds.
PATIENCE_SECONDS = 15
RETRY_SECONDS = 0.3

_MAJORITY_HINT = (
    "this needs a majority of the members; if the majority is permanently lost, see --force in docs/guides/cluster.md"
)
_FROZEN_NOTE = (
    "the vote ledger stays with the cluster; to vote in this database on its own, run `cortex vote-ledger init`"
)
_FORCED_NOTE = (
    "the other members were not notified: if they are still running, run `cluster leave --node-id` on one of them to "
    "remove this node"
)


async def leave_cluster(ctx: Context, request: LeaveCluster) -> MembershipChange:
    folder = MemberFolder(ctx.settings)
    if request.force:
        return await _leave_by_force(ctx, folder, request.node_id)
    roster = folder.read_roster()
    own = roster.get_entry(folder.read_own_id())
    leaver = own if request.node_id in {None, own.node} else roster.find_member(request.node_id or "")
    if leaver is None:
        raise NotFound(f"unknown member {request.node_id}", "run `cortex cluster nodes` to list the members")
    remaining = [member for member in roster.members if member != leaver]
    if remaining and not leaver.removed:
        async with aclosing(MemberClient(folder)) as client:
            await _request_removal(ctx, client, roster, own, leaver)
    if leaver == own:
        notes = await _detach_here_or_in_member(ctx, folder, freeze_votes=bool(remaining))
    else:
        notes = [f"{leaver.node} can no longer connect; run `cortex cluster leave` on it to make it a single node"]
    names = [member.node for member in remaining]
    return MembershipChange(change="left", cluster=roster.cluster, node=leaver.node, members=names, notes=notes)


async def detach_database(ctx: Context, folder: MemberFolder, *, freeze_votes: bool) -> list[str]:
    """Make the database standalone. `freeze_votes` stops it from forking a log that the cluster continues."""

    def clear(tx: Tx) -> None:
        tables.clear_membership(tx)
        if freeze_votes:
            checkpoint_signing.mark_restored(tx, restored=True)

    await ctx.database.write(clear)
    await lifecycle.detach(ctx)
    folder.delete()
    return [
        "this database is a single node again, with all its facts and votes",
        *([_FROZEN_NOTE] if freeze_votes else []),
    ]


async def _leave_by_force(ctx: Context, folder: MemberFolder, node: str | None) -> MembershipChange:
    stored = await ctx.database.read(read_stored_status)
    if node not in {None, stored.node}:
        raise Conflict("--force can remove only this node", f"omit --force to remove {node}")
    notes = [*await _detach_here_or_in_member(ctx, folder, freeze_votes=False), _FORCED_NOTE]
    return MembershipChange(
        change="left", cluster=stored.cluster or "", node=stored.node or "", members=[], notes=notes
    )


async def _request_removal(
    ctx: Context, client: MemberClient, roster: Roster, own: RosterEntry, leaver: RosterEntry
) -> None:
    helpers = sorted((member for member in roster.members if member != leaver), key=lambda member: member != own)
    if roster.forming:
        if leaver.node == roster.first_node:
            raise Conflict(f"{leaver.node} is still forming the cluster", "let the others leave first, or use --force")
        helpers = [member for member in helpers if member.node == roster.first_node]
    try:
        if leaver == own:
            await _hand_over_data(ctx, client, roster, helpers)
        await _retry(lambda: client.call_any(helpers, "remove", leaver.id))
    except Forbidden:
        if leaver != own:  # When this node is leaving, Forbidden means that it was already removed.
            raise


async def _hand_over_data(ctx: Context, client: MemberClient, roster: Roster, others: list[RosterEntry]) -> None:
    """Wait until another member has all the facts and votes in this database."""
    progress = await ctx.database.read(lambda tx: tables.read_progress(tx, roster))

    async def check_handed_over() -> None:
        theirs = decode_message(await client.call_any(others, "progress"), Heartbeat)
        if missing := peers.count_missing_facts(theirs, [progress]):
            await ctx.sync.confirm_changes()
            raise Unavailable(
                f"{missing} ledger entries exist only on this node", "run `cortex cluster check` for details"
            )
        if theirs.votes < progress.votes:
            raise Unavailable(
                "the other members have not applied all votes yet", "run `cortex cluster status` for details"
            )

    await _retry(check_handed_over)


async def _retry(attempt: Callable[[], Awaitable[object]]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            await attempt()
            return
        except Unavailable as error:
            if time.monotonic() > deadline:
                raise Unavailable(error.message, error.hint or _MAJORITY_HINT) from None
        await asyncio.sleep(RETRY_SECONDS)


async def _detach_here_or_in_member(ctx: Context, folder: MemberFolder, *, freeze_votes: bool) -> list[str]:
    """Detach the database. If the member is running, ask its process to stop and do the detaching."""
    with folder.try_lock() as locked:
        if locked:
            return await detach_database(ctx, folder, freeze_votes=freeze_votes)
    own = folder.read_roster().get_entry(folder.read_own_id())
    async with aclosing(MemberClient(folder)) as client:
        return decode_message(await client.call(own, "detach", freeze_votes, SLOW_CALL_SECONDS), list[str])
