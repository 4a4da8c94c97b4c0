"""The part of `apply` that updates tallies and verdicts, finalizes verdicts, and adjusts agents' evidence."""

from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from cortex.base import times
from cortex.db.connect import Tx, query_value
from cortex.errors import NotFound
from cortex.trust.votes import policy, tally
from cortex.trust.votes.events import Ballot
from cortex.trust.votes.policy import UNIT, VOUCHED, Policy
from cortex.trust.votes.tally import Sums

_LAST = times.parse(times.LAST)
_DECIDED = {"verified": 1, "disputed": -1}


@dataclass(frozen=True, slots=True)
class Agent:
    """An agent's row. The evidence is in millionths as of `day`, and excludes the prior of its trust level."""

    name: str
    level: str
    for_e6: int
    against_e6: int
    day: int

    @property
    def vouched(self) -> bool:
        return self.level in VOUCHED


@dataclass(slots=True)
class _Tally:
    """A row of vote_tally."""

    fact: str
    digest: bytes
    sums: Sums
    sigma_e6: int
    tenths: int | None
    verdict: str
    since: str
    due: str | None
    settled: int
    resolved: int
    there: bool = True


def to_day(ts: str) -> int:
    """Return the whole days since 1970-01-01 UTC."""
    return times.to_micros(ts) // times.DAY_MICROS


def require_agent(tx: Tx, name: str) -> Agent:
    row: Any = tx.execute(
        "SELECT name, level, for_e6, against_e6, day FROM vote_agent WHERE name = ?", (name,)
    ).fetchone()
    if row is None:
        raise NotFound(f"unknown agent {name}", "register it with `cortex agent add`")
    return Agent(*row)


def find_agent_like(tx: Tx, name: str) -> str | None:
    registered = query_value(tx, "SELECT name FROM vote_agent WHERE name = ? COLLATE NOCASE", (name,))
    return None if registered is None else str(registered)


def decay_evidence(stored: Agent, rules: Policy, day: int) -> tuple[int, int]:
    days = day - stored.day
    return (
        policy.fade(stored.for_e6, days, rules.half_life_days),
        policy.fade(stored.against_e6, days, rules.half_life_days),
    )


def apply_vote(tx: Tx, rules: Policy, ballot: Ballot, weight: int, *, vouched: bool, leaf: int, ts: str) -> None:
    digest = bytes.fromhex(ballot.fact_digest)
    row = _read_tally(tx, ballot.fact, digest)
    before: Any = None
    if row.there:
        before = tx.execute(
            "SELECT vote, weight_e6, vouched, counted FROM vote_current WHERE fact = ? AND digest = ? AND agent = ?",
            (ballot.fact, digest, ballot.agent),
        ).fetchone()
    if before is not None:
        row.sums.add(before[0], before[1], vouched=bool(before[2]), counted=bool(before[3]), times=-1)
    row.sums.add(ballot.vote, weight, vouched=vouched, counted=True)
    tx.execute(
        "INSERT OR REPLACE INTO vote_current (fact, digest, agent, vote, weight_e6, vouched, own, counted, leaf)"
        " VALUES (?, ?, ?, ?, ?, ?, ?, 1, ?)",
        (ballot.fact, digest, ballot.agent, ballot.vote, weight, vouched, ballot.agent == ballot.author, leaf),
    )
    _judge(tx, rules, row, ts)


def lower_trust(tx: Tx, rules: Policy, name: str, level: str, ts: str) -> None:
    """Cap the weight of an agent's current votes at the initial weight of its new trust level."""
    revoked = level == "revoked"
    vouched = level in VOUCHED
    max_weight = policy.compute_weight_e6(rules, level, 0, 0) if vouched else 0
    rows: list[Any] = tx.execute(
        "SELECT fact, digest, vote, weight_e6, vouched, counted FROM vote_current WHERE agent = ?"
        " ORDER BY fact, digest",
        (name,),
    ).fetchall()
    for fact, digest, vote, weight, was_vouched, counted in rows:
        row = _read_tally(tx, fact, digest)
        row.sums.add(vote, weight, vouched=bool(was_vouched), counted=bool(counted), times=-1)
        after = (min(weight, max_weight), vouched and bool(was_vouched), bool(counted) and not revoked)
        row.sums.add(vote, after[0], vouched=after[1], counted=after[2])
        tx.execute(
            "UPDATE vote_current SET weight_e6 = ?, vouched = ?, counted = ?"
            " WHERE fact = ? AND digest = ? AND agent = ?",
            (*after, fact, digest, name),
        )
        _judge(tx, rules, row, ts)


def judge_all(tx: Tx, rules: Policy, ts: str) -> None:
    keys: list[Any] = tx.execute("SELECT fact, digest FROM vote_tally ORDER BY fact, digest").fetchall()
    for fact, digest in keys:
        _judge(tx, rules, _read_tally(tx, fact, digest), ts)


def settle_due(tx: Tx, rules: Policy, ts: str) -> None:
    """Finalize the verdicts that stayed verified or disputed for the settling period, earliest due first."""
    rows: list[Any] = tx.execute(
        "SELECT fact, digest, due FROM vote_tally WHERE due <= ? ORDER BY due, fact, digest", (ts,)
    ).fetchall()
    for fact, digest, due in rows:
        row = _read_tally(tx, fact, digest)
        decided = _DECIDED[row.verdict]
        day = to_day(due)
        if row.settled == 0:
            _judge_voters(tx, rules, row, None, UNIT, day)
        elif row.settled != decided:
            _reverse_evidence(tx, rules, fact, digest, day)
        tx.execute(
            "UPDATE vote_tally SET due = NULL, settled = ? WHERE fact = ? AND digest = ?", (decided, fact, digest)
        )


def resolve(tx: Tx, rules: Policy, fact: str, digest: bytes, truth: int, ts: str) -> None:
    """Apply an admin's resolution: 1 for true, -1 for false, or 0 to reopen."""
    row = _read_tally(tx, fact, digest)
    if truth == row.resolved:
        return
    day = to_day(ts)
    _reverse_evidence(tx, rules, fact, digest, day)
    row.resolved = truth
    if truth:
        _judge_voters(tx, rules, row, truth, rules.resolve * UNIT, day)
    _judge(tx, rules, row, ts)


def _judge_voters(tx: Tx, rules: Policy, row: _Tally, truth: int | None, amount: int, day: int) -> None:
    """Add evidence for or against each voter. Judge by `truth`, or else by the other vouched agents' votes."""
    voters: list[Any] = tx.execute(
        "SELECT agent, vote, weight_e6, vouched FROM vote_current WHERE fact = ? AND digest = ? AND vote <> 0"
        " AND own = 0 ORDER BY agent",
        (row.fact, row.digest),
    ).fetchall()
    for name, vote, weight, vouched in voters:
        others = row.sums.vouched_sum - (vote * weight if vouched else 0)
        if truth is None and abs(others) <= rules.judge_e6:
            continue
        agreed = 1 if vote * (others if truth is None else truth) > 0 else -1
        _add_evidence(tx, rules, name, agreed, amount, day)
        tx.execute(
            "INSERT OR REPLACE INTO vote_judged (fact, digest, agent, agreed, amount_e6, day)"
            " VALUES (?, ?, ?, ?, ?, ?)",
            (row.fact, row.digest, name, agreed, amount, day),
        )


def _reverse_evidence(tx: Tx, rules: Policy, fact: str, digest: bytes, day: int) -> None:
    """Remove the evidence that votes on this revision earned, allowing for its decay since then."""
    rows: list[Any] = tx.execute(
        "SELECT agent, agreed, amount_e6, day FROM vote_judged WHERE fact = ? AND digest = ? AND amount_e6 > 0"
        " ORDER BY agent",
        (fact, digest),
    ).fetchall()
    for name, agreed, amount, since in rows:
        remaining = policy.fade(amount, day - since, rules.half_life_days)
        _add_evidence(tx, rules, name, agreed, -remaining, day)
    tx.execute("UPDATE vote_judged SET amount_e6 = 0 WHERE fact = ? AND digest = ?", (fact, digest))


def _add_evidence(tx: Tx, rules: Policy, name: str, agreed: int, amount: int, day: int) -> None:
    pro, con = decay_evidence(require_agent(tx, name), rules, day)
    if agreed > 0:
        pro = max(0, pro + amount)
    else:
        con = max(0, con + amount)
    tx.execute("UPDATE vote_agent SET for_e6 = ?, against_e6 = ?, day = ? WHERE name = ?", (pro, con, day, name))


def _read_tally(tx: Tx, fact: str, digest: bytes) -> _Tally:
    row: Any = tx.execute(_TALLY, (fact, digest)).fetchone()
    if row is None:
        return _Tally(fact, digest, Sums(), 0, None, "none", "", None, 0, 0, there=False)
    return _Tally(fact, digest, Sums(*row[:8]), *row[8:])


def _judge(tx: Tx, rules: Policy, row: _Tally, ts: str) -> None:
    sigma, tenths, verdict = tally.judge(row.sums, rules)
    row.due = _compute_due_time(rules, row, verdict, ts)
    if verdict != row.verdict or not row.there:
        row.since = ts
    row.sigma_e6 = sigma
    row.tenths = tenths
    row.verdict = verdict
    sums = row.sums
    tx.execute(
        _WRITE,
        (
            row.fact, row.digest, sums.vouched_sum, sums.vouched_abs, sums.others_sum, sums.others_abs,
            sums.vouched_pro, sums.vouched_con, sums.counted_pro, sums.counted_con, sigma, tenths, verdict, row.since,
            row.due, row.settled, row.resolved,
        ),
    )  # fmt: skip


def _compute_due_time(rules: Policy, row: _Tally, verdict: str, ts: str) -> str | None:
    """Return when a verdict becomes final. An unchanged verdict keeps its due time and is finalized only once."""
    if verdict not in _DECIDED or row.resolved or rules.rule == "linear":
        return None
    if verdict == row.verdict and (row.due is not None or row.settled == _DECIDED[verdict]):
        return row.due
    start = times.parse(ts)
    # Another node's log may contain any time, so clamp to the latest time that can be stored.
    return times.to_stored(start + min(timedelta(seconds=rules.settle_s), _LAST - start))


def read_vote_sums(tx: Tx, fact: str, digest: bytes) -> Sums:
    return _read_tally(tx, fact, digest).sums


_COLUMNS = (
    "vouched_sum, vouched_abs, others_sum, others_abs, vouched_pro, vouched_con, counted_pro, counted_con, sigma_e6,"
    " tenths, verdict, since, due, settled, resolved"
)
_TALLY = f"SELECT {_COLUMNS} FROM vote_tally WHERE fact = ? AND digest = ?"
_WRITE = (
    f"INSERT OR REPLACE INTO vote_tally (fact, digest, {_COLUMNS})"
    " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
)
