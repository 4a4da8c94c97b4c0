"""Votes of agents whose private keys are on this machine: signed here, so that the node never knows the keys."""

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
from cortex.ledger.encoding import fact_digest
from cortex.ops import fields
from cortex.ops.agents.agents import ListAgents
from cortex.ops.facts.read import FactView, ShowFact
from cortex.ops.operation import Request
from cortex.ops.votes import ballots, vote_checker
from cortex.ops.votes.ballots import CastVote, CastVotes, CountedVote, CountedVotes
from cortex.ops.votes.history_and_proofs import ProveVote
from cortex.ops.votes.vote_checker import NewVote
from cortex.votes import events
from cortex.votes.events import Ballot
from cortex.votes.keys import agent_keys
from cortex.votes.keys.keyring import EventSigner, sign, signer
from cortex.votes.receipts import receipt_file
from cortex.votes.receipts.receipt import AgentReceipt


@dataclass(frozen=True)
class LocalSigner:
    """Where keys lie here, as whom this machine works, and the node that is asked."""

    home: Path
    agent: str | None
    call: Callable[[Request[Any]], Awaitable[Any]]

    async def origin(self) -> str | None:
        """The votes log of the node; None where it has none yet."""
        origin: str | None = (await self.call(ListAgents(limit=1))).origin
        return origin


async def cast(here: LocalSigner, request: CastVote) -> CountedVote | None:
    """Cast a vote with a key of this machine; None where there is none for its agent, so that the node signs."""
    if request.key is not None:
        key = await asyncio.to_thread(vote_checker.key_from_file, request.key, request.agent)
        origin, keys = await here.origin(), {key.name: key}
        request = structs.replace(request, key=None, agent=key.name)
    else:
        origin, keys = await _keys(here, [request])
    if origin is None:
        return None
    signed = await _signed(here, origin, request, keys)
    return await keep_receipt(here, await here.call(signed), signed)


async def cast_batch(here: LocalSigner, request: CastVotes) -> CountedVotes | None:
    """As `cast`, of several votes: those of agents without a key here are signed by the node."""
    origin, keys = await _keys(here, request.votes)
    if origin is None:
        return None
    signed = [await _signed(here, origin, vote, keys) for vote in request.votes]
    counted: CountedVotes = await here.call(CastVotes(votes=signed))
    return CountedVotes(votes=[await keep_receipt(here, *pair) for pair in zip(counted.votes, signed, strict=True)])


async def _keys(here: LocalSigner, asked: Sequence[NewVote]) -> tuple[str | None, dict[str, EventSigner]]:
    """The keys that agents of these votes have for themselves on this machine, for the log that is named."""
    names = {name for vote in asked if vote.ballot is None and (name := vote.agent or here.agent) is not None}
    if not names or await asyncio.to_thread(files.stat_or_none, here.home / "agents") is None:
        return None, {}
    origin = await here.origin()
    return origin, {} if origin is None else await asyncio.to_thread(load_keys, here.home, origin, names)


def load_keys(home: Path, origin: str, names: set[str]) -> dict[str, EventSigner]:
    """The keys that these agents have for themselves on this machine."""
    places = {name: agent_keys.agent_path(home, origin, name) for name in names}
    return {
        name: signer(agent_keys.load(place, name, origin), "agent", place)
        for name, place in places.items()
        if files.stat_or_none(place) is not None
    }


async def _signed(here: LocalSigner, origin: str, vote: Any, keys: dict[str, EventSigner]) -> Any:
    """The vote with its ballot, signed; as it is where no key for it is here."""
    key = keys.get(vote.agent or here.agent or "")
    if key is None or vote.ballot is not None:
        return vote
    if (earlier := await asyncio.to_thread(repeat_ballot, here.home, origin, key.name, vote)) is not None:
        return earlier
    shown: FactView = await here.call(ShowFact(id=vote.id))
    _check_digest(shown)
    return sign_ballot(vote, key, origin, shown.id, shown.entry.digest, shown.actor)


def repeat_ballot(home: Path, origin: str, name: str, vote: NewVote) -> NewVote | None:
    """The vote with the ballot that it had before under its vote_id, so that it counts once; None if it is new."""
    before = _before(home, origin, name, vote)
    if before is None:
        return None
    return structs.replace(
        vote, agent=None, vote_id=None, ballot=before.ballot, sig=before.sig, salt=before.salt or None
    )


def sign_ballot(vote: NewVote, key: EventSigner, origin: str, fact_id: str, digest: str, author: str) -> NewVote:
    """The vote with a new ballot for the votes log `origin`, on the text with this digest."""
    salt_bytes = os.urandom(16) if vote.reason is not None else None
    at = times.now()
    event = Ballot(
        agent=key.name,
        at=at,
        author=author,
        fact=fact_id,
        fact_digest=digest,
        id=vote.vote_id or ids.uuid7(times.micros(at)),
        key=key.public,
        log=origin,
        reason_digest=None if salt_bytes is None else events.reason_digest(salt_bytes, vote.reason or "").hex(),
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


def _before(home: Path, origin: str, name: str, vote: NewVote) -> AgentReceipt | None:
    """The receipt of the same vote, where it was cast before under its vote_id."""
    if vote.vote_id is None:
        return None
    found = receipt_file.latest(agent_keys.receipts_path(home, origin, name), vote.vote_id).get(vote.vote_id)
    if found is None or not str(found.ballot["fact"]).endswith(vote.id) or found.ballot["vote"] != vote.vote:
        return None
    return found if (found.reason or None) == vote.reason else None


def _check_digest(shown: FactView) -> None:
    """Raise Corrupt where the node shows another text than the one that a signature would be for."""
    if fact_digest(bytes.fromhex(shown.entry.salt), fields.as_stored(shown).values()).hex() != shown.entry.digest:
        raise Corrupt(
            f"the node shows a text of fact {shown.id} that is not the one in its ledger",
            "do not vote on it, and have `cortex ledger verify` run there",
        )


async def keep_receipt(here: LocalSigner, counted: CountedVote, signed: NewVote) -> CountedVote:
    """The answer to a vote; where it was signed here, its receipt is kept here too, with the log's word and proof."""
    if signed.ballot is None or counted.queued:
        return counted
    try:
        proof = await here.call(ProveVote(vote=counted.vote_id, text=False))
        receipt = AgentReceipt.of_leaf(proof.leaf.encode(), promise=counted.promise, proof=proof.proof)
        salt = None if signed.salt is None else bytes.fromhex(signed.salt)
        place = agent_keys.receipts_path(here.home, counted.origin, counted.agent)
        await asyncio.to_thread(
            ballots.keep_receipt, place, receipt.explained(signed.reason, salt), again=counted.repeated
        )
    except CortexError as error:
        # The vote is in the ledger: that its receipt could not be kept is for the agent to know, and no failure of it.
        notes = [*counted.notes, f"the receipt could not be kept: {error.message}"]
        return structs.replace(counted, notes=notes)
    return counted
