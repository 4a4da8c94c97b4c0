"""The votes that a person casts through the review queue."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import Any, Literal

from cortex.base import limits
from cortex.base.ids import shorten_id
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, Unavailable
from cortex.memory.facts import lookup
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.trust.admission.proposals import read_proposed
from cortex.trust.ops.agents import key_rotation, signing
from cortex.trust.ops.agents.persons import is_person, plan_promotion
from cortex.trust.ops.votes import ballots, client_agents, policies
from cortex.trust.ops.votes.client_agents import read_held_votes
from cortex.trust.ops.votes.quiet_month import confirm_evident_time
from cortex.trust.ops.votes.vote_checker import NewVote
from cortex.trust.votes import events, vote_target
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import FactResolved
from cortex.trust.votes.keys.keyring import sign

__all__ = ["cast_person_votes", "check_passphrase", "is_person", "restore_person_vote"]

_RESOLVED = "SELECT resolved FROM vote_tally WHERE fact = ? AND digest = ? AND (resolved OR counted_pro OR counted_con)"


async def cast_person_votes(
    ctx: Context, votes: Mapping[str, int], *, notes: list[str] | None = None
) -> dict[str, int]:
    """Cast the person's vote (1, -1 or 0) on each fact. Return their previous votes (0 for none).

    In the same transaction, the person becomes `trusted` and their clients `standard`. Messages about that are appended
    to `notes`. If the person is not trusted yet and the admin key is unusable, this casts nothing and raises Locked or
    Forbidden.
    """
    if not is_person(ctx):
        raise Forbidden("only a person can cast this vote", "use your own terminal, `cortex ui` or an admin API key")
    if wrong := [vote for vote in votes.values() if vote not in {1, -1, 0}]:
        raise Invalid(f"invalid vote {wrong[0]!r}", "pass 1, -1 or 0")
    if ctx.caller.grant.has_all_projects:
        await confirm_evident_time(ctx)
    previous = await _read_previous(ctx, votes)
    # Recast a repeated vote, since the earlier one may have had no weight. Do not withdraw a vote that does not exist,
    # except on a device. There it may still be queued, or the hub may have it under another name.
    is_device = ballots.find_hub_loop(ctx) is not None
    changes: dict[str, Any] = {fact: vote for fact, vote in votes.items() if vote or is_device or previous[fact]}
    waiting = (NewVote(id=fact, vote=vote) for fact, vote in changes.items())
    new_notes: list[str] = []
    while batch := list(islice(waiting, limits.VOTES_BATCH_MAX)):
        counted = await ballots.cast_here_or_at_hub(ctx, batch, needs_trust=True)
        new_notes += (note for vote in counted for note in vote.notes if note not in ballots.ADVICE)
    if any(votes.values()) and not ctx.reach.limited and not is_device:
        new_notes += await _vouch_for_clients(ctx)
    if notes is not None:
        notes += [note for note in dict.fromkeys(new_notes) if note not in notes]
    return {fact: previous.get(fact, 0) for fact in votes}


async def restore_person_vote(ctx: Context, fact_id: str, earlier: int) -> None:
    """Replace the person's +1 with their earlier vote. Raises Conflict if they have changed the vote since."""
    current = (await _read_previous(ctx, [fact_id])).get(fact_id, 0)
    if current == -1 or (current == 0 and ballots.find_hub_loop(ctx) is None):
        raise Conflict(f"cannot undo: your vote on fact {shorten_id(fact_id)} changed since", "`cortex votes` shows it")
    await cast_person_votes(ctx, {fact_id: earlier})


async def check_passphrase(ctx: Context) -> None:
    """Raise Locked or Forbidden if the next vote needs the admin key, and its passphrase is missing or wrong."""
    log = await ctx.database.read(logs.read_state)
    if log is not None and signing.get_admin_key_file(ctx.settings, log.origin).state == "locked":
        await confirm_evident_time(ctx)
        await plan_promotion(ctx, required=True)


async def _read_previous(ctx: Context, facts: Iterable[str]) -> dict[str, int]:
    """Return the person's current vote on each fact. Facts are omitted if the hub is unreachable."""
    previous = {}
    for fact in facts:
        try:
            previous[fact] = (await read_held_votes(ctx, fact)).get(ctx.caller.actor, 0)
        except Unavailable:
            if ballots.find_hub_loop(ctx) is None:
                raise
            break  # the new votes wait on this device until the hub is back
    return previous


async def _vouch_for_clients(ctx: Context) -> list[str]:
    """Vouch for the installed clients and return notes. A failure only adds a note: the votes are cast."""
    try:
        vouched = await client_agents.vouch_for_clients(ctx, await client_agents.list_waiting_clients(ctx))
    except CortexError as error:
        return [f"could not vouch for the clients that you installed: {error.message}; {error.hint}"]
    return [f"{name}, which you installed, now votes as a standard agent" for name in vouched]


# Scoring of a proposal's voters by a maintainer's decision. Only the proposal's tally is resolved. An admitted fact
# begins a new one, so later votes can still dispute it.


async def score_voters(
    ctx: Context, fact_ids: Sequence[str], truth: Literal[-1, 0, 1], *, before: int = 0
) -> list[str]:
    """Resolve the tallies of present or former proposals, if their resolution is `before`. Return those facts' ids.

    Raises a CortexError, and scores nobody, if the admin key cannot be used or the policy's penalty is too harsh.
    """

    def find_digests(tx: Tx) -> dict[str, bytes]:
        return {fact_id: digest for fact_id in fact_ids if (digest := _find_digest(tx, ctx, fact_id, before))}

    digests = await ctx.database.read(find_digests)
    if not digests:
        return []
    if not ctx.caller.grant.has_all_projects:
        raise Forbidden("the admin key needs access to all projects", "use an admin API key for all projects")
    if truth and (warnings := await ctx.database.read(policies.list_penalty_notes)):
        raise Forbidden(warnings[0], "")
    await confirm_evident_time(ctx)
    log, admin = await key_rotation.load_admin_key(ctx)
    at = ctx.now()
    common: dict[str, Any] = {"at": at, "key": admin.public, "log": log.origin, "truth": truth, "v": events.VERSION}
    signed = tuple(
        sign(FactResolved(fact=fact_id, fact_digest=digest.hex(), id=ctx.new_id(), reason_digest=None, **common), admin)
        for fact_id, digest in digests.items()
    )
    return await ctx.journal.commit_events(
        lambda _: Proposal(EventsOrdered(at=at, events=signed), lambda *_: [*digests])
    )


def _find_digest(tx: Tx, ctx: Context, fact_id: str, resolved: int) -> bytes | None:
    """Return the digest of the proposal's newest tally with votes, unless it has another resolution."""
    target = vote_target.find_target(tx, fact_id, ctx.reach, retracted=True)
    digests = vote_target.list_proposal_digests(tx, target)
    if read_proposed(lookup.get_current(tx, fact_id).meta) is not None:
        digests.insert(0, target.digest)
    for digest in digests:
        if (current := query_value(tx, _RESOLVED, (fact_id, digest))) is not None:
            return digest if current == resolved else None
    return None
