"""Handing votes in again to a node, from receipts that lie on this machine and are kept up here."""

import asyncio
from typing import Any

from msgspec import structs

from cortex.errors import Corrupt, CortexError, IdConflict, Internal, NotFound, Unavailable
from cortex.ops import fields
from cortex.ops.client.vote_signing import LocalSigner
from cortex.ops.votes.ballots import CastVote, CountedVote
from cortex.ops.votes.history_and_proofs import ProofOfVote, ProveVote, ReadVoteHistory, VoteHistory
from cortex.ops.votes.resubmit import ResubmitTally, Resubmitted, ResubmitVotes, ballots_in_order, reason_of
from cortex.votes.receipts import receipt_file
from cortex.votes.receipts.comparison import HeldReceipt
from cortex.votes.receipts.receipt import AgentReceipt


async def resubmit(here: LocalSigner, request: ResubmitVotes) -> Resubmitted | None:
    """Hand in what the node's log lacks of these receipts; None where none are named, and the node looks at its own."""
    if not request.receipts:
        return None
    paths = [fields.path_of(name) for name in request.receipts]
    handed, present = ResubmitTally(), 0
    for held in await asyncio.to_thread(ballots_in_order, paths):
        proof = await _proof(here, held.receipt.id)
        if proof is not None and proof.leaf == held.receipt.leaf:
            present += 1
        else:
            await _hand_in(here, held, handed)
    return handed.report(paths, present)


async def _proof(here: LocalSigner, vote: str) -> ProofOfVote | None:
    """The entry of a vote; None where the log lacks it."""
    try:
        found: ProofOfVote = await here.call(ProveVote(vote=vote, text=False))
    except NotFound:
        return None
    return found


async def _hand_in(here: LocalSigner, held: HeldReceipt, handed: ResubmitTally) -> None:
    given: Any = held.receipt.ballot
    reason, salt = reason_of(held.receipt)
    try:
        ballot = CastVote(
            id=str(given.get("fact")),
            vote=given.get("vote"),
            ballot=given,
            sig=held.receipt.sig,
            reason=reason,
            salt=salt,
            allow_secret=True,  # it was let in once
        )
        counted: CountedVote = await here.call(ballot)
    except (Unavailable, Corrupt, Internal):
        raise  # none of the ballots could be handed in now
    except CortexError as error:
        anew = isinstance(error, IdConflict) and await _is_voted_anew(here, held.receipt)
        handed.leave(held.receipt, error, anew=anew)
        return
    handed.count(counted, without_reason=given.get("reason_digest") is not None and reason is None)
    proof = await _proof(here, counted.vote_id)
    if proof is not None:
        told = AgentReceipt.of_leaf(proof.leaf.encode(), promise=counted.promise, proof=proof.proof)
        again = structs.replace(told, reason=held.receipt.reason, salt=held.receipt.salt)
        await asyncio.to_thread(receipt_file.append, held.path, again)


async def _is_voted_anew(here: LocalSigner, receipt: AgentReceipt) -> bool:
    """Whether the agent cast another vote on the same fact under the id of this ballot."""
    cursor: str | None = None
    while True:
        page: VoteHistory = await here.call(ReadVoteHistory(fact=str(receipt.ballot.get("fact")), cursor=cursor))
        if any((vote.vote_id, vote.agent) == (receipt.id, receipt.ballot.get("agent")) for vote in page.entries):
            return True
        if page.next is None:
            return False
        cursor = page.next
