"""The candidates that one source has for a query, with their raw scores, and the pooling of several sources.

Candidates hold everything that the ranking needs, so the ranking is the same for a database and for a server.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from msgspec import structs

from cortex.base.result import Result
from cortex.memory.gate.sources import pool_row
from cortex.memory.index.fuse import ListName, Ranked
from cortex.memory.search import scoped_bm25
from cortex.memory.search.dialogue_scores import Turn
from cortex.memory.search.relevance import Relevance
from cortex.memory.search.scoped_bm25 import WordStatistics
from cortex.memory.search.speakers import Speakers

Lists = dict[ListName, Ranked]

VECTOR_LISTS: tuple[ListName, ...] = ("vector", "vector-window")
# The key in `Candidates.words` for the query together with its time phrase.
WHOLE_QUERY = "whole-query"
# The key for the saved sessions in the full-text list. Their statistics cover all texts, and those of facts do not.
SESSIONS = "sessions"

_NEAREST_FIRST: tuple[Relevance, ...] = ("close", "far", "none")


class CandidateTraits(Result, frozen=False, kw_only=True, omit_defaults=True):  # type: ignore[misc]
    """The properties of a candidate that affect its rank. Only those that the query needs are filled in."""

    fact_id: str = ""
    # Breaks ties, oldest first.
    rev: str = ""
    valid_from: str = ""
    # The time from which the recency boost counts.
    known_since: str = ""
    consensus: float = 1.0
    is_decision: bool = False
    is_episode: bool = False
    is_session: bool = False
    # The vector lists that could not score it, because it has no embedding.
    unembedded: tuple[ListName, ...] = ()
    turn: Turn | None = None
    names_speaker: bool = False
    # For a query with a time phrase:
    names_time: bool = False
    subject_words: tuple[str, ...] = ()


class Candidates(Result, frozen=True, kw_only=True):
    """The best matches for a query as lists of (candidate number, BM25 or cosine), before they are ranked together.

    `more` has matches that these lists may be too short for, such as those from the query's period. `whole_query` ranks
    by the query together with its time phrase. `words` has the statistics of each full-text list. `embedder` computed
    the cosines, and `understood` says whether it knows the query's words.
    """

    lists: Lists = {}
    more: Lists = {}
    whole_query: Ranked = ()
    words: dict[str, WordStatistics] = {}
    traits: dict[int, CandidateTraits] = {}
    nearness: Relevance = "none"
    speakers: Speakers | None = None
    embedder: str | None = None
    understood: bool = True


def list_rows(*groups: Lists) -> list[int]:
    return list({row: None for lists in groups for ranked in lists.values() for row, _ in ranked})


def renumber(candidates: Candidates, number: Callable[[int], int]) -> Candidates:
    def renumber_list(ranked: Ranked) -> Ranked:
        return [(number(row), score) for row, score in ranked]

    return structs.replace(
        candidates,
        lists={name: renumber_list(ranked) for name, ranked in candidates.lists.items()},
        more={name: renumber_list(ranked) for name, ranked in candidates.more.items()},
        whole_query=renumber_list(candidates.whole_query),
        words={
            name: structs.replace(words, matches={number(row): counts for row, counts in words.matches.items()})
            for name, words in candidates.words.items()
        },
        traits={number(row): traits for row, traits in candidates.traits.items()},
    )


def pool_candidates(sources: Sequence[Candidates], depth: int) -> Candidates:
    """Return the candidates that one database with the facts of all sources would have. They get pooled row ids."""
    if len(sources) == 1:
        return sources[0]
    sources = [renumber(source, partial(pool_row, place)) for place, source in enumerate(sources)]
    names = sorted({name for source in sources for name in source.lists})
    traits = {row: each for source in sources for row, each in _mark_unembedded(source).items()}
    bm25 = {
        name: scoped_bm25.score_pooled([source.words[name] for source in sources if name in source.words])
        for name in (*names, WHOLE_QUERY)
    }
    if any(SESSIONS in source.words for source in sources):
        bm25["text"] |= scoped_bm25.score_pooled([each for source in sources for each in _list_session_words(source)])

    def join(name: str, lists: Iterable[Ranked]) -> Ranked:
        scored = [(row, bm25[name].get(row, score)) for ranked in lists for row, score in ranked]
        return sorted(scored, key=lambda one: (-one[1], traits[one[0]].rev))

    lists = {name: join(name, (source.lists.get(name, ()) for source in sources)) for name in names}
    more: Lists = {}
    for name, ranked in lists.items():
        # One source's episodes may crowd out the facts of another.
        is_crowded = 2 * sum(traits[row].is_episode for row, _ in ranked[:depth]) >= depth
        displaced = ranked[depth:] if is_crowded else ()
        more[name] = join(name, (displaced, *(source.more.get(name, ()) for source in sources)))
    judged: list[Relevance] = [source.nearness for source in sources if any(source.lists.values())]
    return Candidates(
        lists={name: ranked[:depth] for name, ranked in lists.items()},
        more=more,
        whole_query=join(WHOLE_QUERY, (source.whole_query for source in sources)),
        traits=traits,
        nearness=min(judged or [source.nearness for source in sources], key=_NEAREST_FIRST.index),
        # The local sources come first, and their speakers include the server's.
        speakers=next((source.speakers for source in sources if source.speakers), None),
        understood=all(source.understood for source in sources),
    )


def extend_lists(lists: Lists, more: Lists, depth: int) -> Lists:
    """Return the lists with more results. These rank behind the results that set the scale of the fusion."""
    extended = dict(lists)
    for name in filter(more.get, lists):
        ranked = lists[name]
        existing = dict(ranked)
        # BM25 computed within a filter is higher for a narrower filter, so cap it.
        score_max = ranked[-1][1] if len(ranked) >= depth and name.startswith("text") else float("inf")
        added = {row: min(score, score_max) for row, score in reversed(more[name]) if row not in existing}
        extended[name] = sorted([*ranked, *reversed(added.items())], key=lambda one: -one[1])
    return extended


def _list_session_words(source: Candidates) -> list[WordStatistics]:
    """Return a source's statistics for ranking sessions. One without sessions contributes only its word counts."""
    if SESSIONS in source.words:
        return [source.words[SESSIONS]]
    facts = source.words.get("text")
    return [structs.replace(facts, mean_length=0.0, matches={})] if facts else []


def _mark_unembedded(source: Candidates) -> dict[int, CandidateTraits]:
    """Return a source's traits. If it was searched without vectors, its candidates are ranked by their words alone."""
    if "vector" in source.lists:
        return source.traits
    return {row: structs.replace(traits, unembedded=VECTOR_LISTS) for row, traits in source.traits.items()}
