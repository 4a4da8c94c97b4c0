"""The votes on a fact, as they are read and shown: score, verdict, and what each vote adds."""

from typing import Annotated, Any

from msgspec import Meta, Struct

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory import vote_target
from cortex.ops import fields
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, Tool, operation
from cortex.ops.votes.last_resolution import AdminResolution, last_resolution
from cortex.ops.votes.tally import Tally, tally
from cortex.votes import log as logs
from cortex.votes import standing


class ShownVote(Struct, frozen=True, kw_only=True):
    """What one agent holds of a fact, and what that adds to the sum; `why_zero` says why it adds nothing."""

    agent: str
    level: str
    vote: int
    weight: float
    contribution: float
    why_zero: str | None
    custody: Annotated[str, Meta(description="agent: signed with its own key; server: Cortex signed for it.")]
    reason: str | None
    at: str
    entry: int
    vote_id: str


class FactVotes(Tally, frozen=True, kw_only=True):
    """Where a fact stands and why: each current vote on its newest revision, and a person's word if there is one."""

    resolution: AdminResolution | None
    votes: list[ShownVote]
    more: Annotated[int, Meta(description="Votes beyond those shown.")]
    earlier: Annotated[int, Meta(description="Votes on earlier revisions, which do not count for this one.")]


class ReadVotes(Request[FactVotes], frozen=True, kw_only=True):
    """Read the votes on a fact."""

    id: fields.FactId
    limit: Annotated[int, Meta(description="How many votes at most.", ge=1, le=limits.PAGE_MAX)] = limits.PAGE_DEFAULT
    consistency: Consistency = "local"


@operation(
    "vote.read",
    effect="read",
    order="local",
    method="votes",
    cli=(Cli("votes ID"),),
    mcp=Tool("trust", title="Read the votes on a fact"),
    http=("GET /v1/facts/{id}/votes",),
    confined=True,
)
async def read(ctx: Context, request: ReadVotes) -> FactVotes:
    """Explain where a fact stands: score, verdict, what is missing, and each vote with its weight."""

    def run(tx: Tx) -> FactVotes:
        on = vote_target.find_target(tx, request.id, ctx.reach, retracted=True)
        log = logs.get_log(tx)
        votes = [] if log is None else standing.current_votes(tx, log, on.fact, on.digest, request.limit)
        counts: Any = tx.execute(
            "SELECT count(*) FILTER (WHERE digest = ?2), count(*) FILTER (WHERE digest <> ?2) FROM vote_current"
            " WHERE fact = ?1",
            (on.fact, on.digest),
        ).fetchone()
        return FactVotes(
            **tally(tx, log, on),
            resolution=None if log is None else last_resolution(tx, on.fact, on.digest),
            votes=[to_shown_vote(tx, vote) for vote in votes],
            more=counts[0] - len(votes),
            earlier=counts[1],
        )

    return await ctx.database.read(run)


def to_shown_vote(tx: Tx, vote: standing.HeldVote) -> ShownVote:
    """A vote as it is shown, with its reason where that is held here."""
    row: Any = tx.execute("SELECT reason FROM vote_reason WHERE event_id = ?", (vote.event_id,)).fetchone()
    return ShownVote(
        agent=vote.agent,
        level=vote.level,
        vote=vote.vote,
        weight=vote.weight,
        contribution=vote.contribution,
        why_zero=vote.why_zero,
        custody=vote.custody,
        reason=None if row is None else row[0],
        at=vote.at,
        entry=vote.entry,
        vote_id=vote.event_id,
    )
