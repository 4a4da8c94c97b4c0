"""Rules for when a cluster member must catch up on votes, agents and keys before it runs an operation."""

from contextlib import suppress
from typing import Annotated, Literal

from msgspec import Meta, Struct

from cortex.errors import Unavailable
from cortex.ops import journal
from cortex.ops.context import Context
from cortex.ops.operation import Operation

# If a majority does not respond within this time, an admin request proceeds anyway. That is safe, because the write
# itself fails without a majority.
REFRESH_SECONDS = 1.0

Consistency = Annotated[
    Literal["local", "linearizable"],
    Meta(
        description="In a cluster, `linearizable` makes the read wait for every vote that any member has acknowledged."
    ),
]

# Votes are validated when they are applied, so they need no extra round trip to the cluster.
_VOTES = frozenset({"vote.cast", "vote.cast_batch"})


def is_linearizable(request: Struct) -> bool:
    return getattr(request, "consistency", None) == "linearizable"


async def catch_up_if_needed(ctx: Context, operation: Operation, request: Struct) -> None:
    """Catch up with the cluster before a linearizable read, or a change that may depend on another member's change."""
    if is_linearizable(request):
        await ctx.journal.catch_up()
    elif operation.order == "consensus" and operation.name not in _VOTES:
        await refresh_view(ctx)


async def refresh_view(ctx: Context) -> bool:
    """Catch up with the other cluster members if a majority responds in time. Return whether that succeeded."""
    if await ctx.database.read(journal.read_ordering) == "cluster":
        with suppress(Unavailable):
            await ctx.journal.catch_up(REFRESH_SECONDS)
            return True
    return False
