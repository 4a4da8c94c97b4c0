"""Retrieval scores: known values and general properties."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cortex.bench.retrieval import scores
from cortex.bench.retrieval.collection import Question
from cortex.bench.retrieval.scores import Answered, Judged

RELEVANT = {"a": 1.0, "b": 1.0}


def judge_results(found: str, relevant: dict[str, float] = RELEVANT) -> Judged:
    return scores.judge(Question("1", "?", relevant), Answered(list(found), 1.0))


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        ("ab", Judged(1.0, 1.0, 1.0, 1.0, 1.0)),
        ("xb", Judged(0.5, 0.5, 1.0, 0.5, (1 / math.log2(3)) / (1 + 1 / math.log2(3)))),
        ("vwxyza", Judged(0.0, 0.5, 0.0, 1 / 6, (1 / math.log2(7)) / (1 + 1 / math.log2(3)))),
        ("vwxyz", Judged(0.0, 0.0, 0.0, 0.0, 0.0)),
        ("", Judged(0.0, 0.0, 0.0, 0.0, 0.0)),
        ("0123456789ab", Judged(0.0, 0.0, 0.0, 0.0, 0.0)),
    ],
)
def test_question_is_scored_by_the_ranks_of_its_answers(found: str, expected: Judged) -> None:
    assert judge_results(found) == expected


def test_a_better_answer_counts_for_more() -> None:
    graded = {"a": 2.0, "b": 1.0}

    assert judge_results("ab", graded).ndcg_10 == 1.0
    assert (1 + 2 / math.log2(3)) / (2 + 1 / math.log2(3)) == pytest.approx(judge_results("ba", graded).ndcg_10)


@given(found=st.lists(st.sampled_from("abcdefghijklmnop"), unique=True, max_size=10))
def test_scores_are_consistent_fractions(found: list[str]) -> None:
    one = judge_results("".join(found))

    assert all(0 <= getattr(one, name) <= 1 for name in scores.MEASURES)
    assert one.recall_5 <= one.recall_10
    assert (one.recall_5 > 0) == (one.any_5 == 1)
    assert (one.recall_10 > 0) == (one.mrr > 0) == (one.ndcg_10 > 0)


def test_mean_is_deterministic_and_within_its_interval() -> None:
    some = [judge_results("ab")] * 30 + [judge_results("xy")] * 10
    answers = [Answered([], float(number)) for number in range(40)]

    first = scores.score(some, answers)
    again = scores.score(some, answers)

    assert first == again
    assert first.recall_5.mean == 0.75
    assert 0.55 < first.recall_5.low < 0.75 < first.recall_5.high < 0.9
    assert first.latency_ms.p50 == 19.0
    assert first.latency_ms.p95 == 37.0


def test_identical_scores_have_no_spread() -> None:
    found = scores.score([judge_results("ab")] * 5, [Answered([], 1.0)] * 5)

    assert scores.Spread(1.0, 1.0, 1.0) == found.ndcg_10


def test_gain_is_distinguished_from_noise() -> None:
    better = [judge_results("ab")] * 20
    worse = [judge_results("ab")] * 10 + [judge_results("xy")] * 10

    gained = scores.compute_gain(better, worse)
    nothing = scores.compute_gain(worse, worse)

    assert gained.recall_10.low > 0
    assert scores.Spread(0.0, 0.0, 0.0) == nothing.recall_10
