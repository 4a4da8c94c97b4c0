"""Looking up a word's projects gives the same rows as the full-text index's own project filter."""

import random
from contextlib import closing

import pytest

from cortex.memory.index import shared_words
from cortex.requests import NewFact, StoreFacts
from memory_harness import Memory

WORDS = ["tea", "coffee", "milk", "sugar"]


@pytest.mark.parametrize("rows_per_word", [3, 300])
def test_both_ways_give_the_same_weights(memory: Memory, monkeypatch: pytest.MonkeyPatch, rows_per_word: int) -> None:
    chance = random.Random(1)
    facts = [NewFact(content=f"lemon {number}", project="a") for number in range(5)]
    for number in range(150):
        content = " ".join(chance.choices(WORDS, [20, 5, 2, 1], k=3))
        facts.append(NewFact(content=f"{content} {number}", project=chance.choice("aab")))
    # These hide the first project's rows behind more rows than a lookup reads.
    facts += [NewFact(content=f"lemon {number}", project="c") for number in range(50)]
    memory.call(StoreFacts(facts=facts))
    words = [*WORDS, "lemon", "milk sugar", "unknown", "?"]
    scopes = [(projects, last) for projects in [(1,), (2,), (1, 2)] for last in [1, 80, shared_words.LAST_ROW]]

    def weigh_all() -> list[list[tuple[int, float]]]:
        with closing(memory.sql()) as tx:
            return [
                list(shared_words.weigh_rows(tx, words, projects, rows_per_word=rows_per_word, last=last).items())
                for projects, last in scopes
            ]

    by_word = weigh_all()
    monkeypatch.setattr(shared_words, "BUSY_ONE_IN", 0)

    assert by_word == weigh_all()
    assert 5 in dict(by_word[2])
