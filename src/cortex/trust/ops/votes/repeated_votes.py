"""Votes that an agent cast on a proposal, and again after its admission. A resolution must score them only once.

Verifiers score every current vote of a tally, so the earlier of the two ballots has to be withdrawn. The server does
that only for an agent whose signing key it holds, since a ballot with an agent's own key must be the agent's request.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from cortex.db.connect import Tx
from cortex.ops.context import Context
from cortex.trust.ops.votes.vote_checker import SigningKey, load_signing_keys, store_reason
from cortex.trust.votes import vote_target
from cortex.trust.votes.events import Ballot, FactResolved, Signed, compute_reason_digest
from cortex.trust.votes.keys.keyring import sign
from cortex.trust.votes.vote_target import VoteTarget

_REASON = "withdrawn by the server, because the same vote after the admission is scored instead"
_SCORED = "SELECT agent, vote FROM vote_current WHERE fact = ? AND digest = ? AND vote <> 0 AND NOT own"
_CUSTODY = "SELECT DISTINCT custody FROM vote_key WHERE agent = ? AND ended IS NULL"


def list_repeated(tx: Tx, target: VoteTarget) -> dict[bytes, list[str]]:
    """Return the agents that have repeated their vote in a later tally, by the digest of the earlier one."""
    later: set[Any] = set()
    repeated = {}
    for digest in (target.digest, *vote_target.list_proposal_digests(tx, target)):
        votes = set(tx.execute(_SCORED, (target.fact, digest)))
        repeated[digest] = sorted(str(agent) for agent, _ in votes & later)
        later |= votes
    return repeated


async def load_held_keys(ctx: Context, fact_id: str) -> dict[str, SigningKey]:
    """Return the signing keys that the server holds for the agents that have repeated a vote on a fact."""

    def select(tx: Tx) -> list[str]:
        repeated = list_repeated(tx, vote_target.find_target(tx, fact_id, ctx.reach))
        agents = {agent for agents in repeated.values() for agent in agents}
        return [agent for agent in agents if tx.execute(_CUSTODY, (agent,)).fetchall() == [("server",)]]

    return await load_signing_keys(ctx, await ctx.database.read(select), None)


def sign_withdrawals(
    ctx: Context, resolution: FactResolved, author: str, keys: Mapping[str, SigningKey], salt: bytes
) -> list[Signed]:
    """Withdraw the agents' votes from the tally that is about to be resolved."""
    common: dict[str, Any] = {name: getattr(resolution, name) for name in ("at", "fact", "fact_digest", "log", "v")}
    common |= {"author": author, "reason_digest": compute_reason_digest(salt, _REASON).hex(), "vote": 0}
    return [
        sign(Ballot(agent=agent, id=ctx.new_id(), key=key.signer.public, **common), key.signer)
        for agent, key in keys.items()
    ]


def store_reasons(tx: Tx, signed: Sequence[Signed], salt: bytes) -> None:
    for ballot in (each.event for each in signed if isinstance(each.event, Ballot)):
        store_reason(tx, ballot.id, ballot.fact, salt, _REASON)
