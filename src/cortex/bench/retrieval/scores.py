"""Retrieval quality measures, each with a bootstrap confidence interval."""

import math
from collections.abc import Sequence
from typing import Annotated

import numpy as np
from msgspec import Meta, Struct, field, structs
from numpy.typing import NDArray

from cortex.bench import figures
from cortex.bench.retrieval.collection import Question

TOP_K = 10
RESAMPLES = 1_000

_SEED = 20_260_101
_DIGITS = 4


class Answered(Struct, frozen=True):
    """The hits of one question, best first, and the search time. `sessions` are ordered by their best turn."""

    found: list[str]
    ms: float
    sessions: list[str] = []


class Judged(Struct, frozen=True):
    """The measures of one question."""

    recall_5: float = field(name="recall@5")
    recall_10: float = field(name="recall@10")
    any_5: float = field(name="any@5")
    mrr: float
    ndcg_10: float = field(name="ndcg@10")


class Spread(Struct, frozen=True):
    """A mean over the questions, with its 95% bootstrap confidence interval."""

    mean: float
    low: float
    high: float


class Percentiles(Struct, frozen=True):
    """The median and the 95th percentile."""

    p50: float
    p95: float


class Measures(Struct, frozen=True):
    """The measures over all questions."""

    recall_5: Spread = field(name="recall@5")
    recall_10: Spread = field(name="recall@10")
    any_5: Spread = field(name="any@5")
    mrr: Annotated[Spread, Meta(description="Mean reciprocal rank of the first relevant hit in the top ten.")]
    ndcg_10: Spread = field(name="ndcg@10")


class Scores(Measures, frozen=True):
    """The measures for one search mode, and its latency."""

    latency_ms: Percentiles


class SessionJudged(Struct, frozen=True):
    """The session-level measures of one question, under LongMemEval's names."""

    any_5: float = field(name="recall_any@5")
    all_5: float = field(name="recall_all@5")
    ndcg_5: float = field(name="ndcg_any@5")
    any_10: float = field(name="recall_any@10")
    all_10: float = field(name="recall_all@10")
    ndcg_10: float = field(name="ndcg_any@10")


# Keyed by the name of a session-level measure.
SessionScores = dict[str, Spread]

SESSION_NAMES = SessionJudged.__struct_encode_fields__
MEASURES = Judged.__struct_fields__
NAMES = Judged.__struct_encode_fields__


def judge(question: Question, answered: Answered) -> Judged:
    relevances = [question.relevant.get(name, 0.0) for name in answered.found[:TOP_K]]
    places = [place for place, worth in enumerate(relevances, 1) if worth > 0]
    in_5 = sum(place <= 5 for place in places)
    ideal = sorted(question.relevant.values(), reverse=True)[:TOP_K]
    return Judged(
        recall_5=in_5 / len(question.relevant),
        recall_10=len(places) / len(question.relevant),
        any_5=float(in_5 > 0),
        mrr=1 / places[0] if places else 0.0,
        ndcg_10=_compute_dcg(relevances) / _compute_dcg(ideal),
    )


def judge_sessions(question: Question, answered: Answered) -> SessionJudged:
    """Compare the top 5 and top 10 sessions with the sessions that contain the answer."""
    values: list[float] = []
    for k in (5, 10):
        are_right = [session in question.sessions for session in answered.sessions[:k]]
        ideal = [True] * min(k, len(question.sessions))
        ndcg = _sum_session_gains(are_right) / _sum_session_gains(ideal)
        values += [float(any(are_right)), float(sum(are_right) == len(question.sessions)), ndcg]
    return SessionJudged(*values)


def _sum_session_gains(are_right: Sequence[bool]) -> float:
    """LongMemEval discounts by log2(rank), so the first two ranks count the same."""
    return math.fsum(is_right / math.log2(max(2, place)) for place, is_right in enumerate(are_right, 1))


def score_sessions(judged: Sequence[SessionJudged]) -> SessionScores:
    return _bootstrap_intervals(_to_array(judged), SESSION_NAMES)


def score(judged: Sequence[Judged], answers: Sequence[Answered]) -> Scores:
    walls = [answered.ms for answered in answers]
    latency = Percentiles(_round_value(figures.percentile(walls, 50)), _round_value(figures.percentile(walls, 95)))
    return Scores(**_bootstrap_intervals(_to_array(judged)), latency_ms=latency)


def compute_gain(better: Sequence[Judged], worse: Sequence[Judged]) -> Measures:
    """Return one mode's advantage over another on the same questions. It is significant if `low` is above 0."""
    return Measures(**_bootstrap_intervals(_to_array(better) - _to_array(worse)))


def _compute_dcg(relevances: Sequence[float]) -> float:
    return math.fsum(worth / math.log2(place + 1) for place, worth in enumerate(relevances, 1))


def _to_array(judged: Sequence[Judged] | Sequence[SessionJudged]) -> NDArray[np.float64]:
    return np.array([structs.astuple(one) for one in judged], dtype=np.float64)


def _bootstrap_intervals(table: NDArray[np.float64], names: Sequence[str] = MEASURES) -> dict[str, Spread]:
    """Return each measure's mean and confidence interval. All measures and modes use the same resamples."""
    count = len(table)
    source = np.random.Generator(np.random.PCG64(_SEED))
    draws = np.empty((RESAMPLES, table.shape[1]))
    for number in range(RESAMPLES):
        times = np.bincount(source.integers(0, count, count), minlength=count)
        draws[number] = times @ table / count
    lows, highs = np.percentile(draws, (2.5, 97.5), axis=0)
    columns = zip(names, table.mean(axis=0), lows, highs, strict=True)
    return {name: Spread(*(round(float(value), _DIGITS) for value in values)) for name, *values in columns}


def _round_value(value: float) -> float:
    return float(f"{value:.4g}")
