"""Scoring of a proposal's voters by a maintainer's decision.

Only the proposal's tally is resolved. An admitted fact begins a new one, so later votes can still dispute it.
"""

from collections.abc import Sequence
from typing import Any, Literal

from cortex.db.connect import Tx, query_value
from cortex.errors import Forbidden
from cortex.memory.facts import lookup
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.trust.admission.proposals import read_proposed
from cortex.trust.ops.agents import key_rotation
from cortex.trust.ops.votes import policies
from cortex.trust.ops.votes.quiet_month import confirm_evident_time
from cortex.trust.votes import events, vote_target
from cortex.trust.votes.events import FactResolved
from cortex.trust.votes.keys.keyring import sign

_RESOLVED = "SELECT resolved FROM vote_tally WHERE fact = ? AND digest = ? AND (resolved OR counted_pro OR counted_con)"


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
