"""The operation that shows a fact's score, its verdict, and the contribution of each vote."""

from typing import Annotated, Any

from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.ops import fields
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Request, Tool, operation
from cortex.trust.ops.votes.tally import AdminResolution, Tally, find_last_resolution, read_tally_fields
from cortex.trust.votes import log as logs
from cortex.trust.votes import standing, vote_target


class ShownVote(Result, frozen=True, kw_only=True):
    """One agent's current vote on a fact, and its contribution to the sum. `why_zero` explains a weight of 0."""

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
    """A fact's tally, the current votes on its newest revision, and the admin's resolution, if any."""

    resolution: AdminResolution | None
    votes: list[ShownVote]
    more: Annotated[int, Meta(description="Number of votes beyond the limit.")]
    earlier: Annotated[int, Meta(description="Votes on earlier revisions, which do not count for this one.")]


class ReadVotes(Request[FactVotes], frozen=True, kw_only=True):
    """Read the votes on a fact."""

    id: fields.FactId
    limit: Annotated[int, Meta(description="Maximum number of votes.", ge=1, le=limits.PAGE_MAX)] = limits.PAGE_DEFAULT
    consistency: Consistency = "local"


@operation(
    "vote.read",
    effect="read",
    runs_on="project",
    method="votes",
    cli=(Cli("votes ID", completes="id"),),
    mcp=Tool("trust", title="Read the votes on a fact"),
    http=("GET /v1/facts/{id}/votes",),
    access=Access(confined=True),
    private=Private(route="vote"),
    remote=Remote(on_device="ask_hub"),
)
async def read(ctx: Context, request: ReadVotes) -> FactVotes:
    """Show a fact's score, verdict and votes.

    Includes the weight of each vote, and what is still needed for a verdict.
    """

    def run(tx: Tx) -> FactVotes:
        target = vote_target.find_target(tx, request.id, ctx.reach, retracted=True)
        log = logs.get_log(tx)
        votes = [] if log is None else standing.list_current_votes(tx, log, target.fact, target.digest, request.limit)
        counts: Any = tx.execute(
            "SELECT count(*) FILTER (WHERE digest = ?2), count(*) FILTER (WHERE digest <> ?2) FROM vote_current"
            " WHERE fact = ?1",
            (target.fact, target.digest),
        ).fetchone()
        return FactVotes(
            **read_tally_fields(tx, log, target),
            resolution=None if log is None else find_last_resolution(tx, target.fact, target.digest),
            votes=[to_shown_vote(tx, vote) for vote in votes],
            more=counts[0] - len(votes),
            earlier=counts[1],
        )

    return await ctx.database.read(run)


def to_shown_vote(tx: Tx, vote: standing.HeldVote) -> ShownVote:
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
