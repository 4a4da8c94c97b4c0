"""Signs votes locally if the agent's private key is on this machine. The server never sees the key."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from msgspec import structs

from cortex.base import ids, times
from cortex.base.system import files
from cortex.errors import Corrupt, CortexError
from cortex.ledger.encoding import compute_fact_digest
from cortex.memory.ops.facts.read import FactView, ShowFact
from cortex.ops import fields
from cortex.ops.operation import Request
from cortex.trust.ops.agents.agents import ListAgents
from cortex.trust.ops.votes import ballots, vote_checker
from cortex.trust.ops.votes.ballots import CastVote, CastVotes, CountedVote, CountedVotes
from cortex.trust.ops.votes.history_and_proofs import ProveVote
from cortex.trust.ops.votes.vote_checker import NewVote
from cortex.trust.votes import events
from cortex.trust.votes.events import Ballot
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.keyring import EventSigner, make_signer, sign
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.votes.receipts.receipt import AgentReceipt


@dataclass(frozen=True)
class LocalSigner:
    """The home folder that holds the signing keys, the default agent, and a function that calls the server."""

    home: Path
    agent: str | None
    call: Callable[[Request[Any]], Awaitable[Any]]

    async def fetch_origin(self) -> str | None:
        """Return the origin of the server's vote ledger, or None if it has no such log yet."""
        origin: str | None = (await self.call(ListAgents(limit=1))).origin
        return origin


async def cast(local: LocalSigner, request: CastVote) -> CountedVote | None:
    """Cast a vote with a local signing key. Return None if the agent has none, so that the server signs instead."""
    if request.key is not None:
        key = await asyncio.to_thread(vote_checker.load_key_file, request.key, request.agent)
        origin = await local.fetch_origin()
        keys = {key.name: key}
        request = structs.replace(request, key=None, agent=key.name)
    else:
        origin, keys = await _find_local_keys(local, [request])
    if origin is None:
        return None
    signed = await _sign_vote(local, origin, request, keys)
    return await keep_receipt(local, await local.call(signed), signed)


async def cast_batch(local: LocalSigner, request: CastVotes) -> CountedVotes | None:
    origin, keys = await _find_local_keys(local, request.votes)
    if origin is None:
        return None
    signed = [await _sign_vote(local, origin, vote, keys) for vote in request.votes]
    counted: CountedVotes = await local.call(CastVotes(votes=signed))
    return CountedVotes(votes=[await keep_receipt(local, *pair) for pair in zip(counted.votes, signed, strict=True)])


async def _find_local_keys(local: LocalSigner, votes: Sequence[NewVote]) -> tuple[str | None, dict[str, EventSigner]]:
    names = {name for vote in votes if vote.ballot is None and (name := vote.agent or local.agent) is not None}
    if not names or await asyncio.to_thread(files.stat_or_none, local.home / "agents") is None:
        return None, {}
    origin = await local.fetch_origin()
    return origin, {} if origin is None else await asyncio.to_thread(load_keys, local.home, origin, names)


def load_keys(home: Path, origin: str, names: set[str]) -> dict[str, EventSigner]:
    places = {name: agent_keys.get_agent_path(home, origin, name) for name in names}
    return {
        name: make_signer(agent_keys.load(place, name, origin), "agent", place)
        for name, place in places.items()
        if files.stat_or_none(place) is not None
    }


async def _sign_vote(local: LocalSigner, origin: str, vote: Any, keys: dict[str, EventSigner]) -> Any:
    """Add a signed ballot to the vote. Return it unchanged if it has a ballot or its agent has no local key."""
    key = keys.get(vote.agent or local.agent or "")
    if key is None or vote.ballot is not None:
        return vote
    if (earlier := await asyncio.to_thread(repeat_ballot, local.home, origin, key.name, vote)) is not None:
        return earlier
    shown: FactView = await local.call(ShowFact(id=vote.id))
    _check_digest(shown)
    return sign_ballot(vote, key, origin, shown.id, shown.entry.digest, shown.actor)


def repeat_ballot(home: Path, origin: str, name: str, vote: NewVote) -> NewVote | None:
    """Attach the ballot used earlier with this vote_id, so that a retry counts once. Return None for a new vote."""
    before = _find_earlier_receipt(home, origin, name, vote)
    if before is None:
        return None
    return structs.replace(
        vote, agent=None, vote_id=None, ballot=before.ballot, sig=before.sig, salt=before.salt or None
    )


def sign_ballot(vote: NewVote, key: EventSigner, origin: str, fact_id: str, digest: str, author: str) -> NewVote:
    salt_bytes = os.urandom(16) if vote.reason is not None else None
    at = times.now()
    event = Ballot(
        agent=key.name,
        at=at,
        author=author,
        fact=fact_id,
        fact_digest=digest,
        id=vote.vote_id or ids.uuid7(times.to_micros(at)),
        key=key.public,
        log=origin,
        reason_digest=None if salt_bytes is None else events.compute_reason_digest(salt_bytes, vote.reason or "").hex(),
        v=events.VERSION,
        vote=vote.vote,
    )
    return structs.replace(
        vote,
        id=fact_id,
        agent=None,
        vote_id=None,
        ballot=structs.asdict(event),
        sig=sign(event, key).sigs[0].hex(),
        salt=None if salt_bytes is None else salt_bytes.hex(),
    )


def _find_earlier_receipt(home: Path, origin: str, name: str, vote: NewVote) -> AgentReceipt | None:
    if vote.vote_id is None:
        return None
    receipt = receipt_file.read_latest(agent_keys.get_receipts_path(home, origin, name), vote.vote_id).get(vote.vote_id)
    if receipt is None or not str(receipt.ballot["fact"]).endswith(vote.id) or receipt.ballot["vote"] != vote.vote:
        return None
    return receipt if (receipt.reason or None) == vote.reason else None


def _check_digest(shown: FactView) -> None:
    """Raise Corrupt if the fact text from the server does not match the digest that would be signed."""
    if (
        compute_fact_digest(bytes.fromhex(shown.entry.salt), fields.as_stored(shown).values()).hex()
        != shown.entry.digest
    ):
        raise Corrupt(
            f"the server's text of fact {shown.id} does not match its ledger",
            "do not vote on it, and run `cortex ledger verify` on the server",
        )


async def keep_receipt(local: LocalSigner, counted: CountedVote, signed: NewVote) -> CountedVote:
    """Save the receipt of a locally signed vote, with the log's inclusion promise and proof. Return the result."""
    if signed.ballot is None or counted.queued:
        return counted
    try:
        proof = await local.call(ProveVote(vote=counted.vote_id, text=False))
        receipt = AgentReceipt.from_leaf(proof.leaf.encode(), promise=counted.promise, proof=proof.proof)
        salt = None if signed.salt is None else bytes.fromhex(signed.salt)
        place = agent_keys.get_receipts_path(local.home, counted.origin, counted.agent)
        await asyncio.to_thread(
            ballots.save_receipt, place, receipt.with_reason(signed.reason, salt), again=counted.repeated
        )
    except CortexError as error:
        # The vote is already in the log, so failing to save its receipt is only a note, not an error.
        notes = [*counted.notes, f"cannot save the receipt: {error.message}"]
        return structs.replace(counted, notes=notes)
    return counted
