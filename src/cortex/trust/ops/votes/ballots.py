"""The operations that cast one vote, or several in one transaction."""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Corrupt, CortexError, Invalid, KeyNotValid, NotFound
from cortex.ops import fields, refuse_secrets
from cortex.ops.agent_names import qualify_agent
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, OutcomeUnknown, Proposal
from cortex.ops.operation import Access, Cli, Private, Remote, Request, Serving, Steps, Tool, operation
from cortex.sync.sync_handle import Syncing
from cortex.trust.ops.agents import key_rotation, persons, registration_notes
from cortex.trust.ops.votes.tally import Tally, to_tally_fields
from cortex.trust.ops.votes.vote_checker import (
    DecidedVote,
    NewVote,
    VoteChecker,
    decode_ballot,
    load_key_file,
    load_signing_keys,
    name_item_in_errors,
    read_reason,
    store_reason,
)
from cortex.trust.votes import log as logs
from cortex.trust.votes import standing
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import Ballot, Signed
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.keyring import EventSigner
from cortex.trust.votes.log import Log
from cortex.trust.votes.receipts import receipt_file
from cortex.trust.votes.receipts.receipt import AgentReceipt, sign

_ASK_FOR_REASON = "why is it wrong? Vote -1 again with a reason: search and recall then show it on the fact's line"
_OWN_FACT = "an author earns no reputation by voting on its own fact"
# Notes that are useful only to a caller who voted manually.
ADVICE = (_ASK_FOR_REASON, _OWN_FACT)


class CountedVote(Tally, frozen=True, kw_only=True):
    """A recorded vote, and the fact's tally after it.

    `repeated` is true if this vote_id was already counted, so nothing changed. `promise` is the log's signed commitment
    to keep the entry.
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
    queued: Annotated[
        bool, Meta(description="Queued on this device for the hub; it has no weight yet and `entry` is -1.")
    ] = False


class CastVote(NewVote, Request[CountedVote], frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Vote on a fact."""

    key: Annotated[fields.KeyPath, Meta(description="File with the agent's private key.")] | None = None

    def check(self) -> None:
        NewVote.check(self)
        if self.key is not None and self.ballot is not None:
            raise Invalid("key and ballot cannot be used together", "pass only one of them")


@operation(
    "vote.cast",
    effect="write",
    runs_on="project",
    order="consensus",
    file="needed",
    method="vote",
    cli=(Cli("vote ID VOTE", completes="id"),),
    mcp=Tool(
        "memory", title="Vote on a fact", hidden=("agent", "key", "ballot", "sig", "salt", "revision", "allow_secret")
    ),
    http=(
        "POST /v1/facts/{id}/votes",
        "POST /v1/facts/{id}/vote",
    ),
    access=Access(confined=True),
    serving=Serving(growing=True),
    steps=Steps(waits_for="nothing"),  # a vote is validated when it is applied
    private=Private(route="vote"),
    remote=Remote(on_client="signing"),
    example={"id": "4f3a9c2e", "vote": 1, "reason": "The accountant confirmed it"},
)
async def cast(ctx: Context, request: CastVote) -> CountedVote:
    """Vouch for a fact (1), dispute it (-1, with evidence in `reason`), or withdraw your vote (0).

    The vote applies to the fact's newest revision, weighted by the agent's reputation. The result shows the fact's
    score and what is still needed for a verdict.
    """
    refuse_secrets.check_reason(request.reason, allow_secret=request.allow_secret)
    return (await _cast(ctx, [request], request.key))[0]


class CastVotes(Request["CountedVotes"], frozen=True, kw_only=True):
    """Vote on several facts in one transaction."""

    votes: Annotated[
        list[NewVote], Meta(description="The votes, as JSON.", min_length=1, max_length=limits.VOTES_BATCH_MAX)
    ]

    def check(self) -> None:
        seen: set[object] = set()
        for number, vote in enumerate(self.votes):
            with name_item_in_errors(number, len(self.votes)):
                vote.check()
                vote_id = vote.vote_id if vote.ballot is None else vote.ballot.get("id")
                if vote_id is not None and vote_id in seen:
                    raise Invalid(
                        f"duplicate vote_id in the batch: {str(vote_id)[:60]}", "use a different id for each vote"
                    )
                seen.add(vote_id)

    def list_fact_ids(self) -> list[str]:
        return [vote.id for vote in self.votes if vote.id]


class CountedVotes(Result, frozen=True, kw_only=True):
    """The votes of a batch, in the order of the request."""

    votes: list[CountedVote]


@operation(
    "vote.cast_batch",
    effect="write",
    runs_on="project",
    order="consensus",
    file="needed",
    method="vote_batch",
    cli=(Cli("vote-batch VOTES", stdin="votes"),),
    http=("POST /v1/votes/batch",),
    access=Access(confined=True),
    serving=Serving(growing=True),
    steps=Steps(waits_for="nothing"),  # a vote is validated when it is applied
    private=Private(route="votes"),
    remote=Remote(on_client="signing"),
)
async def cast_batch(ctx: Context, request: CastVotes) -> CountedVotes:
    """Vote on several facts in one transaction.

    If any vote is invalid, none is counted and the error names it.
    """
    await refuse_secrets.in_thread_if_long(request, _check_reasons_for_secrets, request.votes)
    return CountedVotes(votes=await _cast(ctx, request.votes, None))


def _check_reasons_for_secrets(votes: Sequence[NewVote]) -> None:
    for number, vote in enumerate(votes):
        with name_item_in_errors(number, len(votes)):
            refuse_secrets.check_reason(vote.reason, allow_secret=vote.allow_secret)


def find_hub_loop(ctx: Context) -> Syncing | None:
    return ctx.sync.current_loop() if ctx.settings.hub_file.exists() else None


async def cast_here_or_at_hub(ctx: Context, votes: list[NewVote], *, needs_trust: bool = False) -> list[CountedVote]:
    """Cast votes on behalf of another operation, in one transaction.

    With `needs_trust`, make the calling person trusted, or fail if that is impossible.
    """
    if (hub := find_hub_loop(ctx)) is None:
        return await _cast(ctx, votes, None, needs_trust=needs_trust)
    response: Any = await hub.run_operation(ctx, cast_batch, CastVotes(votes=votes))
    return list(response.votes)


async def _cast(
    ctx: Context, votes: Sequence[NewVote], key_file: str | None, *, needs_trust: bool = False
) -> list[CountedVote]:
    if ctx.keyring.origin is not None:
        try:
            return await _add_registration_notes(ctx, *await _append_votes(ctx, votes, key_file, needs_trust), [])
        except NotFound:
            if await ctx.database.read(logs.read_state) is not None:
                raise
            ctx.keyring.forget()  # a restored backup predates the vote ledger
    async with registration_notes.ensure_votes_log(ctx) as first_use_notes:
        counted, registered = await _append_votes(ctx, votes, key_file, needs_trust)
    return await _add_registration_notes(ctx, counted, registered, first_use_notes)


async def _append_votes(
    ctx: Context, votes: Sequence[NewVote], key_file: str | None, needs_trust: bool
) -> tuple[list[CountedVote], list[Signed]]:
    """Append the votes to the log. Return them, and the events that registered new agents as untrusted."""
    from cortex.trust.ops.votes import voters  # every MCP server imports this module, and few of them vote

    key = None if key_file is None else await asyncio.to_thread(load_key_file, key_file, votes[0].agent)
    ballots = [decode_ballot(vote) for vote in votes]
    at = ctx.now()
    ids_and_salts = [(vote.vote_id or ctx.new_id(), ctx.new_salt() if vote.reason else b"") for vote in votes]
    names = name_voters(ctx, votes, ballots, key)
    is_by_maintainer = needs_trust or persons.is_by_hand(ctx)
    if key is None and not is_by_maintainer:
        names = await voters.add_key_holder(ctx, votes, names)
    stand_ins = await persons.find_stand_ins(ctx, names, ballots, key)
    names = [stand_ins.get(name, name) if ballot is None else name for name, ballot in zip(names, ballots, strict=True)]
    local_voters = [name for name, ballot in zip(names, ballots, strict=True) if ballot is None]
    signing_keys = await load_signing_keys(ctx, local_voters, key)
    may_promote = is_by_maintainer and any(vote.vote for vote in votes)
    promotion = await voters.plan_trust(ctx, local_voters, may_promote=may_promote, required=needs_trust)
    decided_votes: list[DecidedVote] = []
    leaves: list[bytes] = []
    registered: list[Signed] = []

    def decide(tx: Tx) -> Proposal[list[CountedVote]]:
        log = logs.require_log(tx)
        if not persons.is_person(ctx):
            persons.refuse_person_names(tx, log, set(local_voters))
        checker = VoteChecker(tx, log, at, signing_keys, ctx.reach)
        decided = []
        for number, (vote, name, ballot, fresh) in enumerate(zip(votes, names, ballots, ids_and_salts, strict=True)):
            with name_item_in_errors(number, len(votes)):
                decided.append(checker.prepare_vote(vote, name, ballot, *fresh))
                ctx.caller.grant.refuse_read_only(decided[-1].on.project)
        trust, notes = ([], []) if promotion is None else promotion.decide(tx, log, at)
        notes += [
            f"{person} is a person, so this vote is counted under the name {name}" for person, name in stand_ins.items()
        ]
        promoted = {getattr(one.event, "agent", None) for one in trust}
        decided_votes[:] = decided
        registered[:] = [one for one in checker.registered if getattr(one.event, "agent", None) not in promoted]
        signed_events = (*checker.registered, *trust, *(vote.signed for vote in decided))
        loose = tuple(vote.signed.event.id for vote, ballot in zip(decided, ballots, strict=True) if ballot is None)

        def build_response(tx: Tx, applied: list[Applied]) -> list[CountedVote]:
            vote_entries = applied[-len(decided) :]
            leaves[:] = [one.data for one in vote_entries]
            responses = _build_responses(tx, log, decided, vote_entries)
            first, *others = responses if is_by_maintainer else [_add_people_notes(tx, one) for one in responses]
            return [msgspec.structs.replace(first, notes=[*notes, *first.notes]) if notes else first, *others]

        return Proposal(EventsOrdered(at=at, events=signed_events, loose=loose), build_response)

    try:
        counted = await _commit(ctx, decide, decided_votes)
    except KeyNotValid:
        # Another process may have rotated the cached key, or a crash may have interrupted its rotation.
        ctx.keyring.forget()
        log = await ctx.database.read(logs.require_log)
        for name in dict.fromkeys(local_voters):
            await key_rotation.recover(ctx, log, name)
        signing_keys = await load_signing_keys(ctx, local_voters, key)
        with key_rotation.suggest_new_key(local_voters):
            counted = await _commit(ctx, decide, decided_votes)
    return [await _add_promise(ctx, *vote) for vote in zip(counted, decided_votes, leaves, strict=True)], registered


async def _commit(
    ctx: Context, decide: Callable[[Tx], Proposal[list[CountedVote]]], decided: list[DecidedVote]
) -> list[CountedVote]:
    try:
        return await ctx.journal.commit_events(decide)
    except OutcomeUnknown as error:
        which = f" ({decided[0].signed.event.id})" if len(decided) == 1 else " for each vote"
        error.hint = f"the outcome is unknown: retry on any member with the same vote_id{which}"
        raise


def name_voters(
    ctx: Context, votes: Sequence[NewVote], ballots: Sequence[Signed | None], key: EventSigner | None
) -> list[str]:
    """Return the agent of each vote. Raises Forbidden if a caller that is bound to one agent votes as another."""
    names = []
    for number, (vote, ballot) in enumerate(zip(votes, ballots, strict=True)):
        signed = ballot.event.agent if ballot is not None and isinstance(ballot.event, Ballot) else None
        with name_item_in_errors(number, len(votes)):
            named = signed or (vote.agent and qualify_agent(ctx.caller.grant, vote.agent))
            names.append(named or (key.name if key is not None else ctx.caller.actor))
            ctx.caller.grant.check_agent(names[-1], signed=signed is not None)
    return names


async def _add_registration_notes(
    ctx: Context, counted: list[CountedVote], registered: list[Signed], first_use_notes: list[str]
) -> list[CountedVote]:
    if not first_use_notes and not registered:
        return counted
    notes_by_agent = await ctx.database.read(
        lambda tx: registration_notes.build_registration_notes(ctx, tx, registered)
    )
    responses = []
    for vote in counted:
        notes = [
            *first_use_notes,
            *(note for note in (notes_by_agent.pop(vote.agent, None),) if note is not None),
            *vote.notes,
        ]
        responses.append(msgspec.structs.replace(vote, notes=notes))
        first_use_notes = []
    return responses


def _build_responses(tx: Tx, log: Log, decided: list[DecidedVote], applied: list[Applied]) -> list[CountedVote]:
    responses = []
    for vote, entry in zip(decided, applied, strict=True):
        event = vote.signed.event
        assert isinstance(event, Ballot)
        if vote.reason is not None and vote.salt is not None and not entry.repeated:
            store_reason(tx, event.id, event.fact, vote.salt, vote.reason)
        responses.append(_build_response(tx, log, vote, event, entry))
    return responses


def _add_people_notes(tx: Tx, vote: CountedVote) -> CountedVote:
    from cortex.trust.ops.votes import voters  # see _append_votes

    notes = voters.list_people_notes(tx, vote, vote.agent, vote.vote, vote.at)
    return msgspec.structs.replace(vote, notes=[*vote.notes, *notes]) if notes else vote


def _build_response(tx: Tx, log: Log, vote: DecidedVote, event: Ballot, entry: Applied) -> CountedVote:
    tally = standing.read_standing(tx, log, vote.on.fact, vote.on.digest)
    replaced = False
    if entry.repeated or entry.level is None or entry.weight_e6 is None:
        current = standing.find_agent_vote(tx, log, event.fact, bytes.fromhex(event.fact_digest), event.agent)
        if current is None:
            raise Corrupt(f"the vote {event.id} is in the log but missing from the tally", logs.EDITED)
        level = current.level
        weighed = (current.weight, current.contribution, current.why_zero)
        replaced = current.entry != entry.idx
    else:
        level = entry.level
        weighed = standing.compute_contribution(log, event.vote, entry.weight_e6, entry.level, tally.sums)
    return CountedVote(
        **to_tally_fields(vote.on, tally),
        agent=event.agent,
        level=level,
        vote=event.vote,
        weight=weighed[0],
        contribution=weighed[1],
        why_zero=weighed[2],
        custody=vote.custody,
        vote_id=event.id,
        entry=entry.idx,
        hash=entry.hash.hex(),
        at=entry.ts,
        origin=log.origin,
        repeated=entry.repeated,
        promise=None,
        notes=_build_notes(event, vote, replaced=replaced),
    )


def _build_notes(event: Ballot, vote: DecidedVote, *, replaced: bool) -> list[str]:
    notes = []
    if event.vote < 0 and event.reason_digest is None and not replaced:
        notes.append(_ASK_FOR_REASON)
    if event.agent == event.author:
        notes.append(_OWN_FACT)
    if event.fact_digest != vote.on.digest.hex():
        notes.append("that vote was on an earlier revision; the score is for the newest revision")
    if replaced:
        notes.append(f"agent {event.agent} has voted again since")
    return notes


async def _add_promise(ctx: Context, counted: CountedVote, decided: DecidedVote, leaf: bytes) -> CountedVote:
    """Add the log's inclusion promise to an agent-signed vote, and save both in the agent's receipt file.

    A vote that the server signed gets no promise, because no other party would hold the receipt.
    """
    if decided.custody == "server":
        return counted
    signed_promise = sign(
        counted.origin, counted.entry, bytes.fromhex(counted.hash), ctx.node_key.load_signer(counted.origin)
    )
    counted = msgspec.structs.replace(counted, promise=signed_promise)
    if decided.signer is None:
        return counted
    salt = decided.salt
    reason = decided.reason
    if counted.repeated:
        # Use the stored salt and reason of the original vote. This request generated a different salt.
        salt, reason = await ctx.database.read(lambda tx: read_reason(tx, counted.vote_id))
    receipt = AgentReceipt.from_leaf(leaf, promise=signed_promise).with_reason(reason, salt)
    path = agent_keys.get_receipts_path(ctx.settings.home, counted.origin, counted.agent)
    try:
        await asyncio.to_thread(save_receipt, path, receipt, again=counted.repeated)
        if reason is not None and (await ctx.database.read(lambda tx: read_reason(tx, counted.vote_id)))[1] is None:
            await asyncio.to_thread(receipt_file.drop_reasons, path, counted.fact)  # the fact was forgotten just now
    except CortexError as error:
        # The vote is already in the log, so a failure to save the receipt is only a note.
        note = f"the receipt could not be saved: {error.message}"
        counted = msgspec.structs.replace(counted, notes=[*counted.notes, note])
    return counted


def save_receipt(path: Path, receipt: AgentReceipt, *, again: bool) -> None:
    """Append a receipt to the agent's file. For a repeated vote (`again`), do so only if the file lacks it."""
    if not again or receipt_file.lacks_ballot(path, receipt.id, receipt.idx, receipt.leaf):
        receipt_file.append(path, receipt)
