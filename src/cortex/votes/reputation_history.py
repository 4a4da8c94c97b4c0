"""How an agent's reputation came to be: what it earned by its votes, and the trust that admins gave it."""

import bisect
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any

from msgspec import Meta, Struct

from cortex.base import times
from cortex.db.connect import Tx
from cortex.votes import policy, vote_weights
from cortex.votes.log import Log
from cortex.votes.policy import Policy
from cortex.votes.verdicts import day_of
from cortex.votes.vote_weights import UNIT

# What is read, and how many points are told.
CAREER_DAYS_MAX = 1_000
CAREER_FADING_POINTS = 60


class Milestone(Struct, frozen=True, kw_only=True):
    """An agent's standing on one day. `agreed` and `disagreed` count what it was measured by that day."""

    at: str
    level: str
    reputation: float
    weight: Annotated[float, Meta(description="What a vote of that day would weigh.")]
    agreed: int
    disagreed: int


class _Earned(Struct, frozen=True):
    """What the votes that were judged on one day added."""

    day: int
    pro: int
    con: int
    agreed: int
    disagreed: int


def reputation_history(tx: Tx, log: Log, name: str, now: str) -> list[Milestone]:
    """The days on which something changed and some between them, oldest first, the last being now.

    By the rules in force, from the judgements that stand: one that was taken back leaves no trace.
    """
    rules = policy.decode(log.policy)
    levels = [(str(at), str(level)) for at, level in tx.execute(_LEVELS, (name,))]
    if not levels:
        return []
    rows: list[Any] = tx.execute(_EARNED, (name,)).fetchall()
    earned = {row[0]: _Earned(*row) for row in rows[-CAREER_DAYS_MAX:]}
    last = max(now, log.ts)
    days = {day_of(at) for at, _ in levels[-CAREER_DAYS_MAX:]} | set(earned) | {day_of(last)}
    return _told(rules, levels, earned, sorted(days | _between(min(days), max(days))), last)


def _between(first: int, last: int) -> set[int]:
    """Days evenly spread, since reputation fades while nothing happens."""
    return set(range(first, last, max(1, (last - first) // CAREER_FADING_POINTS)))


def _told(
    rules: Policy, levels: list[tuple[str, str]], earned: dict[int, _Earned], days: list[int], last: str
) -> list[Milestone]:
    found, pro, con, since, starts = [], 0, 0, days[0], [at for at, _ in levels]
    for day in days:
        gained = earned.get(day, _Earned(day, 0, 0, 0, 0))
        standing = [
            vote_weights.fade(kept, day - since, rules.half_life_days) + more
            for kept, more in ((pro, gained.pro), (con, gained.con))
        ]
        if day in earned:
            # Fading is rounded, so it is counted from where the log counts it.
            pro, con, since = *standing, day
        at = last if day == day_of(last) else times.canonical(_EPOCH + timedelta(days=day + 1, microseconds=-1))
        level = levels[max(0, bisect.bisect_right(starts, at) - 1)][1]
        found.append(
            Milestone(
                at=at,
                level=level,
                reputation=vote_weights.reputation_e6(rules, level, *standing) / UNIT,
                weight=vote_weights.weight_e6(rules, level, *standing) / UNIT,
                agreed=gained.agreed,
                disagreed=gained.disagreed,
            )
        )
    return found


_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LEVELS = (
    "SELECT timestamp, json_extract(event, '$.trust') FROM vote_ledger"
    " WHERE kind <> 'vote' AND kind IN ('agent', 'trust') AND json_extract(event, '$.agent') = ? ORDER BY id"
)
# By way of the agent's own votes, which have an index.
_EARNED = (
    "SELECT j.day, sum(iif(j.agreed > 0, j.amount_e6, 0)), sum(iif(j.agreed < 0, j.amount_e6, 0)),"
    " count(*) FILTER (WHERE j.agreed > 0), count(*) FILTER (WHERE j.agreed < 0)"
    " FROM vote_current AS c JOIN vote_judged AS j ON j.fact = c.fact AND j.digest = c.digest AND j.agent = c.agent"
    " WHERE c.agent = ? AND j.amount_e6 > 0 GROUP BY j.day ORDER BY j.day"
)
