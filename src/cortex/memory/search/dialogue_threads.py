"""Ordering of the turns of assistant conversations by how well their entire thread matches.

The evidence for a thread's subject is spread out: the user names it in one turn, and the assistant explains it in
another. A role helps to pick the turn within a thread, but says little about which thread is right. Turns only swap
positions and scores with each other, so a long thread never pushes an ordinary fact down.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cortex.memory.index.fuse import Fused, ListName, order_scores, round_scores, score_turns
from cortex.memory.search.dialogue_scores import NAMED_SPEAKER, ROLE_FACTORS, Turn, find_named_people
from cortex.memory.search.speakers import Speakers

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

    def score_turns(self, row_ids: Iterable[int]) -> dict[int, float]:
        shares = {row_id: self.window_shares.get(row_id, 0.0) for row_id in row_ids}
        return score_turns(self.lists, self.unjudged, shares, max(TRANSCRIPT_WORDS, self.words))

    def score_threads(self, threads: Mapping[int, int]) -> dict[int, float]:
        """Score each thread from 0 to 1, by its best turn in each list. `threads` maps a turn to its thread."""
        lists = {name: _find_best(scores, threads) for name, scores in self.lists.items()}
        judged = {thread for row_id, thread in threads.items() if row_id not in self.unjudged}
        unjudged: dict[int, frozenset[ListName]] = {}
        for row_id, names in self.unjudged.items():
            if row_id in threads and (thread := threads[row_id]) not in judged:
                unjudged[thread] = unjudged.get(thread, names) & names
        shares = dict.fromkeys(threads.values(), _THREAD_WINDOW_SHARE)
        return score_turns(lists, unjudged, shares, max(TRANSCRIPT_WORDS, self.words))


def reorder_turns(fused: list[Fused], turns: Mapping[int, Turn], evidence: Evidence, speakers: Speakers) -> list[Fused]:
    by_role = ROLE_FACTORS[speakers.asked_role]
    people = find_named_people(speakers)
    factors = {one.id: by_role[turn.role] for one in fused if (turn := turns.get(one.id)) and turn.role}
    # A thread is identified by the first of its turns in the ranking.
    first_turns: dict[tuple[str, str], int] = {}
    threads = {row_id: first_turns.setdefault(turns[row_id].thread, row_id) for row_id in factors}
    scores = {row_id: score * factors[row_id] for row_id, score in evidence.score_turns(factors).items()}
    by_thread = evidence.score_threads(threads)
    pulls = {thread: (by_thread[thread] / best) ** THREAD_PULL for thread, best in _find_best(scores, threads).items()}
    merits = {
        row_id: score * pulls.get(threads[row_id], 1.0) + NAMED_SPEAKER * (turns[row_id].speaker in people)
        for row_id, score in scores.items()
    }
    return _trade_places(fused, round_scores(merits))


def _find_best(scores: Mapping[int, float], threads: Mapping[int, int]) -> dict[int, float]:
    """Return the best score of each thread that has one above 0."""
    best: dict[int, float] = {}
    for row_id, score in scores.items():
        if row_id in threads and score > best.get(threads[row_id], 0.0):
            best[threads[row_id]] = score
    return best


def _trade_places(fused: list[Fused], merits: Mapping[int, float]) -> list[Fused]:
    """Reassign the scores of some results in order of `merits`. Ties get equal scores, so that all nodes agree."""
    places = [one.score for one in fused if one.id in merits]
    by_merit = dict(zip(sorted(merits.values(), reverse=True), places, strict=True))
    return order_scores({one.id: by_merit[merits[one.id]] if one.id in merits else one.score for one in fused})
