"""The tally of a fact's votes and the admin's latest resolution, as they appear in responses."""

from typing import Annotated, Any, Literal

from msgspec import Meta

from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.trust.votes import standing
from cortex.trust.votes.log import Log
from cortex.trust.votes.standing import Standing
from cortex.trust.votes.tally import Verdict
from cortex.trust.votes.vote_target import VoteTarget

Truth = Literal["true", "false", "open"]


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


class AdminResolution(Result, frozen=True, kw_only=True):
    """The latest resolution of a revision. The log records the admin key, but not who used it."""

    truth: Truth
    key: str
    reason: str | None
    at: str
    entry: int


# The display text of each resolution, and its number in an event.
WORDS: dict[Truth, str] = {
    "true": "resolved as true",
    "false": "resolved as false",
    "open": "reopened for voting",
}
NUMBERS: dict[Truth, Literal[-1, 0, 1]] = {"true": 1, "false": -1, "open": 0}
TRUTHS: dict[int | None, Truth] = {number: truth for truth, number in NUMBERS.items()}


def describe_resolution(number: int | None) -> str:
    truth = TRUTHS.get(number)
    return "settled" if truth is None else WORDS[truth]


def find_last_resolution(tx: Tx, fact: str, digest: bytes) -> AdminResolution | None:
    row: Any = tx.execute(
        "SELECT l.id - 1, l.timestamp, json_extract(l.event, '$.truth'), json_extract(l.event, '$.key'), r.reason"
        " FROM vote_ledger AS l LEFT JOIN vote_reason AS r ON r.event_id = l.event_id"
        " WHERE l.kind <> 'vote' AND l.kind = 'resolve' AND json_extract(l.event, '$.fact') = ?"
        " AND json_extract(l.event, '$.fact_digest') = ? ORDER BY l.id DESC LIMIT 1",
        (fact, digest.hex()),
    ).fetchone()
    if row is None:
        return None
    entry, at, truth, key, reason = row
    return AdminResolution(truth=TRUTHS.get(truth, "open"), key=key, reason=reason, at=at, entry=entry)
