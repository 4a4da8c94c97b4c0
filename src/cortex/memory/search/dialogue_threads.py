"""Ordering of the turns of assistant conversations by how well their entire thread matches.

The evidence for a thread's subject is spread out: the user names it in one turn, and the assistant explains it in
another. A role helps to pick the turn within a thread, but says little about which thread is right. Turns only swap
positions and scores with each other, so a long thread never pushes an ordinary fact down.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass

from cortex.memory.search.dialogue_scores import NAMED_SPEAKER, ROLE_FACTORS, Turn, find_named_people
from cortex.memory.search.speakers import Speakers
from cortex.retrieval.index.fuse import Fused, ListName, weigh_turn_lists

# The weight of full-text against semantic scores. Embedders rate one user's turns as similar on any subject.
TRANSCRIPT_WORDS = 0.6
# How far the best turn's score moves from its own value (0) towards the thread's (1), on a logarithmic scale.
THREAD_PULL = 0.75
_THREAD_WINDOW_SHARE = 0.5


@dataclass(frozen=True)
class Evidence:
    """The normalized lists of a search. `unjudged` and `window_shares` are the arguments for `fuse`."""

    lists: Mapping[ListName, Mapping[int, float]]
    unjudged: Mapping[int, frozenset[ListName]]
    window_shares: Mapping[int, float]
    # The full-text weight for ordinary facts.
    words: float

    def score_turn(self, row_id: int) -> float:
        return self._score([row_id], self.window_shares.get(row_id, 0.0))

    def score_thread(self, row_ids: list[int]) -> float:
        """Return the score of a thread, from 0 to 1. Each list contributes its best turn."""
        return self._score(row_ids, _THREAD_WINDOW_SHARE)

    def _score(self, row_ids: list[int], window_share: float) -> float:
        judged = [name for name in self.lists if any(name not in self.unjudged.get(one, ()) for one in row_ids)]
        weights = weigh_turn_lists(window_share, judged, max(TRANSCRIPT_WORDS, self.words))
        total = sum(weights[name] for name in judged)
        best = sum(weights[name] * max(self.lists[name].get(one, 0.0) for one in row_ids) for name in judged)
        return best / total if total else 0.0


def reorder_turns(fused: list[Fused], turns: Mapping[int, Turn], evidence: Evidence, speakers: Speakers) -> list[Fused]:
    factors, people = ROLE_FACTORS[speakers.asked_role], find_named_people(speakers)
    threads: defaultdict[tuple[str, str], list[int]] = defaultdict(list)
    scores: dict[int, float] = {}
    for one in fused:
        if (turn := turns.get(one.id)) and turn.role:
            threads[turn.thread].append(one.id)
            scores[one.id] = evidence.score_turn(one.id) * factors[turn.role]
    for row_ids in threads.values():
        best = max(scores[row_id] for row_id in row_ids)
        pull = (evidence.score_thread(row_ids) / best) ** THREAD_PULL if best else 1.0
        for row_id in row_ids:
            scores[row_id] = scores[row_id] * pull + NAMED_SPEAKER * (turns[row_id].speaker in people)
    return _trade_places(fused, {row_id: round(score, 9) for row_id, score in scores.items()})


def _trade_places(fused: list[Fused], merits: Mapping[int, float]) -> list[Fused]:
    """Reassign the scores of some results in order of `merits`. Ties get equal scores, so that all nodes agree."""
    places = [one.score for one in fused if one.id in merits]
    by_merit = dict(zip(sorted(merits.values(), reverse=True), places, strict=True))
    traded = (Fused(one.id, by_merit[merits[one.id]]) if one.id in merits else one for one in fused)
    return sorted(traded, key=lambda one: (-one.score, one.id))
