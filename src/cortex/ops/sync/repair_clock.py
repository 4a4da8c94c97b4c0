"""`cortex doctor --repair-clock`: going on at the true time after writes under a clock that was far ahead."""

from functools import partial
from typing import Annotated

from msgspec import Meta, Struct

from cortex import limits, times
from cortex.errors import ClockAhead
from cortex.ledger.exchange.messages import Probe, SyncMessage
from cortex.ops.context import Context
from cortex.ops.operation import Request, operation
from cortex.ops.sync import write_guard


class RepairedClock(Struct, frozen=True, kw_only=True):
    """`repaired` is false if the ledger was not ahead of the clock."""

    repaired: bool
    facts: Annotated[int, Meta(description="Facts that were recorded again at the true time.")]


class RepairClock(Request[RepairedClock], frozen=True, kw_only=True):
    """Repair a ledger that is dated in the future."""


@operation(
    "node.repair_clock",
    effect="write",
    order="local",
    file="needed",
    method="repair_clock",
    http=("POST /v1/doctor/clock",),
    scope="admin",
    slow=True,
)
async def repair_clock(ctx: Context, request: RepairClock) -> RepairedClock:
    """Continue a ledger that is dated in the future under a new origin at this machine's time."""
    from cortex.memory.replication import clock_repair  # a single node never loads the exchange

    for name, reply in (await ctx.sync.ask_peers(SyncMessage(node="", at=ctx.now(), probe=Probe()))).items():
        if isinstance(reply, SyncMessage):
            gap_seconds = abs(times.micros(reply.at) - times.micros(ctx.now())) / 1_000_000
            if gap_seconds > limits.CLOCK_STEP_SECONDS:
                raise ClockAhead(f"the clocks disagree: {ctx.now()} here, {reply.at} on {name}", "set them first")
    await ctx.sync.sync_now(ctx.progress)  # the repair has to know the edits of other nodes
    key = await ctx.database.read(partial(write_guard.read_limits, settings=ctx.settings))
    actor = (key and key.agent) or ctx.caller.actor
    facts = await ctx.database.write(partial(clock_repair.repair_clock, key=ctx.node_key, now=ctx.now(), actor=actor))
    ctx.semantic_index.committed()
    await ctx.sync.sync_now(ctx.progress)
    return RepairedClock(repaired=facts is not None, facts=facts or 0)
