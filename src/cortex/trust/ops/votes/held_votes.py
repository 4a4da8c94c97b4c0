"""Looks up the existing votes on a fact, so that an operation does not overwrite one."""

from typing import Any

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.ops.context import Context
from cortex.trust.ops.votes import ballots, fact_votes
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.votes import vote_target

_CURRENT_VOTES = "SELECT agent, vote FROM vote_current WHERE fact = ? AND digest = ?"


async def read_held_votes(ctx: Context, fact_id: str) -> dict[str, int]:
    """Return each agent's vote on a fact's newest revision. A withdrawn vote is 0.

    A device asks its hub, and raises Unavailable if the hub is unreachable.
    """
    if (hub := ballots.find_hub_loop(ctx)) is not None:
        response: Any = await hub.run_operation(ctx, fact_votes.read, ReadVotes(id=fact_id, limit=limits.PAGE_MAX))
        return {vote.agent: vote.vote for vote in response.votes}

    def read(tx: Tx) -> dict[str, int]:
        target = vote_target.find_target(tx, fact_id, ctx.reach, retracted=True)
        rows: Any = tx.execute(_CURRENT_VOTES, (target.fact, target.digest))
        return dict(rows)

    return await ctx.database.read(read)
