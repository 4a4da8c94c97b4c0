"""Fusion of several ranked lists into one.

`scores`, the default method, is a convex combination. The scores of each list's first LIST_DEPTH results are scaled to
the range 0 to 1, and summed with a weight per list (Bruch, Gai and Ingber, "An analysis of fusion functions for hybrid
retrieval", TOIS 2023). `rrf` is reciprocal rank fusion, in which each list contributes 1 / (C + rank) with C = 5
(Cormack, Clarke and Büttcher, SIGIR 2009). Both are normalized so that a result ranked first in every list scores 1.

Ranks hide how far one result is ahead of the next. On the benchmarks, `rrf` puts fewer relevant results in the top five
than vector search alone. `scores` puts more there.
"""

from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Literal

from msgspec import Struct

from cortex.base import limits

C = 5

ListName = Literal["text", "text-window", "vector", "vector-window"]
type Fusion = Literal["scores", "rrf"]
Ranked = Sequence[tuple[int, float]]

# In a vector list shorter than this, even the last result gets a score above 0.
SHORT = 10
# Very common words have BM25 scores near 0. Without this minimum, scaling would give them the weight of rare words.
BM25_MIN = 0.01
_WORDS = frozenset({"text", "text-window"})
WEIGHTS: Mapping[ListName, float] = {"text": 0.35, "text-window": 0.35, "vector": 0.65, "vector-window": 0.65}
# The weights for a query in a language that the embedding model does not support.
WORDS_FIRST: Mapping[ListName, float] = {"text": 0.7, "text-window": 0.7, "vector": 0.3, "vector-window": 0.3}
# The minimum full-text weight for a dialogue turn, including its window. Semantic search gets the rest.
TURN_WORDS = 0.40


class ListPosition(Struct, frozen=True, gc=False):
    """A result's one-based rank and raw score in one list."""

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
    """Merge the lists into one ranking, best first, with ties ordered by ID.

    Each list holds unique (id, score) pairs, best first. A single list keeps its own scores. Empty lists still count in
    the normalization, so a result found by only one of two lists scores lower.

    `unjudged` maps a result to the lists that could not score it, for example because it is not embedded yet. It is
    scored by the other lists alone. `window_shares` maps a dialogue turn to the share of its score that comes from
    window lists.
    """
    if len(lists) == 1:
        (ranked,) = lists.values()
        return [Fused(id_, score) for id_, score in ranked]
    normalized = normalize_lists(lists, how)
    default_weights = weights if how == "scores" else dict.fromkeys(lists, 1.0)
    total_weight = sum(default_weights[name] for name in normalized)
    sums = {id_: 0.0 for ranked in lists.values() for id_, _ in ranked}
    shares = {id_: share for id_, share in window_shares.items() if id_ in sums} if how == "scores" else {}
    if len(shares) < len(sums):
        for name, values in normalized.items():
            weight = default_weights[name] / total_weight
            for id_, value in values.items():
                sums[id_] += weight * value
    for id_ in (sums.keys() & unjudged.keys()).difference(shares):
        judged = [name for name in normalized if name not in unjudged[id_]]
        judged_weight = sum(default_weights[name] for name in judged)
        weighed = sum(default_weights[name] * normalized[name].get(id_, 0.0) for name in judged)
        sums[id_] = weighed / judged_weight if judged_weight else 0.0
    if shares:
        sums |= score_turns(normalized, unjudged, shares, max(TURN_WORDS, weights["text"]))
    return order_scores(round_scores(sums))


def round_scores(scores: Mapping[int, float]) -> dict[int, float]:
    """Round to nine digits, so that the order of floating-point additions cannot affect the ranking."""
    return {id_: (score * 1e9 + 0.5) // 1 / 1e9 for id_, score in scores.items()}  # much faster than `round`


def order_scores(scores: Mapping[int, float]) -> list[Fused]:
    """Return the results best first, with ties ordered by ID."""
    ids = sorted(scores)
    ids.sort(key=scores.__getitem__, reverse=True)
    return [Fused(id_, scores[id_]) for id_ in ids]


def normalize_lists(lists: Mapping[ListName, Ranked], how: Fusion) -> dict[ListName, dict[int, float]]:
    """Scale each list's scores to the range 0 to 1, and drop an uninformative window list."""
    normalized = {
        name: _scale_scores(name, ranked) if how == "scores" else _score_by_rank(ranked)
        for name, ranked in lists.items()
    }
    if how == "scores" and _get_top_score(lists, "text-window") < BM25_MIN <= _get_top_score(lists, "text"):
        # The words occur in nearly every window, so only the per-fact list can tell the results apart.
        del normalized["text-window"]
    return normalized


def score_turns(
    normalized: Mapping[ListName, Mapping[int, float]],
    unjudged: Mapping[int, frozenset[ListName]],
    window_shares: Mapping[int, float],
    by_words: float,
) -> dict[int, float]:
    """Score the dialogue turns in `window_shares`. If a window has no score, its turn gets the window's weight too."""
    text = normalized.get("text", {})
    text_window = normalized.get("text-window", {})
    vector = normalized.get("vector", {})
    vector_window = normalized.get("vector-window", {})
    absent = WEIGHTS.keys() - normalized.keys()
    scores = {}
    for id_, share in window_shares.items():
        missing = absent | unjudged[id_] if id_ in unjudged else absent
        window_words = 0.0 if "text-window" in missing else by_words * share
        words = 0.0 if "text" in missing else by_words - window_words
        window_meaning = 0.0 if "vector-window" in missing else (1.0 - by_words) * share
        meaning = 0.0 if "vector" in missing else 1.0 - by_words - window_meaning
        score = words * text.get(id_, 0.0) + window_words * text_window.get(id_, 0.0)
        score += meaning * vector.get(id_, 0.0) + window_meaning * vector_window.get(id_, 0.0)
        scores[id_] = score / (words + window_words + meaning + window_meaning or 1.0)
    return scores


def find_positions(lists: Mapping[ListName, Ranked], ids: Iterable[int]) -> dict[int, list[ListPosition]]:
    positions: dict[int, list[ListPosition]] = {id_: [] for id_ in ids}
    for name, ranked in lists.items():
        for rank, (id_, score) in enumerate(ranked, 1):
            if id_ in positions:
                positions[id_].append(ListPosition(name, rank, score))
    return positions


def _get_top_score(lists: Mapping[ListName, Ranked], name: ListName) -> float:
    ranked = lists.get(name)
    return ranked[0][1] if ranked else BM25_MIN


def _score_by_rank(ranked: Ranked) -> dict[int, float]:
    return {id_: (C + 1) / (C + rank) for rank, (id_, _) in enumerate(ranked, 1)}


def _scale_scores(name: ListName, ranked: Ranked) -> dict[int, float]:
    """Scale a list's scores so that the best is 1 and the last within LIST_DEPTH is 0.

    A short full-text list contains every match, so its scale starts at a raw score of 0. A short vector list contains
    every vector, so its last result may still be good and gets a score above 0.
    """
    counted = ranked[: limits.LIST_DEPTH]
    if not counted:
        return {}
    highest = counted[0][1]
    lowest = counted[-1][1]
    floor = 0.0
    if name in _WORDS:
        lowest = 0.0 if len(counted) < limits.LIST_DEPTH else lowest
        spread = max(highest - lowest, BM25_MIN)
    else:
        floor = max(0.0, 1 - len(counted) / SHORT)
        spread = highest - lowest
    if spread <= 0:
        return {id_: 1.0 for id_, score in ranked if score >= highest}
    return {id_: floor + (1 - floor) * (score - lowest) / spread for id_, score in ranked if score >= lowest}
