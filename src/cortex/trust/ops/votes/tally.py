"""The tally of a fact's votes, as it appears in responses."""

from typing import Annotated, Any

from msgspec import Meta

from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.trust.votes import standing
from cortex.trust.votes.log import Log
from cortex.trust.votes.standing import Standing
from cortex.trust.votes.tally import Verdict
from cortex.trust.votes.vote_target import VoteTarget


class Tally(Result, frozen=True, kw_only=True):
    """The tally of a fact's newest revision. `sigma` is the weighted sum of its votes."""

    fact: str
    revision: int
    digest: str
    verdict: Verdict
    resolved: bool
    consensus_score: float
    sigma: float
    rule: str
    since: str | None
    due: Annotated[str | None, Meta(description="When this verdict will affect the voters' reputation.")]
    missing: Annotated[list[str], Meta(description="What is still needed for a verdict.")]


def read_tally_fields(tx: Tx, log: Log | None, target: VoteTarget) -> dict[str, Any]:
    return to_tally_fields(target, standing.read_standing(tx, log, target.fact, target.digest))


def to_tally_fields(target: VoteTarget, result: Standing) -> dict[str, Any]:
    return {
        "fact": target.fact,
        "revision": target.revision,
        "digest": target.digest.hex(),
        "verdict": result.verdict,
        "resolved": result.resolved,
        "consensus_score": result.consensus_score,
        "sigma": result.sigma,
        "rule": result.rule,
        "since": result.since,
        "due": result.due,
        "missing": result.missing,
    }
