"""The history of an agent's reputation: the evidence that its votes earned, and its changes of trust level."""

import bisect
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any

from msgspec import Meta, Struct

from cortex.base import times
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.trust.votes import policy
from cortex.trust.votes.log import Log
from cortex.trust.votes.policy import UNIT, Policy
from cortex.trust.votes.verdicts import to_day

# The maximum number of days with changes to read, and the number of extra points that show decay.
CAREER_DAYS_MAX = 1_000
CAREER_FADING_POINTS = 60


class Milestone(Result, frozen=True, kw_only=True):
    """An agent's reputation on one day. `agreed` and `disagreed` count its votes that were judged that day."""

    at: str
    level: str
    reputation: float
    weight: Annotated[float, Meta(description="The weight that a vote cast on that day would have.")]
    agreed: int
    disagreed: int


class _DailyEvidence(Struct, frozen=True):
    """The evidence added by the votes that were judged on one day."""

    day: int
    pro: int
    con: int
    agreed: int
    disagreed: int


def build_reputation_history(tx: Tx, log: Log, name: str, now: str) -> list[Milestone]:
    """Return the reputation for each day with a change and some days in between, oldest first, ending now.

    The history uses the current policy and the current judgements. A judgement that was reversed does not appear.
    """
    rules = policy.decode(log.policy)
    levels = [(str(at), str(level)) for at, level in tx.execute(_LEVELS, (name,))]
    if not levels:
        return []
    rows: list[Any] = tx.execute(_EARNED, (name,)).fetchall()
    earned = {row[0]: _DailyEvidence(*row) for row in rows[-CAREER_DAYS_MAX:]}
    last = max(now, log.ts)
    days = {to_day(at) for at, _ in levels[-CAREER_DAYS_MAX:]} | set(earned) | {to_day(last)}
    return _build_milestones(rules, levels, earned, sorted(days | _sample_days(min(days), max(days))), last)


def _sample_days(first: int, last: int) -> set[int]:
    """Return evenly spaced days, since reputation decays even when nothing happens."""
    return set(range(first, last, max(1, (last - first) // CAREER_FADING_POINTS)))


def _build_milestones(
    rules: Policy, levels: list[tuple[str, str]], earned: dict[int, _DailyEvidence], days: list[int], last: str
) -> list[Milestone]:
    milestones = []
    pro = 0
    con = 0
    since = days[0]
    starts = [at for at, _ in levels]
    for day in days:
        gained = earned.get(day, _DailyEvidence(day, 0, 0, 0, 0))
        standing = [
            policy.fade(evidence, day - since, rules.half_life_days) + gain
            for evidence, gain in ((pro, gained.pro), (con, gained.con))
        ]
        if day in earned:
            # Decay is rounded, so reset its starting point only on the days when the log does.
            pro, con, since = *standing, day
        at = last if day == to_day(last) else times.to_stored(_EPOCH + timedelta(days=day + 1, microseconds=-1))
        level = levels[max(0, bisect.bisect_right(starts, at) - 1)][1]
        milestones.append(
            Milestone(
                at=at,
                level=level,
                reputation=policy.compute_reputation_e6(rules, level, *standing) / UNIT,
                weight=policy.compute_weight_e6(rules, level, *standing) / UNIT,
                agreed=gained.agreed,
                disagreed=gained.disagreed,
            )
        )
    return milestones


_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LEVELS = (
    "SELECT timestamp, json_extract(event, '$.trust') FROM vote_ledger"
    " WHERE kind <> 'vote' AND kind IN ('agent', 'trust') AND json_extract(event, '$.agent') = ? ORDER BY id"
)
# Join through the agent's own votes, which are indexed.
_EARNED = (
    "SELECT j.day, sum(iif(j.agreed > 0, j.amount_e6, 0)), sum(iif(j.agreed < 0, j.amount_e6, 0)),"
    " count(*) FILTER (WHERE j.agreed > 0), count(*) FILTER (WHERE j.agreed < 0)"
    " FROM vote_current AS c JOIN vote_judged AS j ON j.fact = c.fact AND j.digest = c.digest AND j.agent = c.agent"
    " WHERE c.agent = ? AND j.amount_e6 > 0 GROUP BY j.day ORDER BY j.day"
)
