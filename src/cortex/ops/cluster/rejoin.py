"""The operation that ends a fork: a copy of a file, with its key, was written to as if it were the original."""

import asyncio
from functools import partial

from msgspec import Struct, structs

from cortex.errors import CortexError
from cortex.ledger import verified_state
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, operation


class RejoinedLog(Struct, frozen=True, kw_only=True):
    """A forked origin, how many entries both histories share, and how many were stored again."""

    origin: str
    common: int
    stored_again: int


class Rejoined(Struct, frozen=True, kw_only=True):
    """The forks that were ended, if any."""

    logs: list[RejoinedLog]
    notes: list[str] = []


class RejoinCluster(Request[Rejoined], frozen=True, kw_only=True):
    """Adopt the peers' history of forked logs."""


@operation(
    "cluster.rejoin",
    effect="write",
    order="local",
    file="needed",
    method="rejoin_cluster",
    cli=(Cli("cluster rejoin"),),
    http=("POST /v1/cluster/rejoin",),
    scope="admin",
    slow=True,
)
async def rejoin_cluster(ctx: Context, request: RejoinCluster) -> Rejoined:
    """End a SPLIT_VIEW: take the peers' history, and store again what only this file has."""
    from cortex.memory.replication.rejoin import rejoin_log  # a single node never loads the exchange
    from cortex.ops.cluster import peer_probes  # as above

    logs, notes = [], []
    for origin, common in (await peer_probes.find_forks_to_give_up(ctx)).items():
        forget = partial(verified_state.update, ctx.settings.home, ctx.database.path, partial(_drop_log, origin))
        # Before, in case of a crash; and after, in case a verification ran meanwhile.
        await asyncio.to_thread(forget)
        count = await ctx.database.write(
            partial(rejoin_log, origin=origin, common=common, key=ctx.node_key, at=ctx.now(), actor=ctx.caller.actor)
        )
        if problem := await asyncio.to_thread(forget):
            notes.append(f"{problem}: run `cortex ledger accept`")
        logs.append(RejoinedLog(origin=origin, common=common, stored_again=count))
    for name, outcome in (await ctx.sync.sync_now(ctx.progress)).items():
        if isinstance(outcome, CortexError):
            notes.append(f"not yet in step with {name}: {outcome.message}")
    return Rejoined(logs=logs, notes=notes)


def _drop_log(origin: str, state: verified_state.VerifiedState) -> verified_state.VerifiedState:
    return structs.replace(state, logs=[log for log in state.logs if log.origin != origin])
