"""`cortex doctor --repair-clock`, which resets the ledger's time after the clock was set far ahead."""

import asyncio
from functools import partial
from typing import Annotated

from msgspec import Meta, structs

from cortex.base import limits, times
from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.errors import ClockAhead
from cortex.ledger import chain, verified_state
from cortex.memory.state_records import HUB_INFO
from cortex.ops.context import Context
from cortex.ops.operation import Access, Request, Serving, operation
from cortex.sync.exchange import heads
from cortex.sync.exchange.messages import Probe, SyncMessage
from cortex.sync.state import hub_state


class RepairedClock(Result, frozen=True, kw_only=True):
    """The result of the repair. `repaired` is false if the ledger was not ahead of the clock."""

    repaired: bool
    facts: Annotated[int, Meta(description="The number of facts that were recorded again with the correct time.")]


class RepairClock(Request[RepairedClock], frozen=True, kw_only=True):
    """Repair a ledger that is dated in the future."""


@operation(
    "node.repair_clock",
    effect="write",
    runs_on="machine",
    order="local",
    file="needed",
    method="repair_clock",
    http=("POST /v1/doctor/clock",),
    access=Access(scope="admin"),
    serving=Serving(slow=True),
)
async def repair_clock(ctx: Context, request: RepairClock) -> RepairedClock:
    """Repair a ledger that is dated in the future.

    Starts a new log at this machine's current time.
    """
    from cortex.sync.replication import clock_repair  # imported late for fast start-up

    for name, reply in (await ctx.sync.ask_peers(SyncMessage(node="", at=ctx.now(), probe=Probe()))).items():
        if isinstance(reply, SyncMessage):
            gap_seconds = abs(times.to_micros(reply.at) - times.to_micros(ctx.now())) / 1_000_000
            if gap_seconds > limits.CLOCK_STEP_SECONDS:
                raise ClockAhead(f"the clocks disagree: {ctx.now()} here, {reply.at} on {name}", "correct them first")
    await ctx.sync.sync_now(ctx.progress)  # The repair needs the other nodes' edits.
    key = await ctx.database.read(partial(hub_state.read_limits, settings=ctx.settings))
    actor = (key and key.agent) or ctx.caller.actor

    def find_cuts(tx: Tx) -> dict[str, int]:
        return clock_repair.find_cuts(tx, ctx.now(), _count_shared(tx, ctx))

    def repair(tx: Tx) -> int | None:
        return clock_repair.repair_clock(tx, ctx.node_key, find_cuts(tx), now=ctx.now(), actor=actor)

    cuts = await ctx.database.read(find_cuts)
    # Clear the verified state before the write, in case of a crash. Clear it again afterwards, in case a verification
    # ran in between.
    await _forget_verified(ctx, cuts)
    facts = await ctx.database.write(repair)
    await _forget_verified(ctx, cuts)
    ctx.semantic_index.on_commit()
    await ctx.sync.sync_now(ctx.progress)
    return RepairedClock(repaired=facts is not None, facts=facts or 0)


def _count_shared(tx: Tx, ctx: Context) -> dict[str, int]:
    """Count each origin's entries that others may have. With devices, members or witnesses, all entries count."""
    if ctx.settings.witnesses or hub_state.list_devices(tx) or query_value(tx, "SELECT cluster FROM member"):
        return {log.origin: log.size for log in chain.list_logs(tx)}
    info = HUB_INFO.read(tx)
    return {} if info is None else {origin: heads.parse_size(head) for origin, head in info.have.items()}


async def _forget_verified(ctx: Context, cuts: dict[str, int]) -> None:
    def drop(state: verified_state.VerifiedState) -> verified_state.VerifiedState:
        return structs.replace(state, logs=[log for log in state.logs if log.origin not in cuts])

    if cuts:
        await asyncio.to_thread(verified_state.update, ctx.settings.home, ctx.database.path, drop)
