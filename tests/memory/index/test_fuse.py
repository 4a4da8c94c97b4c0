"""Properties of rank fusion."""

from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cortex.memory.index.fuse import WORDS_FIRST, ListName, ListPosition, Ranked, find_positions, fuse

NAMES: tuple[ListName, ...] = ("text", "text-window", "vector", "vector-window")

ids = st.lists(st.integers(1, 12), unique=True, max_size=12)
ranked = ids.map(lambda found: [(row_id, 1.0 - place / 100) for place, row_id in enumerate(found)])
lists = st.dictionaries(st.sampled_from(NAMES), ranked, min_size=1)
several = st.dictionaries(st.sampled_from(NAMES), ranked, min_size=2)


def test_score_is_the_normalized_sum_of_reciprocal_ranks() -> None:
    given_: Mapping[ListName, Ranked] = {
        "text": [(7, 3.5), (8, 2.0), (9, 1.0)],
        "vector": [(8, 0.9), (7, 0.8), (6, 0.1)],
    }

    fused = fuse(given_, "rrf")

    # (1/6 + 1/7) / (2/6), twice; then the third places: 1/8 / (2/6).
    assert [(one.id, pytest.approx(one.score)) for one in fused] == [(7, 13 / 14), (8, 13 / 14), (6, 3 / 8), (9, 3 / 8)]
    assert find_positions(given_, [7, 6]) == {
        7: [ListPosition("text", 1, 3.5), ListPosition("vector", 2, 0.8)],
        6: [ListPosition("vector", 3, 0.1)],
    }


def test_scores_are_normalized_per_list_and_weighted() -> None:
    words = [(row_id, float(11 - row_id)) for row_id in range(1, 12)]  # from 10 to 0
    meaning = [(row_id, row_id / 20) for row_id in range(11, 0, -1)]  # from .55 to .05

    scores = {one.id: one.score for one in fuse({"text": words, "vector": meaning})}

    assert {row_id: pytest.approx(scores[row_id]) for row_id in (1, 11)} == {1: 0.35, 11: 0.65}
    assert pytest.approx(scores[2]) == 0.35 * 0.9 + 0.65 * 0.1


def test_last_hit_of_a_short_vector_list_scores_above_zero() -> None:
    first, second = fuse({"text": [(1, 9.0), (2, 1.0)], "vector": [(1, 0.9), (2, 0.8)]})

    assert first.score == 1.0
    assert second.score == pytest.approx(0.65 * 0.8 + 0.35 * 1 / 9)


def test_top_hit_of_only_one_list_gets_that_lists_weight() -> None:
    assert [one.score for one in fuse({"text": [(1, 9.0)], "vector": []}, "rrf")] == [0.5]
    assert [one.score for one in fuse({"text": [(1, 9.0)], "vector": []})] == [0.35]


def test_empty_lists_give_no_results() -> None:
    assert fuse({}) == []
    assert fuse({"text": []}) == []
    assert fuse({"text": [], "vector": []}) == []


def test_a_list_alone_keeps_its_order_and_scores() -> None:
    fused = fuse({"vector": [(3, 0.5), (1, 0.5), (2, 0.25)]})

    assert [(one.id, one.score) for one in fused] == [(3, 0.5), (1, 0.5), (2, 0.25)]


@given(several)
def test_scores_are_in_the_unit_interval_and_sorted(given_: Mapping[ListName, Ranked]) -> None:
    fused = fuse(given_)

    assert all(0 <= one.score <= 1 for one in fused)
    assert sorted(fused, key=lambda one: (-one.score, one.id)) == fused


@given(lists)
def test_each_result_appears_once_with_its_positions(given_: Mapping[ListName, Ranked]) -> None:
    fused = fuse(given_)

    assert len(fused) == len({one.id for one in fused})
    standing = {
        (name, rank, row_id, score) for name, list_ in given_.items() for rank, (row_id, score) in enumerate(list_, 1)
    }
    found = find_positions(given_, [one.id for one in fused])
    assert standing == {(place.list, place.rank, row_id, place.score) for row_id in found for place in found[row_id]}


@given(several)
def test_list_order_does_not_matter(given_: Mapping[ListName, Ranked]) -> None:
    backward = fuse(dict(reversed(given_.items())))

    forward = fuse(given_)

    assert [one.id for one in forward] == [one.id for one in backward]
    assert [one.score for one in forward] == pytest.approx([one.score for one in backward])


@given(st.permutations(range(14)))
def test_ties_are_broken_by_lower_id(places: list[int]) -> None:
    def make_ranking(one: int, other: int) -> Ranked:
        found = [100 + place for place in range(14)]
        found[places[one]] = 2
        found[places[other]] = 1
        return [(row_id, 0.5) for row_id in found]

    fused = fuse({"text": make_ranking(0, 1), "text-window": make_ranking(1, 2), "vector": make_ranking(2, 0)})

    tied = [(one.id, one.score) for one in fused if one.id in {1, 2}]
    assert [row_id for row_id, _ in tied] == [1, 2]
    assert tied[0][1] == tied[1][1]


@given(st.lists(st.sampled_from(NAMES), min_size=2, unique=True), ids.filter(bool))
def test_top_hit_of_all_lists_scores_one(names: list[ListName], found: list[int]) -> None:
    fused = fuse({name: [(row_id, 0.5) for row_id in found] for name in names}, "rrf")

    assert fused[0].score == pytest.approx(1.0)
    assert found == [one.id for one in fused]


@given(several, st.integers(1, 12))
def test_a_better_rank_never_lowers_a_score(given_: dict[ListName, Ranked], row_id: int) -> None:
    before = {one.id: one.score for one in fuse(given_)}

    raised = {name: sorted(list_, key=lambda one: one[0] != row_id) for name, list_ in given_.items()}

    assert before.get(row_id, 0) <= {one.id: one.score for one in fuse(raised)}.get(row_id, 0) + 1e-12


def test_full_text_leads_for_turns_if_the_model_cannot_read_the_query() -> None:
    lists = {"text": [(1, 5.0)], "text-window": [(1, 5.0)], "vector": [(2, 0.9)], "vector-window": [(2, 0.9)]}
    shares = {1: 0.5, 2: 0.5}

    assert [one.id for one in fuse(lists, window_shares=shares)] == [2, 1]
    assert [one.id for one in fuse(lists, window_shares=shares, weights=WORDS_FIRST)] == [1, 2]
