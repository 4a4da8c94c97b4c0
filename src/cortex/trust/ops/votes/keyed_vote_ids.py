"""Vote ids derived from an Idempotency-Key, so that a request retried on another cluster member counts once."""

import hashlib
import uuid
from typing import Any

from msgspec import structs

from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.ops.operation import Request
from cortex.trust.ops.votes.ballots import CastVote, CastVotes
from cortex.trust.ops.votes.vote_checker import NewVote

_EXPIRED = "SELECT 1 FROM vote_ledger WHERE event_id = ? AND timestamp <= ?"


async def add_vote_ids(database: Database, request: Request[Any], key: str, expired_at: str) -> Request[Any]:
    """Assign an id to each vote that has none. If the key was last used before `expired_at`, the ids are new."""
    if isinstance(request, CastVote):
        return await database.read(lambda tx: _add_id(tx, request, key, expired_at))
    if isinstance(request, CastVotes):
        numbered = list(enumerate(request.votes))
        votes = await database.read(lambda tx: [_add_id(tx, vote, f"{key} {n}", expired_at) for n, vote in numbered])
        return structs.replace(request, votes=votes)
    return request


def _add_id[V: NewVote](tx: Tx, vote: V, key: str, expired_at: str) -> V:
    if vote.vote_id is not None or vote.ballot is not None:
        return vote
    vote_id = _hash_to_id(key)
    while tx.execute(_EXPIRED, (vote_id, expired_at)).fetchone() is not None:
        vote_id = _hash_to_id(f"{key} {vote_id}")
    return structs.replace(vote, vote_id=vote_id)


def _hash_to_id(text: str) -> str:
    return str(uuid.UUID(bytes=hashlib.sha256(text.encode()).digest()[:16], version=4))
