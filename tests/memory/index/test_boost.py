"""Score boosts for recent and vouched facts follow the documented formula."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cortex.memory.search.ranking import apply_boosts

AGES = st.floats(0, 1e6)
SCORES = st.floats(1e-6, 1e3)


@pytest.mark.parametrize(
    ("given_", "expected"),
    [
        ({}, 1.0),
        ({"age_days": None}, 1.0),
        ({"age_days": 0}, 1.2),
        ({"age_days": 30}, 1.1),
        ({"age_days": 60}, 1.05),
        ({"age_days": -5}, 1.2),
        ({"age_days": 1e9}, 1.0),
        ({"consensus_score": 1}, 1.0),
        ({"consensus_score": 2}, 1.5),
        ({"consensus_score": 0}, 0.5),
        ({"age_days": 30, "consensus_score": 2}, 1.65),
    ],
)
def test_the_formula_is_as_stated(given_: dict[str, float | None], expected: float) -> None:
    assert expected == pytest.approx(apply_boosts(1.0, **given_), rel=1e-12)


@given(SCORES, AGES, AGES)
def test_newer_fact_never_scores_lower(score: float, one: float, other: float) -> None:
    younger, older = sorted((one, other))

    assert apply_boosts(score, age_days=younger) >= apply_boosts(score, age_days=older)


@given(SCORES, AGES)
def test_recency_boost_is_at_most_20_percent(score: float, age: float) -> None:
    assert score <= apply_boosts(score, age_days=age) <= score * 1.2 * (1 + 1e-12)
