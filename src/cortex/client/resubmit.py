"""Resubmission of votes to a server from local receipts. The receipts are updated afterwards."""

import asyncio
from typing import Any

from msgspec import structs

from cortex.errors import Corrupt, CortexError, IdConflict, Internal, NotFound, Unavailable
from cortex.ops import fields
from cortex.ops.client.vote_signing import LocalSigner
from cortex.trust.ops.votes.ballots import CastVote, CountedVote
from cortex.trust.ops.votes.history_and_proofs import ProofOfVote, ProveVote, ReadVoteHistory, VoteHistory
from cortex.trust.ops.votes.resubmit import (
    ResubmitTally,
    Resubmitted,
    ResubmitVotes,
    extract_reason,
    list_ballots_in_order,
)
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.votes.receipts.comparison import HeldReceipt
from cortex.trust.votes.receipts.receipt import AgentReceipt


async def resubmit(local_signer: LocalSigner, request: ResubmitVotes) -> Resubmitted | None:
    """Submit the votes that the server's log lacks. Return None if there are no local receipts to submit from."""
    if not request.receipts:
        return None
    paths = [fields.parse_path(name) for name in request.receipts]
    tally = ResubmitTally()
    present = 0
    for stored in await asyncio.to_thread(list_ballots_in_order, paths):
        proof = await _fetch_proof(local_signer, stored.receipt.id)
        if proof is not None and proof.leaf == stored.receipt.leaf:
            present += 1
        else:
            await _resubmit_ballot(local_signer, stored, tally)
    return tally.build_report(paths, present)


async def _fetch_proof(local_signer: LocalSigner, vote: str) -> ProofOfVote | None:
    try:
        proof: ProofOfVote = await local_signer.call(ProveVote(vote=vote, text=False))
    except NotFound:
        return None
    return proof


async def _resubmit_ballot(local_signer: LocalSigner, stored: HeldReceipt, tally: ResubmitTally) -> None:
    signed_ballot: Any = stored.receipt.ballot
    reason, salt = extract_reason(stored.receipt)
    try:
        ballot = CastVote(
            id=str(signed_ballot.get("fact")),
            vote=signed_ballot.get("vote"),
            ballot=signed_ballot,
            sig=stored.receipt.sig,
            reason=reason,
            salt=salt,
            allow_secret=True,  # the vote's reason already passed the secret check
        )
        counted: CountedVote = await local_signer.call(ballot)
    except Unavailable, Corrupt, Internal:
        raise  # the other ballots would fail too
    except CortexError as error:
        was_recast = isinstance(error, IdConflict) and await _was_recast(local_signer, stored.receipt)
        tally.add_skipped(stored.receipt, error, replaced=was_recast)
        return
    tally.count(counted, without_reason=signed_ballot.get("reason_digest") is not None and reason is None)
    proof = await _fetch_proof(local_signer, counted.vote_id)
    if proof is not None:
        receipt = AgentReceipt.from_leaf(proof.leaf.encode(), promise=counted.promise, proof=proof.proof)
        updated = structs.replace(receipt, reason=stored.receipt.reason, salt=stored.receipt.salt)
        await asyncio.to_thread(receipt_file.append, stored.path, updated)


async def _was_recast(local_signer: LocalSigner, receipt: AgentReceipt) -> bool:
    """Check whether the agent cast another vote on the same fact with this ballot's id."""
    cursor: str | None = None
    while True:
        page: VoteHistory = await local_signer.call(
            ReadVoteHistory(fact=str(receipt.ballot.get("fact")), cursor=cursor)
        )
        if any((vote.vote_id, vote.agent) == (receipt.id, receipt.ballot.get("agent")) for vote in page.entries):
            return True
        if page.next is None:
            return False
        cursor = page.next
