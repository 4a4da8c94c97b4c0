"""What a hub still has to do about the entries that it received. It is stored, so that a crash cannot skip it."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from cortex.db.connect import Tx, query_value
from cortex.memory.erasure.erasure import ADOPTING_ACTOR, is_forgotten, would_be_forgotten
from cortex.memory.erasure.erasure_plan import plan_erasure
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.ops.erasure import received
from cortex.memory.state_records import FOLLOW_UPS, SyncFollowUp
from cortex.memory.versions import versions
from cortex.ops.context import Context
from cortex.sessions.learned.messages import omit_kept
from cortex.sync.exchange.messages import LogRange
from cortex.sync.ops.hub import forgotten_imports
from cortex.sync.replication.intake import SliceResult

_IS_LATER = (
    "SELECT 1 FROM revision AS own CROSS JOIN revision AS other WHERE own.fact_id = ? AND own.number = 1"
    " AND other.fact_id = ? AND other.number = 1 AND other.rev > own.rev AND (other.log = own.log OR ?)"
)


async def record_unlinked(ctx: Context, peer: str, part: LogRange) -> None:
    """Record the versions of a forgotten fact that the device had not received.

    No link may lead to them, so call this before the erasure is stored, while the text can still find them.
    """
    fact_ids = {str(leaf.subject) for leaf in part.leaves if leaf.kind == "erase" and leaf.actor != ADOPTING_ACTOR}
    if not fact_ids:
        return

    def plan(tx: Tx) -> SyncFollowUp:
        now = compute_effective_now(tx, ctx.now())
        latest = sorted(one for one in fact_ids if would_be_forgotten(tx, one) and _is_latest(tx, one, fact_ids, now))
        planned = plan_erasure(tx, latest, EVERYWHERE, now)
        erased = [one for one in planned.erased if one not in fact_ids]
        return SyncFollowUp(peer, awaited=latest, erased=erased, ended=planned.shadowed)

    follow_up = await ctx.database.read(plan)
    if follow_up.erased or follow_up.ended:
        await ctx.database.write(partial(FOLLOW_UPS.write, key=follow_up.awaited[0], value=follow_up))


def record_slice(tx: Tx, ctx: Context, peer: str, taken: SliceResult) -> None:
    """Record the facts to check, in the transaction that stores them."""
    if taken.versions or taken.imported:
        FOLLOW_UPS.write(tx, ctx.new_id(), SyncFollowUp(peer, taken.versions, taken.imported))


async def complete_follow_ups(ctx: Context, peer: str | None) -> int:
    """Do what is recorded for a peer, or for all peers. Return the number of facts erased."""
    due = await ctx.database.read(partial(_read_due, peer=peer))
    if not due:
        return 0
    # The hub has accepted the removals, so it also erases the versions by other authors.
    ctx = replace(ctx, caller=replace(ctx.caller, grant=replace(ctx.caller.grant, scope="admin")))
    erased = 0
    for follow_up in due.values():
        # The plan preceded the peer's entries, which may have flagged a learned fact to be kept.
        remaining = await ctx.database.read(partial(omit_kept, fact_ids=follow_up.erased))
        erased += await received.remove_versions(ctx, remaining, follow_up.ended)
    erased += await received.complete_removals(ctx, {one for each in due.values() for one in each.versions})
    erased += await forgotten_imports.hold_back(ctx, [one for each in due.values() for one in each.imported])
    await ctx.database.write(partial(_delete, names=list(due)))
    return erased


def _is_latest(tx: Tx, fact_id: str, erased: set[str], now: str) -> bool:
    """Check for an entry's last version. A device also erases inferred ones, whose other lines are not forgotten.

    A later version from another device counts only if it is `erased` too. The device may not have received it.
    """
    if versions.is_current(tx, fact_id, now):
        return True
    others = versions.list_same_entry(tx, fact_id)
    return bool(others) and not any(query_value(tx, _IS_LATER, (fact_id, one, one in erased)) for one in others)


def _read_due(tx: Tx, peer: str | None) -> dict[str, SyncFollowUp]:
    return {
        name: each
        for name, each in FOLLOW_UPS.read_all(tx).items()
        if peer in (None, each.peer) and all(is_forgotten(tx, one) for one in each.awaited)
    }


def _delete(tx: Tx, names: Sequence[str]) -> None:
    for name in names:
        FOLLOW_UPS.delete(tx, name)
