"""The history checker accepts exactly the histories that a single log could produce."""

import math
import random
from collections import Counter
from itertools import combinations, permutations

import pytest
from msgspec import structs

from cortex.bench.cluster.linearizability import LedgerVote, ReadCall, RecordedCall, VoteCall, find_violations

# A vote is named by its fact, its agent and a number: "xa1".


def vote(name: str, start: float, end: float = math.inf, entry: int | None = None) -> VoteCall:
    return VoteCall(start=start, end=end, vote_id=name, fact=name[0], agent=name[1], vote=1, entry=entry)


def read(fact: str, start: float, end: float, *names: str) -> ReadCall:
    return ReadCall(start=start, end=end, fact=fact, vote_ids=frozenset(names))


def check(history: list[RecordedCall], ledger: str) -> list[str]:
    entries = [LedgerVote(entry, name, name[0], name[1], 1) for entry, name in enumerate(ledger.split())]
    return [violation.partition(":")[0] for violation in find_violations(history, entries)]


GOOD = {
    "concurrent votes in either order": ([vote("xa1", 0, 3, 1), vote("xb1", 1, 2, 0)], "xb1 xa1"),
    "reads during a vote": ([vote("xa1", 0, 9, 0), read("x", 1, 2), read("x", 3, 4, "xa1")], "xa1"),
    "a replaced vote": ([vote("xa1", 0, 1, 0), vote("xa2", 2, 3, 1), read("x", 4, 5, "xa2")], "xa1 xa2"),
    "an unknown outcome that never counts": ([vote("xa1", 0), read("x", 1, 2)], ""),
    "an unknown outcome that counts late": ([vote("xa1", 0), vote("xb1", 5, 6, 0), read("x", 7, 8, "xb1")], "xb1 xa1"),
}
BAD = [
    ("lost", [vote("xa1", 0, 1, 0)], ""),
    ("doubled", [vote("xa1", 0)], "xa1 xa1"),
    ("invented", [], "xa1"),
    ("moved", [vote("xa1", 0, 1, 5)], "xa1"),
    ("changed", [structs.replace(vote("xa1", 0), vote=-1)], "xa1"),
    ("out of order", [vote("xa1", 0, 1, 1), vote("yb1", 2, 3, 0)], "yb1 xa1"),
    ("out of order", [read("x", 0, 1, "xa1"), vote("xa1", 2)], "xa1"),
    ("stale read", [vote("xa1", 0, 1, 0), read("x", 2, 3)], "xa1"),
    ("stale read", [vote("xa1", 0), read("x", 1, 2, "xa1"), read("x", 3, 4)], "xa1"),
    ("stale read", [vote("xa1", 0), vote("ya1", 0), read("y", 1, 2, "ya1"), read("x", 3, 4)], "xa1 ya1"),
    ("impossible read", [vote("xa1", 0), read("x", 1, 2, "xa1")], ""),
    ("impossible read", [vote("xa1", 0), vote("xb1", 0), read("x", 1, 2, "xb1")], "xa1 xb1"),
]


@pytest.mark.parametrize("name", GOOD)
def test_a_linearizable_history_is_accepted(name: str) -> None:
    assert check(*GOOD[name]) == []


@pytest.mark.parametrize(("kind", "history", "ledger"), BAD)
def test_a_bad_history_is_rejected_with_its_reason(kind: str, history: list[RecordedCall], ledger: str) -> None:
    assert check(history, ledger) == [kind]


def current_votes(log: list[str], fact: str) -> frozenset[str]:
    return frozenset({name[1]: name for name in log if name[0] == fact}.values())


def explains(order: tuple[RecordedCall, ...], ledger: list[str]) -> bool:
    """The definition: this order respects real time, and the model answers as recorded."""
    log: list[str] = []
    for call in order:
        if isinstance(call, VoteCall):
            log.append(call.vote_id)
        elif call.vote_ids != current_votes(log, call.fact):
            return False
    return log == ledger and not any(later.end < earlier.start for earlier, later in combinations(order, 2))


def test_the_checker_agrees_with_trying_every_order() -> None:
    verdicts: Counter[bool] = Counter()
    for seed in range(300):
        rng = random.Random(seed)
        ledger = [f"{rng.choice('xy')}{rng.choice('ab')}{n}" for n in range(3)]
        history: list[RecordedCall] = []
        for entry, name in enumerate(ledger):
            start = entry + rng.randrange(4)
            fact = rng.choice("xy")
            history.append(rng.choice([vote(name, start), vote(name, start, start + rng.randrange(4), entry)]))
            start = rng.randrange(8)
            history.append(read(fact, start, start + 1, *current_votes(ledger[: rng.randrange(4)], fact)))

        accepted = not check(history, " ".join(ledger))

        assert any(explains(order, ledger) for order in permutations(history)) == accepted, seed
        verdicts[accepted] += 1
    assert min(verdicts[True], verdicts[False]) > 50
