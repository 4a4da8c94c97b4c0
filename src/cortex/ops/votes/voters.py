"""The names under which the holder of an API key votes, if it matters who they are."""

from collections.abc import Sequence

from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError
from cortex.memory import vote_target
from cortex.memory.admission import policy
from cortex.memory.audience import HOLDER_ID_CHARS
from cortex.ops.agent_names import add_suffix, format_suffix
from cortex.ops.context import Context
from cortex.ops.node_state.api_key_records import IS_API_KEY
from cortex.ops.votes.vote_checker import NewVote

_HAS_CAST = "SELECT 1 FROM vote_ledger WHERE event_id = ? AND agent_id = ?"


async def add_key_holder(ctx: Context, votes: Sequence[NewVote], names: list[str]) -> list[str]:
    """Add the holder of an unbound API key to the voters' names, for facts in reviewed projects.

    A signed ballot keeps its name, so it counts for no person unless its agent is bound to the sender's API key.
    """
    grant = ctx.caller.grant
    if grant.key is None or grant.agent is not None:
        return names

    def rename(tx: Tx) -> list[str]:
        if not policy.has_reviewed(tx):
            return names
        return [_choose_name(ctx, tx, vote, name) for vote, name in zip(votes, names, strict=True)]

    return await ctx.database.read(rename) if _may_matter(ctx) else names


def _may_matter(ctx: Context) -> bool:
    return ctx.database.try_read_cached(policy.has_reviewed) is not False


def build_key_suffix(tx: Tx, key_name: str) -> str:
    """Use the id of the first key with this name, so that replacing a key keeps its agents."""
    first_id = query_value(tx, f"SELECT min(id) FROM api_key WHERE name = ? AND {IS_API_KEY}", (key_name,))
    return format_suffix(key_name, str(first_id)[-HOLDER_ID_CHARS:])


def _choose_name(ctx: Context, tx: Tx, vote: NewVote, name: str) -> str:
    grant = ctx.caller.grant
    try:
        target = vote_target.find_target(tx, vote.id, ctx.reach, retracted=True)
    except CortexError:
        return name  # the vote's own check reports this
    if not policy.is_reviewed(tx, target.project):
        return name
    if vote.ballot is not None:
        grant.check_agent(name)
        return name
    if grant.sign_in is not None or query_value(tx, _HAS_CAST, (vote.vote_id, name)):
        return name
    return add_suffix(name, build_key_suffix(tx, str(grant.key_name)))
