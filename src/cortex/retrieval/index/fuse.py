"""Several ranked lists become one. Pure.

`scores`, the default, is a convex combination: the scores of a list's first LIST_DEPTH results are stretched to reach
from 0 to 1, and added with a weight for each kind of list (Bruch, Gai and Ingber, "An analysis of fusion functions for
hybrid retrieval", TOIS 2023). `rrf` is reciprocal rank fusion with C = 5 (Cormack, Clarke and Büttcher, SIGIR 2009):
each list gives 1 / (C + rank). Either way the sum is divided by what the first place in every list would give: 1 means
first in all.

Ranks hide how far the first result of a list is ahead of the second. On the sets of docs/benchmarks.md reciprocal ranks
find fewer of the relevant results among the first five than vectors alone do; the combination finds more.
"""

from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Literal, TypeAlias

from msgspec import Struct

from cortex.base import limits

C = 5

ListName: TypeAlias = Literal["text", "text-window", "vector", "vector-window"]
Fusion: TypeAlias = Literal["scores", "rrf"]
Ranked: TypeAlias = Sequence[tuple[int, float]]

# A list of vectors with less results than this gives its last result something too.
SHORT = 10
# Words that stand in every other fact have scores about 0: stretched to 1 they would count as much as a rare name.
BM25_MIN = 0.01
_WORDS = frozenset({"text", "text-window"})
WEIGHTS: Mapping[ListName, float] = {"text": 0.35, "text-window": 0.35, "vector": 0.65, "vector-window": 0.65}
# For a question in a language that the model cannot read.
WORDS_FIRST: Mapping[ListName, float] = {"text": 0.7, "text-window": 0.7, "vector": 0.3, "vector-window": 0.3}
# What words count at least for a turn of a dialogue, its window included; meaning counts the rest.
TURN_WORDS = 0.40


class ListPosition(Struct, frozen=True, gc=False):
    """Where one list has a result: its rank, from 1, and its score in that list's own measure."""

    list: ListName
    rank: int
    score: float


class Fused(Struct, frozen=True, gc=False):
    """A result of the fusion."""

    id: int
    score: float


def fuse(
    lists: Mapping[ListName, Ranked],
    how: Fusion = "scores",
    unjudged: Mapping[int, frozenset[ListName]] = MappingProxyType({}),
    window_shares: Mapping[int, float] = MappingProxyType({}),
    weights: Mapping[ListName, float] = WEIGHTS,
) -> list[Fused]:
    """The results of all lists, best first; equal scores in the order of their ids.

    `unjudged` has, for results that some lists could not judge (they are not embedded yet), the names of those lists:
    such a result is measured by the others alone. `window_shares` has, for turns of dialogues, how much of their score
    comes from the lists of windows.

    A list is (id, score) pairs, best first, each id once. One list alone keeps its own scores. Empty lists count as
    lists: a result that only one of two could find is half as sure.
    """
    if len(lists) == 1:
        (ranked,) = lists.values()
        return [Fused(id_, score) for id_, score in ranked]
    worth = normalize_lists(lists, how)
    usual = weights if how == "scores" else dict.fromkeys(lists, 1.0)
    whole = sum(usual[name] for name in worth)
    sums = {id_: 0.0 for ranked in lists.values() for id_, _ in ranked}
    for name, values in worth.items():
        weight = usual[name] / whole
        for id_, value in values.items():
            sums[id_] += weight * value
    shares = window_shares if how == "scores" else {}
    for id_ in sums.keys() & (unjudged.keys() | shares.keys()):
        judged = [name for name in worth if name not in unjudged.get(id_, ())]
        own = weigh_turn_lists(shares[id_], judged, max(TURN_WORDS, weights["text"])) if id_ in shares else usual
        most = sum(own[name] for name in judged)
        sums[id_] = sum(own[name] * worth[name].get(id_, 0.0) for name in judged) / most if most else 0.0
    # Rounded, so that the order in which numbers were added makes no difference.
    ordered = sorted((-round(score, 9), id_) for id_, score in sums.items())
    return [Fused(id_, -score) for score, id_ in ordered]


def normalize_lists(lists: Mapping[ListName, Ranked], how: Fusion) -> dict[ListName, dict[int, float]]:
    """For each list that counts, the scores of its results on a scale from 0 to 1."""
    worth = {
        name: _stretched(name, ranked) if how == "scores" else _reciprocal(ranked) for name, ranked in lists.items()
    }
    if how == "scores" and _top(lists, "text-window") < BM25_MIN <= _top(lists, "text"):
        # A few windows in which the words stand everywhere tell nothing apart, while the facts do.
        del worth["text-window"]
    return worth


def weigh_turn_lists(share: float, judged: list[ListName], by_words: float) -> dict[ListName, float]:
    """The weights of the lists for a turn. Where its window is not judged, the turn counts for both."""
    words, meaning = share * ("text-window" in judged), share * ("vector-window" in judged)
    return {
        "text": by_words * (1 - words),
        "text-window": by_words * words,
        "vector": (1 - by_words) * (1 - meaning),
        "vector-window": (1 - by_words) * meaning,
    }


def positions_in(lists: Mapping[ListName, Ranked], ids: Iterable[int]) -> dict[int, list[ListPosition]]:
    """Where each of these results stands in the lists that have it."""
    found: dict[int, list[ListPosition]] = {id_: [] for id_ in ids}
    for name, ranked in lists.items():
        for rank, (id_, score) in enumerate(ranked, 1):
            if id_ in found:
                found[id_].append(ListPosition(name, rank, score))
    return found


def _top(lists: Mapping[ListName, Ranked], name: ListName) -> float:
    ranked = lists.get(name)
    return ranked[0][1] if ranked else BM25_MIN


def _reciprocal(ranked: Ranked) -> dict[int, float]:
    return {id_: (C + 1) / (C + rank) for rank, (id_, _) in enumerate(ranked, 1)}


def _stretched(name: ListName, ranked: Ranked) -> dict[int, float]:
    """What each result of this list is worth: 1 for the best, nothing for the last that counts.

    A list of words that is not full has all facts with these words: nothing is what a fact without them gets. In a list
    of a few vectors stands all there is, and its last need not be a bad one.
    """
    counted = ranked[: limits.LIST_DEPTH]
    if not counted:
        return {}
    most, least, floor = counted[0][1], counted[-1][1], 0.0
    if name in _WORDS:
        least = 0.0 if len(counted) < limits.LIST_DEPTH else least
        reach = max(most - least, BM25_MIN)
    else:
        floor = max(0.0, 1 - len(counted) / SHORT)
        reach = most - least
    if reach <= 0:
        return {id_: 1.0 for id_, score in ranked if score >= most}
    return {id_: floor + (1 - floor) * (score - least) / reach for id_, score in ranked if score >= least}
