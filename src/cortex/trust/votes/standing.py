"""Reading the results of votes: a revision's tally, each vote's weight, and the reason for a weight of zero."""

from dataclasses import dataclass
from typing import Any

from cortex.db.connect import Tx
from cortex.trust.votes import policy, tally, verdicts
from cortex.trust.votes.log import Log
from cortex.trust.votes.policy import UNIT, Policy
from cortex.trust.votes.tally import Sums, Verdict

# The advice for a vote without weight. The MCP output replaces this exact text.
VOUCHING = "`cortex agent trust` vouches for it"


@dataclass(frozen=True, slots=True)
class Standing:
    """A revision's tally. `sigma` is the weighted sum, and `missing` lists what a verdict still needs."""

    verdict: Verdict
    resolved: bool
    consensus_score: float
    sigma: float
    rule: str
    since: str | None
    due: str | None
    missing: list[str]
    sums: Sums


@dataclass(frozen=True, slots=True)
class HeldVote:
    """An agent's current vote on a revision. `contribution` is the amount that it adds to the sum."""

    agent: str
    level: str
    vote: int
    weight: float
    contribution: float
    why_zero: str | None
    custody: str
    at: str
    entry: int
    event_id: str


def read_missing_support(tx: Tx, log: Log | None, fact: str, digest: bytes) -> list[str]:
    rules = policy.decode(log.policy) if log is not None else policy.WEIGHTED
    return tally.list_missing_support(read_standing(tx, log, fact, digest).sums, rules)


def read_standing(tx: Tx, log: Log | None, fact: str, digest: bytes) -> Standing:
    rules = policy.decode(log.policy) if log is not None else policy.WEIGHTED
    row: Any = tx.execute(_STANDING, (fact, digest)).fetchone()
    if row is None:
        sums = Sums()
        sigma, tenths, verdict = tally.judge(sums, rules)
        score = tally.compute_consensus_score(sigma, tenths)
        missing = tally.list_missing_conditions(sums, rules)
        return Standing(
            verdict,
            resolved=False,
            consensus_score=score,
            sigma=0.0,
            rule=rules.rule,
            since=None,
            due=None,
            missing=missing,
            sums=sums,
        )
    sums = Sums(*row[:8])
    sigma, tenths, verdict, since, due, resolved = row[8:]
    return Standing(
        verdict=tally.get_effective_verdict(verdict, resolved),
        resolved=resolved != 0,
        consensus_score=tally.compute_consensus_score(sigma, tenths, resolved),
        sigma=sigma / UNIT,
        rule=rules.rule,
        since=since,
        due=due,
        missing=[] if resolved else tally.list_missing_conditions(sums, rules),
        sums=sums,
    )


def compute_contribution(
    log: Log, vote: int, weight_e6: int, level: str, sums: Sums
) -> tuple[float, float, str | None]:
    """For a vote just added to `sums`, return its weight, its contribution, and why the weight is 0, if it is."""
    rules = policy.decode(log.policy)
    return _compute_weighting(
        rules, sums, vote, weight_e6, weight_e6, level, vouched=level in policy.VOUCHED, counted=1
    )


def list_current_votes(tx: Tx, log: Log, fact: str, digest: bytes, limit: int) -> list[HeldVote]:
    rules = policy.decode(log.policy)
    sums = verdicts.read_vote_sums(tx, fact, digest)
    rows: list[Any] = tx.execute(_CURRENT_VOTES, (fact, digest, limit)).fetchall()
    return [_decode_vote(row, rules, sums) for row in rows]


def find_agent_vote(tx: Tx, log: Log, fact: str, digest: bytes, agent: str) -> HeldVote | None:
    row: Any = tx.execute(_AGENT_VOTE, (fact, digest, agent)).fetchone()
    return (
        None if row is None else _decode_vote(row, policy.decode(log.policy), verdicts.read_vote_sums(tx, fact, digest))
    )


def _decode_vote(row: Any, rules: Policy, sums: Sums) -> HeldVote:
    agent, vote, weight, vouched, counted, leaf, level, recorded_weight, at, event_id, custody = row
    weighting = _compute_weighting(
        rules, sums, vote, weight, recorded_weight, level, vouched=bool(vouched), counted=counted
    )
    return HeldVote(agent, level, vote, *weighting, custody, at, leaf, event_id)


def _compute_weighting(
    rules: Policy, sums: Sums, vote: int, weight: int, recorded_weight: int, level: str, *, vouched: bool, counted: int
) -> tuple[float, float, str | None]:
    if rules.rule == "linear":
        part = vote * counted * UNIT // 10
        weight = counted * UNIT // 10
        why = None if weight else "the agent was revoked"
    else:
        part = vote * weight if vouched else tally.apply_cap(vote * weight, sums, rules)
        why = _explain_zero_weight(level, weight, recorded_weight, vouched)
    return weight / UNIT, part / UNIT, "the vote was withdrawn" if vote == 0 else why


def _explain_zero_weight(level: str, weight: int, recorded_weight: int, vouched: bool) -> str | None:
    if weight > 0:
        return None
    if level == "revoked":
        return "the agent was revoked"
    if recorded_weight > 0:
        return "the agent's trust was lowered after this vote"
    if not vouched and level in policy.VOUCHED:
        return "it was cast before an admin vouched for the agent: vote again"
    if level == "untrusted":
        return f"the agent is untrusted and has not earned any weight: {VOUCHING}"
    return "the agent has been wrong at least as often as right"


@dataclass(frozen=True, slots=True)
class AgentStanding:
    """An agent's current reputation (0.05 to 0.95 by default), and the weight of its next vote."""

    name: str
    level: str
    reputation: float
    weight: float
    evidence_for: float
    evidence_against: float
    since: str


def read_agent_standing(tx: Tx, log: Log, name: str, now: str) -> AgentStanding:
    rules = policy.decode(log.policy)
    stored = verdicts.require_agent(tx, name)
    pro, con = verdicts.decay_evidence(stored, rules, verdicts.to_day(max(now, log.ts)))
    since: Any = tx.execute("SELECT since FROM vote_agent WHERE name = ?", (name,)).fetchone()
    return AgentStanding(
        name=name,
        level=stored.level,
        reputation=policy.compute_reputation_e6(rules, stored.level, pro, con) / UNIT,
        weight=_compute_next_weight(rules, stored.level, pro, con) / UNIT,
        evidence_for=pro / UNIT,
        evidence_against=con / UNIT,
        since=since[0],
    )


def _compute_next_weight(rules: Policy, level: str, pro: int, con: int) -> int:
    if rules.rule == "linear":
        return 0 if level == "revoked" else UNIT // 10
    return policy.compute_weight_e6(rules, level, pro, con)


_STANDING = (
    "SELECT vouched_sum, vouched_abs, others_sum, others_abs, vouched_pro, vouched_con, counted_pro, counted_con,"
    " sigma_e6, tenths, verdict, since, due, resolved FROM vote_tally WHERE fact = ? AND digest = ?"
)
_SELECT_VOTES = (
    "SELECT c.agent, c.vote, c.weight_e6, c.vouched, c.counted, c.leaf, a.level, l.weight_e6, l.timestamp, l.event_id,"
    " k.custody FROM vote_current AS c JOIN vote_agent AS a ON a.name = c.agent"
    " JOIN vote_ledger AS l ON l.id = c.leaf + 1 JOIN vote_key AS k ON k.public = l.key"
)
_CURRENT_VOTES = f"{_SELECT_VOTES} WHERE c.fact = ? AND c.digest = ? ORDER BY c.leaf LIMIT ?"
_AGENT_VOTE = f"{_SELECT_VOTES} WHERE c.fact = ? AND c.digest = ? AND c.agent = ?"
