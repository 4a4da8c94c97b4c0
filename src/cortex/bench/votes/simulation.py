"""Simulation of a scenario with the real rules, by running `trust.apply` on an in-memory database."""

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any

import apsw
from msgspec import Struct

from cortex.base import ids, times
from cortex.bench.votes import scenarios
from cortex.bench.votes.scenarios import Scenario, Voting, World
from cortex.db import migrate
from cortex.db.connect import Tx
from cortex.trust.votes import apply as rules
from cortex.trust.votes import events, policy, verdicts
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import AgentRegistered, Ballot, Event, Genesis, PolicySet, Signed
from cortex.trust.votes.log import Log

_SNAPSHOTS = 48
_BEGIN = datetime(2026, 1, 1, tzinfo=UTC)
_DAY_S = 86_400
_ORIGIN = "cortex/votes/0000000000000000/0000000000000000"
_AUTHOR = "author"  # The author never votes, so every vote can earn reputation.
# `apply` does not check signatures, because the receiver of an event has already done so.
_SIGNATURE = bytes(events.SIGNATURE_BYTES)
_SIGNS = {"verified": 1, "disputed": -1}


class Verdicts(Struct, frozen=True, kw_only=True):
    """Counts of the final verdicts under one rule. A fact is decided if it is verified or disputed."""

    facts: int
    decided: int
    wrong: int
    targets: int
    targets_decided: int
    targets_wrong: int


class ReputationSnapshot(Struct, frozen=True, kw_only=True):
    """The mean reputation of each group of agents at one time."""

    day: float
    means: dict[str, float]


class SimulatedRun(Struct, frozen=True, kw_only=True):
    """One run of a scenario. `linear` holds the verdicts for the same votes under the linear rule."""

    scenario: str
    seed: int
    weighted: Verdicts
    linear: Verdicts
    history: list[ReputationSnapshot]


def simulate(scenario: Scenario, seed: int, facts: int) -> SimulatedRun:
    world = scenarios.build_world(scenario, seed, facts)
    with _open_log(world) as (tx, log):
        history = _cast_votes(tx, log, world, scenarios.generate_votes(scenario, world, seed))
        weighted = _count_verdicts(tx, world)
        # The linear rule ignores history, so applying it at the end gives the same result as using it throughout.
        _apply(tx, log, PolicySet(at=log.ts, id=_make_id("policy", 0), key=_derive_key("admin"), log=_ORIGIN,
                                  policy=policy.LINEAR, v=1))  # fmt: skip
        linear = _count_verdicts(tx, world)
    return SimulatedRun(scenario=scenario.name, seed=seed, weighted=weighted, linear=linear, history=history)


@contextmanager
def _open_log(world: World) -> Iterator[tuple[Tx, Log]]:
    tx = apsw.Connection(":memory:")
    try:
        # The single transaction is never rolled back, so it needs no journal.
        tx.execute("PRAGMA journal_mode = OFF").fetchall()
        tx.execute("BEGIN")
        migrate.apply(tx, migrate.load_migrations())
        at = _format_time(-_DAY_S)
        genesis = Genesis(
            at=at,
            id=_make_id("genesis", 0),
            key=_derive_key("admin"),
            log=_ORIGIN,
            policy=policy.WEIGHTED,
            v=1,
            vkey="simulated",
        )
        rules.start(tx, Signed(genesis, (_SIGNATURE,)), at)
        log = logs.require_log(tx)
        for number, name in enumerate((*world.vouched, *world.identities)):
            trust: policy.Level = "standard" if number < len(world.vouched) else "untrusted"
            _apply(tx, log, AgentRegistered(
                admin=_derive_key("admin"), agent=name, at=at, custody="agent", id=_make_id("agent", number),
                key=_derive_key(name), log=_ORIGIN, projects=["*"], trust=trust, v=1,
            ))  # fmt: skip
        yield tx, log
    finally:
        tx.close()


def _cast_votes(tx: Tx, log: Log, world: World, votes: Sequence[Voting]) -> list[ReputationSnapshot]:
    facts = [(_make_id("fact", number), _derive_key(f"fact {number}")) for number in range(len(world.truth))]
    keys = {name: _derive_key(name) for name in (*world.vouched, *world.identities)}
    history = [_snapshot_reputations(tx, 0.0)]
    for number, (at_s, fact, agent, vote) in enumerate(votes):
        due_s = votes[-1].at_s * len(history) / _SNAPSHOTS
        if at_s >= due_s:
            history.append(_snapshot_reputations(tx, due_s))
        at = _format_time(at_s)
        ballot = Ballot(
            agent=agent, at=at, author=_AUTHOR, fact=facts[fact][0], fact_digest=facts[fact][1],
            id=_make_id("vote", number), key=keys[agent], log=_ORIGIN, reason_digest=None, v=1,
            vote=1 if vote > 0 else -1,
        )  # fmt: skip
        rules.apply(tx, log, Signed(ballot, (_SIGNATURE,)), at)
    return history


def _apply(tx: Tx, log: Log, event: Event) -> None:
    rules.apply(tx, log, Signed(event, (_SIGNATURE,) * len(events.list_signers(event))), event.at)


def _count_verdicts(tx: Tx, world: World) -> Verdicts:
    by_fact: dict[str, str] = dict(tx.execute("SELECT fact, verdict FROM vote_tally"))
    decided = set()
    wrong = set()
    for number, truth in enumerate(world.truth):
        sign = _SIGNS.get(by_fact.get(_make_id("fact", number), "none"), 0)
        if sign:
            decided.add(number)
        if sign == -truth:
            wrong.add(number)
    return Verdicts(
        facts=len(world.truth),
        decided=len(decided),
        wrong=len(wrong),
        targets=len(world.targets),
        targets_decided=len(decided & world.targets),
        targets_wrong=len(wrong & world.targets),
    )


def _snapshot_reputations(tx: Tx, at_s: float) -> ReputationSnapshot:
    day = verdicts.to_day(_format_time(at_s))
    rows: list[Any] = tx.execute("SELECT name, level, for_e6, against_e6, day FROM vote_agent").fetchall()
    groups: dict[str, list[int]] = {}
    for row in rows:
        agent = verdicts.Agent(*row)
        reputation = policy.compute_reputation_e6(
            policy.WEIGHTED, agent.level, *verdicts.decay_evidence(agent, policy.WEIGHTED, day)
        )
        groups.setdefault(agent.name.partition("-")[0], []).append(reputation)
    means = {group: round(sum(reputation) / len(reputation) / policy.UNIT, 6) for group, reputation in groups.items()}
    return ReputationSnapshot(day=round(at_s / _DAY_S, 3), means=means)


def _format_time(at_s: float) -> str:
    return times.to_stored(_BEGIN + timedelta(seconds=at_s))


_SPACES = {"genesis": 0, "policy": 1, "agent": 2, "fact": 3, "vote": 4}


def _make_id(kind: str, number: int) -> str:
    return ids.add_dashes(f"{_SPACES[kind] << 96 | number:032x}")


def _derive_key(name: str) -> str:
    return hashlib.sha256(name.encode()).hexdigest()
