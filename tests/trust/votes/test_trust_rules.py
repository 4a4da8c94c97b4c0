"""The rules of reputation, one by one, with values that were worked out by hand (units of 1e-6)."""

from pathlib import Path
from typing import Any

import pytest
from vote_kit import VoteLog, digest_of, fact_id

from cortex.errors import ClockAhead, Conflict, KeyNotValid
from cortex.trust.votes import events, policy, tally
from cortex.trust.votes.policy import LINEAR, WEIGHTED
from cortex.trust.votes.tally import Sums

# ln(3), ln(9), ln(19): weights at reputation .75, .9 and .95 (the ceiling).
STANDARD = 1_098_612
TRUSTED = 2_197_224
MOST = 2_944_438


@pytest.fixture
def log(tmp_path: Path) -> VoteLog:
    return VoteLog(tmp_path / "log")


def row(log: VoteLog, columns: str, fact: int = 1) -> Any:
    found = log.tx.execute(f"SELECT {columns} FROM vote_tally WHERE fact = ?", (fact_id(fact),)).fetchone()
    return found[0] if found is not None and len(found) == 1 else found


def evidence(log: VoteLog, name: str) -> tuple[int, int]:
    found: Any = log.tx.execute("SELECT for_e6, against_e6 FROM vote_agent WHERE name = ?", (name,)).fetchone()
    return (found[0], found[1])


def settle(log: VoteLog, **later: float) -> None:
    """Let time go by, and an event that has nothing to do with the facts of the test."""
    log.wait(**(later or {"hours": 24}))
    if log.tx.execute("SELECT 1 FROM vote_agent WHERE name = 'clock'").fetchone() is None:
        log.agent("clock", "untrusted")
    else:
        log.vote("clock", 999, 1)


def test_initial_weight_of_each_level() -> None:
    weights = [
        policy.compute_weight_e6(WEIGHTED, level, 0, 0) for level in ("untrusted", "standard", "trusted", "revoked")
    ]

    assert weights == [0, STANDARD, TRUSTED, 0]


def test_reputation_stays_between_floor_and_ceiling() -> None:
    best, worst = (policy.compute_weight_e6(WEIGHTED, "standard", *told) for told in ((10**12, 0), (0, 10**12)))

    assert [best, worst] == [MOST, 0]
    assert [policy.compute_reputation_e6(WEIGHTED, "trusted", *told) for told in ((10**12, 0), (0, 10**12))] == [
        950_000,
        50_000,
    ]


def test_an_untrusted_agent_is_one_deviation_below_its_mean() -> None:
    # Beta(1 + 9, 1): mean 10/11, deviation sqrt(10 / (121 * 12)) = .0829883; r = .8261026; odds 4.750517; ln = 1.558253
    assert policy.compute_weight_e6(WEIGHTED, "untrusted", 9_000_000, 0) == 1_558_253


def test_evidence_fades_by_half_in_a_hundred_and_eighty_days() -> None:
    left = [policy.fade(1_000_000, days, 180) for days in (0, 1, 90, 180, 360, 100_000)]

    # Rounded toward zero: what is left never adds up to more than there was.
    assert left == [1_000_000, 996_156, 707_106, 500_000, 250_000, 0]


def test_three_standard_agents_verify_and_two_do_not(log: VoteLog) -> None:
    names = log.agents(3)

    verdicts = []
    for name in names:
        log.vote(name, 1)
        verdicts.append((row(log, "verdict"), row(log, "sigma_e6")))

    assert verdicts == [("none", STANDARD), ("none", 2 * STANDARD), ("verified", 3 * STANDARD)]


def test_two_agents_of_any_weight_are_not_enough(log: VoteLog) -> None:
    for name in log.agents(2, "trusted"):
        log.vote(name, 1)

    assert row(log, "verdict, sigma_e6") == ("none", 2 * TRUSTED)


def test_three_on_each_side_are_contested(log: VoteLog) -> None:
    for number, name in enumerate(log.agents(6)):
        log.vote(name, 1, 1 if number % 2 else -1)

    assert row(log, "verdict, sigma_e6") == ("contested", 0)


def test_a_verdict_is_settled_after_a_day_and_not_before(log: VoteLog) -> None:
    names = log.agents(4)
    for name in names:
        log.vote(name, 1)

    settle(log, hours=23)
    early = [evidence(log, name) for name in names]
    settle(log, hours=1)
    late = [evidence(log, name) for name in names]

    assert early == [(0, 0)] * 4
    assert late == [(1_000_000, 0)] * 4
    assert row(log, "settled, due") == (1, None)


def test_each_voter_is_scored_against_the_other_voters(log: VoteLog) -> None:
    # Three standard agents: the others of each come to 2 * 1.098612 = 2.197224, which is not beyond the bound.
    names = log.agents(3)
    for name in names:
        log.vote(name, 1)

    settle(log)

    assert [evidence(log, name) for name in names] == [(0, 0)] * 3


def test_dissenter_loses_and_the_author_earns_nothing(log: VoteLog) -> None:
    names = log.agents(6)
    for name in names[:5]:
        log.vote(name, 1, author="a4")
    log.vote(names[5], 1, -1, author="a4")

    settle(log)

    told = [evidence(log, name) for name in names]
    assert told == [(1_000_000, 0)] * 4 + [(0, 0), (0, 1_000_000)]


def test_withdrawn_and_later_votes_earn_nothing(log: VoteLog) -> None:
    names = log.agents(7)
    for name in names[:6]:
        log.vote(name, 1)
    log.vote(names[5], 1, 0)

    settle(log)
    log.vote(names[6], 1)
    settle(log)

    assert [evidence(log, name) for name in names[5:]] == [(0, 0), (0, 0)]


def test_verdict_that_does_not_last_the_period_is_not_settled(log: VoteLog) -> None:
    names = log.agents(5)
    for name in names:
        log.vote(name, 1)
    log.wait(hours=20)
    for name in names[:3]:
        log.vote(name, 1, 0)
    log.wait(hours=1)
    for name in names[:3]:
        log.vote(name, 1)

    settle(log, hours=23)
    before = row(log, "settled")
    settle(log, hours=1)

    assert [before, row(log, "settled")] == [0, 1]


def test_reversed_settlement_revokes_remaining_evidence(log: VoteLog) -> None:
    names = log.agents(12)
    for name in names[:4]:
        log.vote(name, 1)
    settle(log)
    given = [evidence(log, name) for name in names[:4]]
    log.wait(days=20)
    for name in names[4:]:
        log.vote(name, 1, -1)
    settle(log)

    # Twenty days later: 1.0 has faded to 0.925875 in both places, so that nothing is left of it.
    assert row(log, "verdict, settled") == ("disputed", -1)
    assert [given, [evidence(log, name) for name in names[:4]]] == [[(1_000_000, 0)] * 4, [(0, 0)] * 4]
    assert [evidence(log, name) for name in names[4:]] == [(0, 0)] * 8


def test_untrusted_agents_together_weigh_a_quarter_of_the_vouched(log: VoteLog) -> None:
    sums = Sums(vouched_sum=4_000_000, vouched_abs=4_000_000, others_sum=-3_000_000, others_abs=3_000_000)

    assert tally.compute_sigma_e6(sums, WEIGHTED) == 3_000_000
    assert [tally.apply_cap(part, sums, WEIGHTED) for part in (-1_000_001, 1_000_001)] == [-333_333, 333_333]


def test_manual_resolution_is_immediate(log: VoteLog) -> None:
    names = log.agents(2)
    log.vote(names[0], 1)
    log.vote(names[1], 1, -1)

    log.by_admin(events.FactResolved, fact=fact_id(1), fact_digest=digest_of(1), reason_digest=None, truth=1)
    once = [evidence(log, name) for name in names]
    log.by_admin(events.FactResolved, fact=fact_id(1), fact_digest=digest_of(1), reason_digest=None, truth=1)
    twice = [evidence(log, name) for name in names]
    log.by_admin(events.FactResolved, fact=fact_id(1), fact_digest=digest_of(1), reason_digest=None, truth=-1)
    turned = [evidence(log, name) for name in names]
    log.by_admin(events.FactResolved, fact=fact_id(1), fact_digest=digest_of(1), reason_digest=None, truth=0)
    opened = [evidence(log, name) for name in names]

    assert [(1_000_000, 0), (0, 1_000_000)] == once == twice
    assert turned == [(0, 1_000_000), (1_000_000, 0)]
    assert opened == [(0, 0), (0, 0)]


def test_resolution_overrides_a_settlement(log: VoteLog) -> None:
    names = log.agents(4)
    for name in names:
        log.vote(name, 1)
    settle(log)

    log.by_admin(events.FactResolved, fact=fact_id(1), fact_digest=digest_of(1), reason_digest=None, truth=-1)

    assert [evidence(log, name) for name in names] == [(0, 1_000_000)] * 4
    assert row(log, "resolved, due") == (-1, None)


@pytest.mark.parametrize(
    ("before", "after", "weight", "vouched"),
    [
        ("trusted", "standard", STANDARD, 1),
        ("trusted", "untrusted", 0, 0),
        ("standard", "revoked", 0, 0),
        ("standard", "trusted", STANDARD, 1),
    ],
)
def test_votes_of_a_demoted_agent_weigh_less(log: VoteLog, before: str, after: str, weight: int, vouched: int) -> None:
    log.agent("ann", before)
    log.vote("ann", 1)

    log.trust("ann", after)

    assert log.tx.execute("SELECT weight_e6, vouched FROM vote_current").fetchone() == (weight, vouched)
    assert weight == row(log, "sigma_e6")


def test_lowering_never_makes_a_vote_weigh_more(log: VoteLog) -> None:
    log.agent("ann", "trusted")
    for fact in (2, 3, 4):
        log.vote("ann", fact)
        log.resolve(fact, -1)
    weighed = log.vote("ann", 1).weight_e6  # Beta(9, 4): ln(9/4) = .810930

    log.trust("ann", "standard")

    assert 810_930 == weighed == row(log, "sigma_e6")


def test_a_later_promotion_leaves_earlier_votes_as_they_were(log: VoteLog) -> None:
    log.agent("ann", "untrusted")
    log.vote("ann", 1)

    log.trust("ann", "trusted")

    assert log.tx.execute("SELECT weight_e6, vouched FROM vote_current").fetchone() == (0, 0)
    assert log.vote("ann", 1).weight_e6 == TRUSTED


def test_the_linear_rule_counts_tenths_and_settles_nothing(log: VoteLog) -> None:
    log.policy(LINEAR)
    names = log.agents(6, "untrusted")
    for name in names:
        log.vote(name, 1)

    settle(log)

    assert row(log, "tenths, verdict, due") == (16, "verified", None)
    assert tally.compute_consensus_score(row(log, "sigma_e6"), row(log, "tenths")) == 1.6


def test_policy_change_recomputes_every_verdict(log: VoteLog) -> None:
    for name in log.agents(3):
        log.vote(name, 1)

    log.policy(LINEAR)
    linear = row(log, "verdict, tenths, due")
    log.policy(WEIGHTED)

    assert linear == ("none", 13, None)
    assert (*row(log, "verdict, tenths"), row(log, "due") is not None) == ("verified", None, True)


def test_unchanged_policy_keeps_due_times(log: VoteLog) -> None:
    for name in log.agents(4):
        log.vote(name, 1)
    due = row(log, "due")
    log.wait(hours=12)

    log.policy(WEIGHTED)

    assert due == row(log, "due")


def test_ledger_time_never_runs_back(log: VoteLog) -> None:
    log.agent("ann")
    later = log.at
    log.wait(hours=-5)

    assert later == log.vote("ann", 1).ts


@pytest.mark.parametrize("kind", ["vote", "agent", "trust"])
def test_month_long_clock_jump_needs_admin_confirmation(log: VoteLog, kind: str) -> None:
    log.agent("ann")
    log.wait(days=31)

    with pytest.raises(ClockAhead):
        {
            "vote": lambda: log.vote("ann", 1),
            "agent": lambda: log.agent("bob"),
            "trust": lambda: log.trust("ann", "trusted"),
        }[kind]()
    log.policy(WEIGHTED)

    assert log.vote("ann", 1).weight_e6 == STANDARD


def test_key_validity_depends_on_log_position(log: VoteLog) -> None:
    log.agent("ann")
    early = log.ballot("ann", 1)
    late = log.ballot("ann", 2)
    log.put(early)

    log.rotate("ann")

    with pytest.raises(KeyNotValid, match="was rotated"):
        log.put(late)
    assert log.put(early).repeated


def test_a_key_is_introduced_once(log: VoteLog) -> None:
    log.agent("ann")
    again = log.event(
        events.AgentRegistered, admin=None, agent="bob", custody="agent",
        key=bytes(log.keys["ann"].verify_key).hex(), projects=["*"], trust="untrusted",
    )  # fmt: skip

    with pytest.raises(Conflict, match="was already used in this log"):
        log.put(log.sign_event(again, log.keys["ann"]))
