"""A person's votes, as the review casts them."""

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any

from cortex import limits
from cortex.db.connect import Tx, value
from cortex.errors import Forbidden, Invalid, Unavailable
from cortex.memory import vote_target
from cortex.ops.agents.persons import is_person
from cortex.ops.context import Context
from cortex.ops.votes import ballots, fact_votes
from cortex.ops.votes.ballots import CountedVote
from cortex.ops.votes.fact_votes import ReadVotes
from cortex.ops.votes.vote_checker import NewVote

__all__ = ["cast_person_votes", "is_person"]

_CURRENT_VOTE = "SELECT vote FROM vote_current WHERE fact = ? AND digest = ? AND agent = ?"


async def cast_person_votes(
    ctx: Context, votes: Mapping[str, int], *, notes: list[str] | None = None
) -> dict[str, int]:
    """Cast 1, -1 or 0 on each fact as the person, and return their previous vote on each (0 for none).

    The person becomes trusted in the same transaction. Sentences that they should read, such as that one, are appended
    to `notes`. Raises Locked or Forbidden if the admin key is needed and
    cannot be used; nothing is cast then.
    """
    if not is_person(ctx):
        raise Forbidden("only a person can cast this vote", "use the command line, `cortex ui` or an admin API key")
    if wrong := [vote for vote in votes.values() if vote not in {1, -1, 0}]:
        raise Invalid(f"invalid vote {wrong[0]!r}", "pass 1, -1 or 0")
    previous = await _read_previous(ctx, list(votes))
    # Withdrawing no vote is skipped. A repeated vote is cast again, since the earlier one may have had no weight.
    changes: dict[str, Any] = {fact: vote for fact, vote in votes.items() if vote or previous[fact] != 0}
    waiting = (NewVote(id=fact, vote=vote) for fact, vote in changes.items())
    counted: list[CountedVote] = []
    while batch := list(islice(waiting, limits.VOTES_BATCH_MAX)):
        counted += await ballots.cast_here_or_at_hub(ctx, batch, needs_trust=True)
    if notes is not None:
        notes += dict.fromkeys(note for vote in counted for note in vote.notes if note not in ballots.ADVICE)
    return {fact: vote or 0 for fact, vote in previous.items()}


async def _read_previous(ctx: Context, facts: Sequence[str]) -> dict[str, int | None]:
    """The person's current vote on each fact; None if it is on a hub that does not answer."""

    def read(tx: Tx) -> dict[str, int | None]:
        targets = {fact: vote_target.find_target(tx, fact, ctx.reach) for fact in facts}
        rows: Any = {
            fact: value(tx, _CURRENT_VOTE, (on.fact, on.digest, ctx.caller.actor)) for fact, on in targets.items()
        }
        return {fact: vote or 0 for fact, vote in rows.items()}

    previous = await ctx.database.read(read)
    if (hub := ballots.find_hub_loop(ctx)) is None:
        return previous
    previous = dict.fromkeys(facts)
    for fact in facts:
        try:
            held: Any = await hub.run_operation(ctx, fact_votes.read, ReadVotes(id=fact, limit=limits.PAGE_MAX))
        except Unavailable:
            break  # the votes wait on this device until the hub is back
        previous[fact] = next((vote.vote for vote in held.votes if vote.agent == ctx.caller.actor), 0)
    return previous
