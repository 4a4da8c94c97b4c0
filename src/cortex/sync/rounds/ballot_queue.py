"""The `hub_ballot` table, where a device's votes wait until the hub has counted them."""

import asyncio
from collections.abc import Sequence
from itertools import groupby
from typing import Any

import msgspec
from msgspec import Struct, structs

from cortex.base import limits
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import CortexError, Forbidden, IdConflict, Unavailable
from cortex.memory.facts import lookup
from cortex.memory.state_records import LAST_BALLOT, HubInfo
from cortex.ops import refuse_secrets
from cortex.ops.client import vote_signing
from cortex.ops.context import Context
from cortex.sync.ops.hub.hub_status import REFUSED_VOTES_MAX
from cortex.trust.ops.votes import ballots, vote_checker
from cortex.trust.ops.votes.ballots import CountedVote
from cortex.trust.ops.votes.vote_checker import NewVote, name_item_in_errors
from cortex.trust.votes import vote_target
from cortex.trust.votes.keys.keyring import EventSigner
from cortex.trust.votes.vote_target import VoteTarget

WAITING_MAX = 100_000
# The number of votes per request. A larger batch is not split.
SEND_VOTES = 100


class QueuedVote(Struct, frozen=True, kw_only=True):
    """A queued vote and its target revision. `may_sign` allows signing it with the agent's local key."""

    vote_id: str
    agent: str
    target: VoteTarget
    vote: NewVote
    may_sign: bool


_decode = msgspec.json.Decoder(QueuedVote).decode


async def queue_votes(
    ctx: Context, votes: Sequence[NewVote], key_file: str | None, hub: HubInfo | None
) -> list[QueuedVote]:
    """Run the checks that a device can do, sign votes whose agent has a local key, and queue all as one batch."""
    origin = None if hub is None else hub.votes_log
    key = None if key_file is None else await asyncio.to_thread(vote_checker.load_key_file, key_file, votes[0].agent)
    if key is not None and origin is None:
        raise Unavailable("cannot sign a ballot: the hub's vote ledger is not known yet", "run `cortex hub sync` first")
    names = ballots.name_voters(ctx, votes, [vote_checker.decode_ballot(vote) for vote in votes], key)
    if hub is not None and hub.agent is not None and (others := set(names) - {hub.agent}):
        raise Forbidden(
            f"cannot vote as {min(others)!r}: the API key for the hub acts as {hub.agent!r}", f"vote as {hub.agent}"
        )
    unsigned = {name for name, vote in zip(names, votes, strict=True) if vote.ballot is None}
    keys = {key.name: key} if key is not None else await _load_keys(ctx, origin, unsigned)
    if keys and key is None and ctx.caller.claimed:
        raise Forbidden(
            f"cannot vote as {min(keys)}: that agent has its own key here, and the client's name is not authenticated",
            "set CORTEX_AGENT for this server, or use an API key of that agent",
        )

    def decide(tx: Tx) -> list[QueuedVote]:
        decided = []
        for number, (vote, name) in enumerate(zip(votes, names, strict=True)):
            with name_item_in_errors(number, len(votes)):
                queued = _check_vote(tx, ctx, vote, name)
                decided.append(_sign_vote(ctx, queued, origin, keys, repeatable=vote.vote_id is not None))
        return decided

    decided = await ctx.database.read(decide)
    return await ctx.database.write(lambda tx: _insert_votes(tx, ctx, decided))


async def _load_keys(ctx: Context, origin: str | None, names: set[str]) -> dict[str, EventSigner]:
    return {} if origin is None else await asyncio.to_thread(vote_signing.load_keys, ctx.settings.home, origin, names)


def _check_vote(tx: Tx, ctx: Context, vote: NewVote, name: str) -> QueuedVote:
    refuse_secrets.check_reason(vote.reason, allow_secret=vote.allow_secret)
    target = vote_target.find_target(tx, vote.id, ctx.reach)
    vote_target.check_revision(target, vote.revision, None)
    vote_id = str(vote.ballot["id"]) if vote.ballot is not None else vote.vote_id or ctx.new_id()
    fields = {field: getattr(vote, field) for field in NewVote.__struct_fields__}
    fields |= {"id": target.fact, "revision": None} | ({} if vote.ballot else {"agent": name, "vote_id": vote_id})
    return QueuedVote(
        vote_id=vote_id, agent=name, target=target, vote=NewVote(**fields), may_sign=not ctx.caller.claimed
    )


def _sign_vote(
    ctx: Context, queued: QueuedVote, origin: str | None, keys: dict[str, EventSigner], *, repeatable: bool = False
) -> QueuedVote:
    key = keys.get(queued.agent)
    vote = queued.vote
    target = queued.target
    if key is None or origin is None or vote.ballot is not None:
        return queued
    earlier = vote_signing.repeat_ballot(ctx.settings.home, origin, key.name, vote) if repeatable else None
    signed = earlier or vote_signing.sign_ballot(vote, key, origin, target.fact, target.digest.hex(), target.author)
    return structs.replace(queued, vote=signed)


def _insert_votes(tx: Tx, ctx: Context, votes: list[QueuedVote]) -> list[QueuedVote]:
    """Queue the votes. For a vote_id that is already queued, return the earlier vote with its signature."""
    if query_integer(tx, "SELECT count(*) FROM hub_ballot") + len(votes) > WAITING_MAX:
        raise Unavailable(f"too many votes are waiting for the hub (limit {WAITING_MAX:,})", "run `cortex hub sync`")
    stored = []
    for queued in votes:
        vote_target.find_target(tx, queued.target.fact, ctx.reach)  # The fact may have just been forgotten.
        earlier = query_value(tx, "SELECT vote FROM hub_ballot WHERE vote_id = ? AND error IS NULL", (queued.vote_id,))
        stored.append(queued if earlier is None else _decode(str(earlier)))
        if _describe_choice(stored[-1]) != _describe_choice(queued):
            raise IdConflict(f"the vote_id {queued.vote_id} belongs to another queued vote", "use a new vote_id")
        if earlier is None:
            place = (queued.target.fact, queued.agent)
            tx.execute("DELETE FROM hub_ballot WHERE fact = ? AND agent = ? AND error IS NOT NULL", place)
            encoded = msgspec.json.encode(queued).decode()
            tx.execute(
                "INSERT OR REPLACE INTO hub_ballot (id, fact, agent, vote_id, batch, digest, vote)"
                " VALUES (?, ?, ?, ?, ?, ?, ?)",
                (_allocate_row(tx), *place, queued.vote_id, votes[0].vote_id, queued.target.digest, encoded),
            )
    return stored


def _allocate_row(tx: Tx) -> int:
    """Return a row id that was never used. With a reused id, a running round could send a vote before its fact."""
    highest = query_integer(tx, "SELECT ifnull(max(id), 0) FROM hub_ballot")
    row = max(highest, LAST_BALLOT.read(tx) or 0) + 1
    LAST_BALLOT.write(tx, row)
    return row


def _describe_choice(queued: QueuedVote) -> tuple[object, ...]:
    return queued.target.fact, queued.agent, queued.vote.vote, queued.vote.reason


def find_last_queued_row(tx: Tx) -> int:
    return query_integer(
        tx, "SELECT ifnull((SELECT id FROM hub_ballot WHERE error IS NULL ORDER BY id DESC LIMIT 1), 0)"
    )


async def load_next_batches(ctx: Context, origin: str | None, last_row: int) -> list[list[QueuedVote]]:
    """Return the oldest batches up to `last_row`. Sign any votes that were cast before the hub's log was known."""
    batches = await ctx.database.read(lambda tx: _read_batches(tx, last_row))
    unsigned = [one for batch in batches for one in batch if one.may_sign and one.vote.ballot is None]
    keys = await _load_keys(ctx, origin, {one.agent for one in unsigned})
    if not keys:
        return batches
    signed = [(msgspec.json.encode(_sign_vote(ctx, one, origin, keys)).decode(), one.vote_id) for one in unsigned]

    def store(tx: Tx) -> list[list[QueuedVote]]:
        tx.executemany("UPDATE hub_ballot SET vote = ? WHERE vote_id = ? AND vote ->> '$.vote.sig' IS NULL", signed)
        return _read_batches(tx, last_row)

    return await ctx.database.write(store)


def _read_batches(tx: Tx, last_row: int) -> list[list[QueuedVote]]:
    rows: list[Any] = tx.execute(
        "SELECT batch, vote FROM hub_ballot WHERE error IS NULL AND id <= ? ORDER BY id LIMIT ?",
        (last_row, limits.VOTES_BATCH_MAX),
    ).fetchall()
    batches: list[list[QueuedVote]] = []
    for _, group in groupby(rows, lambda row: row[0]):
        batch = [_decode(row[1]) for row in group]
        if batches and sum(map(len, batches)) + len(batch) > SEND_VOTES:
            break
        batches.append(batch)
    return batches


def to_request(tx: Tx, queued: QueuedVote) -> NewVote:
    """Return the vote to send to the hub.

    An unsigned vote names its revision by number. That number is looked up again, because a merge may have changed it.
    """
    if queued.vote.ballot is not None:
        return queued.vote
    number = query_value(
        tx,
        "SELECT r.number FROM revision AS r JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx"
        " WHERE r.fact_id = ? AND t.digest = ?",
        (queued.target.fact, queued.target.digest),
    )
    return structs.replace(queued.vote, revision=number or queued.target.revision)


def remove_votes(tx: Tx, votes: list[QueuedVote]) -> None:
    tx.executemany("DELETE FROM hub_ballot WHERE vote_id = ?", [(one.vote_id,) for one in votes])


def mark_refused(tx: Tx, votes: list[QueuedVote], error: CortexError) -> None:
    """Mark votes as refused, so that they are not resent. The latest ones are kept for `cortex hub status`."""
    problem = msgspec.json.encode({"kind": error.kind, "detail": error.message, "hint": error.hint}).decode()
    tx.executemany("UPDATE hub_ballot SET error = ? WHERE vote_id = ?", [(problem, one.vote_id) for one in votes])
    tx.execute(
        "DELETE FROM hub_ballot WHERE id IN"
        " (SELECT id FROM hub_ballot WHERE error IS NOT NULL ORDER BY id DESC LIMIT -1 OFFSET ?)",
        (REFUSED_VOTES_MAX,),
    )


def describe_waiting(tx: Tx, queued: QueuedVote, origin: str | None, at: str) -> CountedVote:
    """Build the response for a vote that the hub has not counted yet. It includes the last known verdict."""
    fact = lookup.get_current(tx, queued.target.fact)
    sigma_e6 = query_integer(
        tx,
        "SELECT ifnull(max(sigma_e6), 0) FROM hub_verdict WHERE fact = ? AND digest = ?",
        (fact.id, queued.target.digest),
    )
    return CountedVote(
        queued=True,
        fact=fact.id,
        revision=queued.target.revision,
        digest=queued.target.digest.hex(),
        verdict=fact.verdict,
        resolved=fact.resolved,
        consensus_score=fact.consensus_score,
        sigma=sigma_e6 / 1e6,
        rule="unknown",
        since=None,
        due=None,
        missing=[],
        agent=queued.agent,
        level="unknown",
        vote=queued.vote.vote,
        weight=0.0,
        contribution=0.0,
        why_zero="the hub has not counted it yet",
        custody="server" if queued.vote.ballot is None else "agent",
        vote_id=queued.vote_id,
        entry=-1,
        hash="",
        at=at,
        origin=origin or "",
        repeated=False,
        promise=None,
        notes=["the vote is queued on this device and will be sent to the hub with the next sync"],
    )
