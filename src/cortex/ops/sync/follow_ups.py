"""What a hub still has to do about the entries that it received. It is stored, so that a crash cannot skip it."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from cortex.db.connect import Tx
from cortex.memory.replication.intake import SliceResult
from cortex.memory.state_records import FOLLOW_UPS, SyncFollowUp
from cortex.ops.context import Context
from cortex.ops.erasure import received
from cortex.ops.sync import forgotten_imports


def record_slice(tx: Tx, ctx: Context, peer: str, taken: SliceResult) -> None:
    """Record the facts to check, in the transaction that stores them."""
    if taken.versions or taken.imported:
        FOLLOW_UPS.write(tx, ctx.new_id(), SyncFollowUp(peer, taken.versions, taken.imported))


async def complete_follow_ups(ctx: Context, peer: str | None) -> int:
    """Do what is recorded for a peer, or for all peers. Return the number of facts erased."""
    recorded = await ctx.database.read(FOLLOW_UPS.read_all)
    due = {name: follow_up for name, follow_up in recorded.items() if peer in (None, follow_up.peer)}
    if not due:
        return 0
    # The hub has accepted the removals, so it also erases the versions by other authors.
    ctx = replace(ctx, caller=replace(ctx.caller, grant=replace(ctx.caller.grant, scope="admin")))
    erased = await received.complete_removals(ctx, {one for each in due.values() for one in each.versions})
    erased += await forgotten_imports.hold_back(ctx, [one for each in due.values() for one in each.imported])
    await ctx.database.write(partial(_delete, names=list(due)))
    return erased


def _delete(tx: Tx, names: Sequence[str]) -> None:
    for name in names:
        FOLLOW_UPS.delete(tx, name)
