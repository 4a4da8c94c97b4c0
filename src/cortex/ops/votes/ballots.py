"""Voting: one vote, or several in one transaction."""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.errors import Corrupt, CortexError, Invalid, KeyNotValid, NotFound
from cortex.ops import fields, refuse_secrets
from cortex.ops.agents import key_rotation, persons, registration_notes
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, OutcomeUnknown, Proposal
from cortex.ops.operation import Cli, Request, Tool, operation
from cortex.ops.sync_handle import Syncing
from cortex.ops.votes.tally import Tally, as_fields
from cortex.ops.votes.vote_checker import (
    DecidedVote,
    NewVote,
    VoteChecker,
    ballot_of,
    keep_reason,
    kept_reason,
    key_from_file,
    keys_for,
    name_item_in_errors,
)
from cortex.votes import log as logs
from cortex.votes import standing
from cortex.votes.apply import Applied
from cortex.votes.events import Ballot, Signed
from cortex.votes.keys import agent_keys
from cortex.votes.keys.keyring import EventSigner
from cortex.votes.log import Log
from cortex.votes.receipts import promise, reader, receipt_file
from cortex.votes.receipts.receipt import AgentReceipt

_ASK_FOR_REASON = "why is it wrong? Vote -1 again with a reason: search and recall then show it on the fact's line"
_OWN_FACT = "an author earns no reputation by voting on its own fact"
# Notes that only help a caller who cast the vote by hand.
ADVICE = (_ASK_FOR_REASON, _OWN_FACT)


class CountedVote(Tally, frozen=True, kw_only=True):
    """A vote in the ledger, and where the fact stands with it.

    `repeated`: this vote_id was counted before, nothing changed. `promise` is the log's signed word that the entry will
    stay.
    """

    agent: str
    level: str
    vote: int
    weight: float
    contribution: float
    why_zero: str | None
    custody: str
    vote_id: str
    entry: int
    hash: str
    at: str
    origin: str
    repeated: bool
    promise: str | None
    notes: list[str]
    queued: Annotated[bool, Meta(description="It waits on a device for the hub: no weight yet, and `entry` is -1.")] = (
        False
    )


class CastVote(NewVote, Request[CountedVote], frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Vote on a fact."""

    key: Annotated[fields.KeyPath, Meta(description="File with the agent's private key.")] | None = None

    def check(self) -> None:
        """Raise Invalid or TooLarge for what the field types alone do not say."""
        NewVote.check(self)
        if self.key is not None and self.ballot is not None:
            raise Invalid("both a key and a signed ballot are given", "give one of them")


@operation(
    "vote.cast",
    effect="write",
    order="consensus",
    file="needed",
    method="vote",
    cli=(Cli("vote ID VOTE"),),
    mcp=Tool(
        "memory", title="Vote on a fact", hidden=("agent", "key", "ballot", "sig", "salt", "revision", "allow_secret")
    ),
    http=(
        "POST /v1/facts/{id}/votes",
        "POST /v1/facts/{id}/vote",
    ),
    confined=True,
    growing=True,
    example={"id": "4f3a9c2e", "vote": 1, "reason": "The accountant confirmed it"},
)
async def cast(ctx: Context, request: CastVote) -> CountedVote:
    """Vouch for a fact (1), dispute it (-1, with evidence in `reason`), or withdraw your vote (0).

    Counts for the fact's newest revision, with the weight that the agent has earned. The answer says where the fact
    stands and what a verdict still lacks.
    """
    refuse_secrets.check_reason(request.reason, allow_secret=request.allow_secret)
    return (await _cast(ctx, [request], request.key))[0]


class CastVotes(Request["CountedVotes"], frozen=True, kw_only=True):
    """Vote on several facts in one transaction."""

    votes: Annotated[
        list[NewVote], Meta(description="The votes, as JSON.", min_length=1, max_length=limits.VOTES_BATCH_MAX)
    ]

    def check(self) -> None:
        """Check each vote and name the one that is wrong."""
        seen: set[object] = set()
        for number, vote in enumerate(self.votes):
            with name_item_in_errors(number, len(self.votes)):
                vote.check()
                given = vote.vote_id if vote.ballot is None else vote.ballot.get("id")
                if given is not None and given in seen:
                    raise Invalid(f"the vote_id {str(given)[:60]} stands twice in one batch", "give each vote its own")
                seen.add(given)


class CountedVotes(Struct, frozen=True, kw_only=True):
    """The votes of a batch in the order given."""

    votes: list[CountedVote]


@operation(
    "vote.cast_batch",
    effect="write",
    order="consensus",
    file="needed",
    method="vote_batch",
    cli=(Cli("vote-batch VOTES", stdin="votes"),),
    http=("POST /v1/votes/batch",),
    confined=True,
    growing=True,
)
async def cast_batch(ctx: Context, request: CastVotes) -> CountedVotes:
    """Vote on several facts in one transaction: all of the votes count, or none and the wrong one is named."""
    await refuse_secrets.in_thread_if_long(request, _screen, request.votes)
    return CountedVotes(votes=await _cast(ctx, request.votes, None))


def _screen(votes: Sequence[NewVote]) -> None:
    for number, vote in enumerate(votes):
        with name_item_in_errors(number, len(votes)):
            refuse_secrets.check_reason(vote.reason, allow_secret=vote.allow_secret)


def find_hub_loop(ctx: Context) -> Syncing | None:
    """The sync loop of a device, whose hub counts its votes. None on any other node."""
    return ctx.sync.current_loop() if ctx.settings.hub_file.exists() else None


async def cast_here_or_at_hub(ctx: Context, votes: list[NewVote], *, needs_trust: bool = False) -> list[CountedVote]:
    """Cast votes for another operation, in one transaction. `needs_trust` makes the calling person trusted or fails."""
    if (hub := find_hub_loop(ctx)) is None:
        return await _cast(ctx, votes, None, needs_trust=needs_trust)
    answer: Any = await hub.run_operation(ctx, cast_batch, CastVotes(votes=votes))
    return list(answer.votes)


async def _cast(
    ctx: Context, votes: Sequence[NewVote], key_file: str | None, *, needs_trust: bool = False
) -> list[CountedVote]:
    if ctx.keyring.origin is not None:
        try:
            return await _with_news(ctx, *await _ordered(ctx, votes, key_file, needs_trust), [])
        except NotFound:
            if await ctx.database.read(logs.state) is not None:
                raise
            ctx.keyring.forget()  # a backup from before the log came back
    async with registration_notes.votes_log_ready(ctx) as began:
        counted, registered = await _ordered(ctx, votes, key_file, needs_trust)
    return await _with_news(ctx, counted, registered, began)


async def _ordered(
    ctx: Context, votes: Sequence[NewVote], key_file: str | None, needs_trust: bool
) -> tuple[list[CountedVote], list[Signed]]:
    """The votes in the log, and the agents that they registered as untrusted."""
    key = None if key_file is None else await asyncio.to_thread(key_from_file, key_file, votes[0].agent)
    ballots = [ballot_of(vote) for vote in votes]
    at, made = ctx.now(), [(vote.vote_id or ctx.new_id(), ctx.new_salt() if vote.reason else b"") for vote in votes]
    names = name_voters(ctx, votes, ballots, key)
    stand_ins = await persons.find_stand_ins(ctx, names, ballots, key)
    names = [stand_ins.get(name, name) if ballot is None else name for name, ballot in zip(names, ballots, strict=True)]
    own = [name for name, ballot in zip(names, ballots, strict=True) if ballot is None]
    held = await keys_for(ctx, own, key)
    promotion = None
    if (needs_trust or persons.is_by_hand(ctx)) and ctx.caller.actor in own and any(vote.vote for vote in votes):
        promotion = await persons.plan_promotion(ctx, required=needs_trust)
    kept: list[DecidedVote] = []
    leaves: list[bytes] = []
    registered: list[Signed] = []

    def decide(tx: Tx) -> Proposal[list[CountedVote]]:
        log = logs.require_log(tx)
        if not persons.is_person(ctx):
            persons.refuse_person_names(tx, log, set(own))
        deciding = VoteChecker(tx, log, at, held, ctx.reach)
        decided = []
        for number, given in enumerate(zip(votes, names, ballots, made, strict=True)):
            with name_item_in_errors(number, len(votes)):
                vote, name, ballot, fresh = given
                decided.append(deciding.vote(vote, name, ballot, *fresh))
        trust, notes = ([], []) if promotion is None else promotion.decide(tx, log, at)
        notes += [f"{person} is a person, so this vote counts as {name}'s" for person, name in stand_ins.items()]
        promoted = {getattr(one.event, "agent", None) for one in trust}
        kept[:] = decided
        registered[:] = [one for one in deciding.registered if getattr(one.event, "agent", None) not in promoted]
        told = (*deciding.registered, *trust, *(vote.signed for vote in decided))
        loose = tuple(vote.signed.event.id for vote, ballot in zip(decided, ballots, strict=True) if ballot is None)
        command = EventsOrdered(at=at, events=told, loose=loose)

        def answer(tx: Tx, applied: list[Applied]) -> list[CountedVote]:
            done = applied[-len(decided) :]
            leaves[:] = [one.data for one in done]
            first, *others = _answers(tx, log, decided, done)
            return [msgspec.structs.replace(first, notes=[*notes, *first.notes]) if notes else first, *others]

        return Proposal(command, answer)

    try:
        counted = await _commit(ctx, decide, kept)
    except KeyNotValid:
        # Another process may have rotated the key that was read before, or a crash left its rotation half done.
        ctx.keyring.forget()
        log = await ctx.database.read(logs.require_log)
        for name in dict.fromkeys(own):
            await key_rotation.recover(ctx, log, name)
        held = await keys_for(ctx, own, key)
        with key_rotation.no_other_key(own):
            counted = await _commit(ctx, decide, kept)
    return [await _promised(ctx, *vote) for vote in zip(counted, kept, leaves, strict=True)], registered


async def _commit(
    ctx: Context, decide: Callable[[Tx], Proposal[list[CountedVote]]], decided: list[DecidedVote]
) -> list[CountedVote]:
    try:
        return await ctx.journal.commit_events(decide)
    except OutcomeUnknown as error:
        which = f" ({decided[0].signed.event.id})" if len(decided) == 1 else " for each vote"
        error.hint = f"outcome unknown: retry with the same vote_id{which}, at any member"
        raise


def name_voters(
    ctx: Context, votes: Sequence[NewVote], ballots: Sequence[Signed | None], key: EventSigner | None
) -> list[str]:
    """Who casts each of the votes. Raises Forbidden where a caller that is one agent would vote as another."""
    names = []
    for number, (vote, ballot) in enumerate(zip(votes, ballots, strict=True)):
        signed = ballot.event.agent if ballot is not None and isinstance(ballot.event, Ballot) else None
        names.append(signed or vote.agent or (key.name if key is not None else ctx.caller.actor))
        with name_item_in_errors(number, len(votes)):
            ctx.caller.grant.check_agent(names[-1], signed=signed is not None)
    return names


async def _with_news(
    ctx: Context, counted: list[CountedVote], registered: list[Signed], began: list[str]
) -> list[CountedVote]:
    """The answers, the first with what is to say of a log that began, and that of each new agent with a note."""
    if not began and not registered:
        return counted
    told = await ctx.database.read(lambda tx: registration_notes.registration_notes(ctx, tx, registered))
    answers = []
    for vote in counted:
        notes = [*began, *(note for note in (told.pop(vote.agent, None),) if note is not None), *vote.notes]
        answers.append(msgspec.structs.replace(vote, notes=notes))
        began = []
    return answers


def _answers(tx: Tx, log: Log, decided: list[DecidedVote], applied: list[Applied]) -> list[CountedVote]:
    answers = []
    for vote, done in zip(decided, applied, strict=True):
        event = vote.signed.event
        assert isinstance(event, Ballot)
        if vote.reason is not None and vote.salt is not None and not done.repeated:
            keep_reason(tx, event.id, event.fact, vote.salt, vote.reason)
        answers.append(_answer(tx, log, vote, event, done))
    return answers


def _answer(tx: Tx, log: Log, vote: DecidedVote, event: Ballot, done: Applied) -> CountedVote:
    found = standing.standing_of_text(tx, log, vote.on.fact, vote.on.digest)
    replaced = False
    if done.repeated or done.level is None or done.weight_e6 is None:
        held = standing.vote_of_agent(tx, log, event.fact, bytes.fromhex(event.fact_digest), event.agent)
        if held is None:
            raise Corrupt(f"the vote {event.id} is in the log and in no tally", logs.EDITED)
        level, weighed, replaced = held.level, (held.weight, held.contribution, held.why_zero), held.entry != done.idx
    else:
        level, weighed = done.level, standing.vote_contribution(log, event.vote, done.weight_e6, done.level, found.sums)
    return CountedVote(
        **as_fields(vote.on, found),
        agent=event.agent,
        level=level,
        vote=event.vote,
        weight=weighed[0],
        contribution=weighed[1],
        why_zero=weighed[2],
        custody=vote.custody,
        vote_id=event.id,
        entry=done.idx,
        hash=done.hash.hex(),
        at=done.ts,
        origin=log.origin,
        repeated=done.repeated,
        promise=None,
        notes=_notes(event, vote, replaced=replaced),
    )


def _notes(event: Ballot, vote: DecidedVote, *, replaced: bool) -> list[str]:
    notes = []
    if event.vote < 0 and event.reason_digest is None and not replaced:
        notes.append(_ASK_FOR_REASON)
    if event.agent == event.author:
        notes.append(_OWN_FACT)
    if event.fact_digest != vote.on.digest.hex():
        notes.append("that vote was on an earlier revision; the score is that of the newest")
    if replaced:
        notes.append(f"agent {event.agent} has voted anew since")
    return notes


async def _promised(ctx: Context, counted: CountedVote, decided: DecidedVote, leaf: bytes) -> CountedVote:
    """The answer to a vote that its agent signed, with the log's promise; the agent's own file keeps both.

    Where the server signed, nobody else holds a receipt.
    """
    if decided.custody == "server":
        return counted
    word = promise.sign(counted.origin, counted.entry, bytes.fromhex(counted.hash), ctx.node_key.signer(counted.origin))
    counted = msgspec.structs.replace(counted, promise=word)
    if decided.signer is None:
        return counted
    salt, reason = decided.salt, decided.reason
    if counted.repeated:
        # What the log has of the first time, whose salt and time are others than those made now.
        salt, reason = await ctx.database.read(lambda tx: kept_reason(tx, counted.vote_id))
    receipt = AgentReceipt.of_leaf(leaf, promise=word).explained(reason, salt)
    place = agent_keys.receipts_path(ctx.settings.home, counted.origin, counted.agent)
    try:
        await asyncio.to_thread(keep_receipt, place, receipt, again=counted.repeated)
        if reason is not None and (await ctx.database.read(lambda tx: kept_reason(tx, counted.vote_id)))[1] is None:
            await asyncio.to_thread(receipt_file.drop_reasons, place, counted.fact)  # the fact was forgotten just now
    except CortexError as error:
        # The vote is in the ledger: that its receipt could not be kept is for the agent to know, and no failure of it.
        note = f"the receipt could not be kept: {error.message}"
        counted = msgspec.structs.replace(counted, notes=[*counted.notes, note])
    return counted


def keep_receipt(place: Path, receipt: AgentReceipt, *, again: bool) -> None:
    """Add a receipt to the agent's own; for a vote that is told again only where the first time left none."""
    if not again or reader.lacks_ballot(place, receipt.id, receipt.idx, receipt.leaf):
        receipt_file.append(place, receipt)
