"""Ranking of pooled candidates, by fusing up to four lists. It reads no database.

The lists are full-text (BM25) and vector rankings, each over facts and over dialogue windows. A full-text search
without dialogues has one list and skips the fusion.
"""

from collections.abc import Mapping
from datetime import datetime, timedelta

from msgspec import Struct, structs

from cortex.base import times
from cortex.memory.index import boost
from cortex.memory.index.fuse import WEIGHTS, WORDS_FIRST, Fused, Fusion, ListName, Ranked, fuse, normalize_lists
from cortex.memory.search import dialogue_scores, dialogue_threads, period_ranking
from cortex.memory.search.candidates import Candidates, CandidateTraits, Lists, extend_lists, list_rows
from cortex.memory.search.query import SearchQuery

# The score factors of the best saved sessions. The others are dropped, because many repeat the words of one fact.
SESSION_WEIGHTS = (1.0, 0.9, 0.8)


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
    evidence = dialogue_threads.Evidence(normalize_lists(lists, "scores"), unjudged, shares, weights["text"])
    return dialogue_threads.reorder_turns(fused, turns, evidence, speakers)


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
        consensus = traits[one.id].consensus if "consensus" in wanted.boosts else boost.CONSENSUS_NEUTRAL
        boosted.append(Fused(one.id, boost.apply_boosts(one.score, age_days=age_days, consensus_score=consensus)))
    return boosted


def _floor_to_hour(now: str) -> datetime:
    """Round the time down to the hour. Ages are measured from it, so a result stays cacheable for a while."""
    return times.parse(now).replace(minute=0, second=0, microsecond=0)
