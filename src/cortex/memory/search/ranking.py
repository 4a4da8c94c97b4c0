"""Ranking of pooled candidates, by fusing up to four lists. It reads no database.

The lists are full-text (BM25) and vector rankings, each over facts and over dialogue windows. A full-text search
without dialogues has one list and skips the fusion.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

from msgspec import Struct, structs

from cortex.base import times
from cortex.memory.index.fuse import (
    WEIGHTS,
    WORDS_FIRST,
    Fused,
    Fusion,
    ListName,
    Ranked,
    fuse,
    normalize_lists,
    order_scores,
    round_scores,
    score_turns,
)
from cortex.memory.search import dialogue_scores, period_ranking
from cortex.memory.search.candidates import Candidates, CandidateTraits, Lists, extend_lists, list_rows
from cortex.memory.search.dialogue_scores import NAMED_SPEAKER, ROLE_FACTORS, Turn, find_named_people
from cortex.memory.search.query import SearchQuery
from cortex.memory.search.speakers import Speakers

# The score factors of the best saved sessions. The others are dropped, because many repeat the words of one fact.
SESSION_WEIGHTS = (1.0, 0.9, 0.8)

# R: a fact recorded just now scores 20% higher. H: the boost halves every 30 days.
RECENCY = 0.2
RECENCY_HALF_LIFE_DAYS = 30.0
# C: the strength of the vote boost. A fact without votes has the score CONSENSUS_NEUTRAL.
CONSENSUS = 0.5
CONSENSUS_NEUTRAL = 1.0

# The weight of full-text against semantic scores. Embedders rate one user's turns as similar on any subject.
TRANSCRIPT_WORDS = 0.6
# How far the best turn's score moves from its own value (0) towards the thread's (1), on a logarithmic scale.
THREAD_PULL = 0.75
_THREAD_WINDOW_SHARE = 0.5


class RankedCandidates(Struct, frozen=True):
    """All candidates, best first, the lists that were fused, and the score boosts for the query's period."""

    fused: list[Fused]
    lists: Lists
    lifts: dict[int, float]
    close: bool


def rank_candidates(wanted: SearchQuery, candidates: Candidates, depth: int) -> RankedCandidates:
    """Rank the candidates. Equal scores are ordered oldest first, so the same facts always give the same order."""
    if not candidates.lists:
        return RankedCandidates([], {}, {}, close=True)
    lists = extend_lists(candidates.lists, candidates.more, depth)
    candidates = structs.replace(candidates, lists=lists)
    # Unknown ASCII words are usually identifiers, and the model does know their parts.
    weights = WEIGHTS if candidates.understood or wanted.query.isascii() else WORDS_FIRST
    nearness = candidates.nearness
    lifts: dict[int, float] = {}
    if wanted.phrase is not None:
        lifts, nearness = period_ranking.find_lifts(wanted.phrase, candidates, wanted.fusion, weights, depth)
    if nearness == "none":
        return RankedCandidates([], lists, {}, close=False)
    if "text-window" in lists or "vector-window" in lists:
        fused = _fuse_dialogues(candidates, wanted.fusion, weights, depth)
    else:
        fused = fuse(lists, wanted.fusion, _list_unjudged(candidates), weights=weights)
    fused = period_ranking.add_lifts(fused, lifts)
    if wanted.boosts:
        fused = _apply_boosts(wanted, fused, candidates.traits)
    if revs := {row: traits.rev for row, traits in candidates.traits.items() if traits.rev}:
        fused.sort(key=lambda one: (-one.score, revs[one.id]))
    if sessions := {row for row, traits in candidates.traits.items() if traits.is_session}:
        fused = _limit_sessions(fused, sessions)
        lifts = {one.id: lifts[one.id] for one in fused if one.id in lifts}
    return RankedCandidates(fused, lists, lifts, nearness == "close")


def take_best(wanted: SearchQuery, fused: list[Fused]) -> list[Fused]:
    if wanted.min_score is not None:
        fused = [one for one in fused if one.score >= wanted.min_score]
    return fused[: wanted.top_k]


def find_recency_expiry(now: str) -> str:
    return times.to_stored(_floor_to_hour(now) + timedelta(hours=1))


def _limit_sessions(fused: list[Fused], rows: set[int]) -> list[Fused]:
    """Keep the best sessions, and of equal ones the latest. They never all come before the best fact."""
    facts = [one for one in fused if one.id not in rows]
    sessions = sorted((one for one in reversed(fused) if one.id in rows), key=lambda one: -one.score)
    weighted = [Fused(one.id, one.score * weight) for one, weight in zip(sessions, SESSION_WEIGHTS, strict=False)]
    if facts and len(weighted) == len(SESSION_WEIGHTS):
        weighted[-1] = Fused(weighted[-1].id, min(weighted[-1].score, facts[0].score))
    return sorted([*facts, *weighted], key=lambda one: -one.score)


def _list_unjudged(candidates: Candidates) -> dict[int, frozenset[ListName]]:
    return {row: frozenset(traits.unembedded) for row, traits in candidates.traits.items() if traits.unembedded}


def _fuse_dialogues(
    candidates: Candidates, fusion: Fusion, weights: Mapping[ListName, float], depth: int
) -> list[Fused]:
    """Fuse the lists of projects with dialogues. Only turns are scored with windows and priors."""
    lists = candidates.lists
    speakers = candidates.speakers
    results = set(list_rows(lists))
    turns = {row: traits.turn for row, traits in candidates.traits.items() if traits.turn and row in results}
    shares = dialogue_scores.compute_window_shares(turns)
    unjudged = _list_unjudged(candidates)
    _add_windowless_facts(lists, set(shares), depth)
    # Windows and facts have separate BM25 statistics, so ignore the window list for a fact without a window.
    lacking: set[ListName] = {"text-window", "vector-window"} if speakers else {"text-window"}
    for row_id in results - shares.keys():
        unjudged[row_id] = unjudged.get(row_id, frozenset()) | lacking
    if speakers is None:
        # In a purely full-text or purely semantic search, equal weights for turn and window work best.
        return fuse(lists, fusion, unjudged)
    fused = fuse(lists, fusion, unjudged, shares, weights)
    mentions = [row for row, traits in candidates.traits.items() if traits.names_speaker]
    fused = dialogue_scores.add_priors(fused, turns, speakers, mentions)
    if fusion != "scores" or not any(turn.role for turn in turns.values()):
        return fused
    evidence = ThreadEvidence(normalize_lists(lists, "scores"), unjudged, shares, weights["text"])
    return _reorder_turns(fused, turns, evidence, speakers)


def _add_windowless_facts(lists: dict[ListName, Ranked], windowed: set[int], depth: int) -> None:
    """Add the facts without a window to the window vector list, using their own vectors.

    Otherwise the best window would top that list however far it is from the query, and a fact outside any dialogue
    could never rank first.
    """
    if "vector" in lists:
        alone = [one for one in lists["vector"] if one[0] not in windowed]
        lists["vector-window"] = sorted([*lists.get("vector-window", ()), *alone], key=lambda one: (-one[1], one[0]))[
            :depth
        ]


def _apply_boosts(wanted: SearchQuery, fused: list[Fused], traits: Mapping[int, CandidateTraits]) -> list[Fused]:
    now = _floor_to_hour(wanted.now)
    boosted = []
    for one in fused:
        age_days = None
        if "recency" in wanted.boosts:
            age_days = (now - times.parse(traits[one.id].known_since)).total_seconds() / 86_400
        consensus = traits[one.id].consensus if "consensus" in wanted.boosts else CONSENSUS_NEUTRAL
        boosted.append(Fused(one.id, apply_boosts(one.score, age_days=age_days, consensus_score=consensus)))
    return boosted


def _floor_to_hour(now: str) -> datetime:
    """Round the time down to the hour. Ages are measured from it, so a result stays cacheable for a while."""
    return times.parse(now).replace(minute=0, second=0, microsecond=0)


# Score boosts for recency and for votes. The formula is score x (1 + R x 2^(-age / H)) x (1 + C x (consensus - 1)),
# with the constants below.


def apply_boosts(score: float, *, age_days: float | None = None, consensus_score: float = CONSENSUS_NEUTRAL) -> float:
    halvings = None if age_days is None else max(0.0, age_days) / RECENCY_HALF_LIFE_DAYS
    recent = 0.0 if halvings is None else float(0.5**halvings)
    return score * (1 + RECENCY * recent) * (1 + CONSENSUS * (consensus_score - CONSENSUS_NEUTRAL))


# Ordering of the turns of assistant conversations by how well their entire thread matches. The evidence for a thread's
# subject is spread out: the user names it in one turn, and the assistant explains it in another. A role helps to pick
# the turn within a thread, but says little about which thread is right. Turns only swap positions and scores with each
# other, so a long thread never pushes an ordinary fact down.


@dataclass(frozen=True)
class ThreadEvidence:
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


def _reorder_turns(
    fused: list[Fused], turns: Mapping[int, Turn], evidence: ThreadEvidence, speakers: Speakers
) -> list[Fused]:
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
