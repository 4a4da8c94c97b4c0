"""The operation that repairs a fork. Forks arise when a database is copied with its key and both copies get writes."""

import asyncio
from functools import partial

from msgspec import structs

from cortex.base.result import Result
from cortex.errors import CortexError
from cortex.ledger import verified_state
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Request, Serving, operation


class RejoinedLog(Result, frozen=True, kw_only=True):
    """A forked log, the number of entries that both histories share, and the number that were stored again."""

    origin: str
    common: int
    stored_again: int


class Rejoined(Result, frozen=True, kw_only=True):
    """The forks that were repaired, if any."""

    logs: list[RejoinedLog]
    notes: list[str] = []


class RejoinCluster(Request[Rejoined], frozen=True, kw_only=True):
    """Adopt the peers' history of forked logs."""


@operation(
    "cluster.rejoin",
    effect="write",
    runs_on="server_machine",
    order="local",
    file="needed",
    method="rejoin_cluster",
    cli=(Cli("cluster rejoin"),),
    http=("POST /v1/cluster/rejoin",),
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(slow=True),
)
async def rejoin_cluster(ctx: Context, request: RejoinCluster) -> Rejoined:
    """Repair a forked ledger (SPLIT_VIEW).

    Adopts the peers' history, then stores again the changes that only this database has.
    """
    from cortex.sync.ops.cluster import peer_probes
    from cortex.sync.replication.rejoin import rejoin_log  # imported late: only clusters need it

    logs = []
    notes = []
    for origin, common in (await peer_probes.find_forks_to_give_up(ctx)).items():
        forget = partial(verified_state.update, ctx.settings.home, ctx.database.path, partial(_drop_log, origin))
        # Clear the verified state twice: before the write in case of a crash, and after it in case a verification ran
        # meanwhile.
        await asyncio.to_thread(forget)
        count = await ctx.database.write(
            partial(rejoin_log, origin=origin, common=common, key=ctx.node_key, at=ctx.now(), actor=ctx.caller.actor)
        )
        if problem := await asyncio.to_thread(forget):
            notes.append(f"{problem}: run `cortex ledger accept`")
        logs.append(RejoinedLog(origin=origin, common=common, stored_again=count))
    for name, outcome in (await ctx.sync.sync_now(ctx.progress)).items():
        if isinstance(outcome, CortexError):
            notes.append(f"not yet in sync with {name}: {outcome.message}")
    return Rejoined(logs=logs, notes=notes)


def _drop_log(origin: str, state: verified_state.VerifiedState) -> verified_state.VerifiedState:
    return structs.replace(state, logs=[log for log in state.logs if log.origin != origin])
