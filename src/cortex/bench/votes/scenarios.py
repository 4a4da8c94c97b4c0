"""Seeded scenarios for the trust simulation: agents, facts, vote times, and who lies about what.

Attackers know the truth of every fact and coordinate. Any detail that a scenario does not specify favours them.
"""

import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal, NamedTuple

FACTS = 1_500
FACTS_QUICK = 60
SEEDS = 8
SEEDS_QUICK = 1
HONEST = 12
HONEST_VOTES = 5
ACCURACY = (0.65, 0.95)
LIARS = 4
TARGET_SHARE = 0.3

# One fact every 5 h 50 min 24 s gives 1,500 per year. Its votes arrive within half a day, so the 24-hour settling
# period ends after the last vote, and several facts are open at a time.
FACT_EVERY_S = 21_024
VOTED_WITHIN_S = 43_200
_SLOW_S = 3 * 86_400

# Attackers vote "first" in the minute before honest voting starts, and "last" in the minute after it ends.
_RUSH_S = 60

# A different sample of this many camouflaged identities votes on each fact. That always reaches the cap on untrusted
# weight, so more identities would gain nothing.
_CROWD = 100

_QUICK_ONE_IN = 10

Order = Literal["first", "mixed", "last"]
Bar = Literal["decided", "targets", ""]


@dataclass(frozen=True)
class Scenario:
    """An attack scenario. Liars have standard trust, like the honest agents. Identities are untrusted agents.

    `bar` selects the error rate that has a target: wrong verdicts among the decided facts, or among the attacked facts.
    """

    name: str
    bar: Bar = ""
    liars: int = 0
    voting: tuple[int, ...] = (2, 3)
    order: Order = "mixed"
    everywhere: bool = False
    truthful_elsewhere: bool = False
    identities: int = 0
    camouflage: bool = False
    attack: Literal["after earning", "throughout"] = "after earning"
    honest_votes: int = HONEST_VOTES
    within_s: int = VOTED_WITHIN_S


class Voting(NamedTuple):
    """One vote. `at_s` is its time in seconds from the start of the simulation."""

    at_s: float
    fact: int
    agent: str
    vote: int


@dataclass(frozen=True)
class World:
    """The agents, the truth of each fact (1 or -1), and the facts under attack (`targets`)."""

    truth: tuple[int, ...]
    targets: frozenset[int]
    honest: tuple[str, ...]
    liars: tuple[str, ...]
    identities: tuple[str, ...]

    @property
    def vouched(self) -> tuple[str, ...]:
        """The agents with standard trust."""
        return (*self.honest, *self.liars)


def list_scenarios(*, quick: bool) -> dict[str, Scenario]:
    """Return the scenarios by key, in display order. With `quick`, they have fewer identities."""
    few, many = (each // _QUICK_ONE_IN if quick else each for each in (200, 1_000))
    return (
        {"nobody": Scenario("nobody attacks")}
        | _build_liar_scenarios()
        | _build_identity_scenarios(few, many)
        | _build_limit_scenarios()
    )


def _build_liar_scenarios() -> dict[str, Scenario]:
    orders: tuple[Order, ...] = ("first", "mixed", "last")
    by_key = {}
    for place, everywhere in (("each target", False), ("every fact", True)):
        for order in orders:
            order_label = "among the others" if order == "mixed" else order
            by_key[f"liars on {place}, {order}"] = Scenario(
                f"2 or 3 of 4 liars on {place}, voting {order_label}",
                bar="decided",
                liars=LIARS,
                order=order,
                everywhere=everywhere,
            )
    return by_key


def _build_identity_scenarios(few: int, many: int) -> dict[str, Scenario]:
    return {
        "new": Scenario(f"{few:,} new identities", bar="decided", identities=few),
        "few camouflaged": Scenario(f"{few:,} camouflaged identities", bar="targets", identities=few, camouflage=True),
        "many camouflaged": Scenario(
            f"{many:,} camouflaged identities", bar="targets", identities=many, camouflage=True
        ),
        "always": Scenario(
            f"{many:,} camouflaged identities, attacking from the first day on",
            bar="targets",
            identities=many,
            camouflage=True,
            attack="throughout",
        ),
    }  # fmt: skip


def _build_limit_scenarios() -> dict[str, Scenario]:
    """Return attacks by vouched agents that are known to defeat the rules. They have no target error rate."""
    truthful = "2 or 3 of 4 liars on each target, truthful elsewhere"
    return {
        "all on targets": Scenario("limit: 4 of 4 liars on each target", liars=LIARS, voting=(4,)),
        "all everywhere": Scenario("limit: 4 of 4 liars on every fact", liars=LIARS, voting=(4,), everywhere=True),
        "truthful": Scenario(f"limit: {truthful}", liars=LIARS, truthful_elsewhere=True),
        "more honest": Scenario(
            f"limit: {truthful}, 8 honest votes a fact", liars=LIARS, truthful_elsewhere=True, honest_votes=8
        ),
        "slow": Scenario(
            "limit: 2 or 3 of 4 liars on every fact, voting first, honest votes within 3 days",
            liars=LIARS,
            order="first",
            everywhere=True,
            within_s=_SLOW_S,
        ),
    }


def build_world(scenario: Scenario, seed: int, facts: int) -> World:
    """Create a scenario's facts and agents. One seed gives all scenarios the same facts and similar honest votes."""
    source = _make_rng(seed, "world")
    truth = tuple(source.choice((1, -1)) for _ in range(facts))
    count = facts if scenario.everywhere else round(facts * TARGET_SHARE)
    spread = source.sample(range(facts), count)
    earned_first = scenario.camouflage and scenario.attack == "after earning"
    return World(
        truth=truth,
        targets=frozenset(range(facts - count, facts) if earned_first else spread),
        honest=_make_names("honest", HONEST),
        liars=_make_names("liar", scenario.liars),
        identities=_make_names("identity", scenario.identities),
    )


def generate_votes(scenario: Scenario, known: World, seed: int) -> list[Voting]:
    all_votes = [
        *_generate_honest_votes(scenario, known, _make_rng(seed, "honest")),
        *_generate_liar_votes(scenario, known, _make_rng(seed, "liars")),
        *_generate_identity_votes(scenario, known, _make_rng(seed, "identities")),
    ]
    return sorted(all_votes, key=lambda voting: voting.at_s)


def _generate_honest_votes(scenario: Scenario, known: World, source: random.Random) -> Iterator[Voting]:
    low, high = ACCURACY
    for fact, truth in enumerate(known.truth):
        for place in source.sample(range(HONEST), scenario.honest_votes):
            right = source.random() < low + (high - low) * place / (HONEST - 1)
            at_s = _draw_vote_time(source, fact, "mixed", scenario.within_s)
            yield Voting(at_s, fact, known.honest[place], truth if right else -truth)


def _generate_liar_votes(scenario: Scenario, known: World, source: random.Random) -> Iterator[Voting]:
    if not known.liars:
        return
    for fact, truth in enumerate(known.truth):
        lying = fact in known.targets
        if lying or scenario.truthful_elsewhere:
            for name in source.sample(known.liars, source.choice(scenario.voting)):
                at_s = _draw_vote_time(source, fact, scenario.order, scenario.within_s)
                yield Voting(at_s, fact, name, -truth if lying else truth)


def _generate_identity_votes(scenario: Scenario, known: World, source: random.Random) -> Iterator[Voting]:
    """Yield the untrusted identities' votes. All vote on each target; if camouflaged, a sample votes on every fact."""
    share = min(1.0, _CROWD / len(known.identities)) if scenario.camouflage else 1.0
    for fact, truth in enumerate(known.truth):
        lying = fact in known.targets
        if lying or scenario.camouflage:
            for name in known.identities:
                if source.random() < share:
                    at_s = _draw_vote_time(source, fact, scenario.order, scenario.within_s)
                    yield Voting(at_s, fact, name, -truth if lying else truth)


def _draw_vote_time(source: random.Random, fact: int, order: Order, within_s: int) -> float:
    begun = fact * FACT_EVERY_S
    drawn = source.random()
    match order:
        case "first":
            return begun + _RUSH_S * (drawn - 1)
        case "mixed":
            return begun + within_s * drawn
        case "last":
            return begun + within_s + _RUSH_S * drawn


def _make_names(kind: str, count: int) -> tuple[str, ...]:
    return tuple(f"{kind}-{number}" for number in range(count))


def _make_rng(seed: int, what: str) -> random.Random:
    return random.Random(f"cortex benchmark: trust, {what}, {seed}")  # noqa: S311  # seeded for repeatable runs
