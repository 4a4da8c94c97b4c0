"""Finding facts: up to four ranked lists, fused. Every filter is inside each list, so the best k that pass are found.

The lists are the words of facts and of windows over dialogues (BM25), and the vectors of both. Plain text search of a
file without dialogues has one list and skips the fusion.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from typing import Annotated, Any, Literal

from msgspec import Meta, Struct

from cortex.base import limits, times
from cortex.db.connect import Tx, integer
from cortex.memory import change_order, lookup, projects
from cortex.memory.model import Fact, Later
from cortex.memory.search import (
    dialogue_scores,
    dialogue_threads,
    fitting_passage,
    period_ranking,
    relevance,
    reranking,
    snippets,
)
from cortex.memory.search.first_recorded import FIRST_RECORDED
from cortex.memory.search.ranked_lists import ListReader
from cortex.memory.search.snippets import Snippet
from cortex.memory.search.speakers import Speakers
from cortex.memory.search.time_phrases import TimePhrase
from cortex.memory.search.vector_filter import vector_filter
from cortex.memory.time_view import TimeView
from cortex.retrieval.index import boost, full_text, spellings
from cortex.retrieval.index.fuse import (
    WEIGHTS,
    WORDS_FIRST,
    Fused,
    Fusion,
    ListName,
    ListPosition,
    Ranked,
    fuse,
    normalize_lists,
    positions_in,
)
from cortex.retrieval.index.vector_query import VectorFilter, VectorHit, VectorSearch
from cortex.retrieval.index.vector_store import PASSAGE, WINDOW
from cortex.votes import tally

Mode = Literal["hybrid", "text", "semantic", "deep"]
Boost = Literal["recency", "consensus"]


class Explanation(Struct, frozen=True, kw_only=True):
    """Why a hit stands where it stands: its place and score in one of the lists that found it.

    The score of a text list is BM25, that of a vector list the cosine.
    """

    list: ListName
    rank: int
    score: float


class Hit(Struct, frozen=True, kw_only=True):
    """A found fact. `highlights` are [start, end) character offsets in `snippet`."""

    fact: Fact
    score: Annotated[float, Meta(description="Higher is better; comparable within one answer only.")]
    snippet: str
    highlights: list[tuple[int, int]]
    context: list[Fact]
    explain: list[Explanation]
    similar_to: Annotated[list[str], Meta(description="Other facts that say nearly the same.")] = []
    later: Later = []


@dataclass(frozen=True)
class SearchQuery:
    """What is searched. `near` finds by meaning; None where the mode does not need it."""

    query: str
    mode: Mode
    top_k: int
    near: VectorSearch | None = None
    min_score: float | None = None
    boosts: tuple[Boost, ...] = ()
    now: str = ""
    fusion: Fusion = "scores"
    # Windows are of what is believed now: a search of another time goes without.
    windows: bool = True
    speakers: Speakers | None = None
    # Whether the model knows the words of the query. If not, its vector is near whatever else it cannot read.
    understood: bool = True
    floor: relevance.Floor | None = None
    # The cross-encoder of the deep mode.
    rerank: reranking.ScoreTexts | None = None
    # The time phrase of the query, whose period is preferred.
    phrase: TimePhrase | None = None

    @cached_property
    def words(self) -> str:
        """The query without its time phrase."""
        return period_ranking.choose_words(self.query, self.phrase)

    @property
    def weights(self) -> Mapping[ListName, float]:
        """What each list counts. Unknown words in ASCII are mostly names from code, whose parts the model does read."""
        return WEIGHTS if self.understood or self.query.isascii() else WORDS_FIRST


@dataclass(frozen=True)
class Ranking:
    """The ranked lists of a search, and the rows of its hits in their order."""

    lists: dict[ListName, Ranked]
    # What comes after the end of the list of vectors, up to LIST_SPARE.
    spare: Ranked
    hits: list[int]
    close: bool = True


@dataclass(frozen=True)
class _Found:
    """The fused results, the query as it was understood; by revision the nearest part."""

    fused: list[Fused]
    parsed: full_text.Query | None
    parts: dict[int, VectorHit]
    lists: dict[ListName, Ranked]
    spare: Ranked
    close: bool = True


def search(
    tx: Tx, wanted: SearchQuery, filters: lookup.Filters, view: TimeView
) -> tuple[list[Hit], full_text.Query | None, Ranking]:
    """The best `top_k` facts, and the query as it was understood (None: nothing in it can be searched by its words).

    Also what they were chosen from.

    Equal scores are ordered oldest first, so that the same facts give the same order.
    """
    found = _ranked(tx, wanted, filters, view)
    facts = _facts(tx, found.fused, lookup.COLUMNS)
    shown = _snippets(tx, found, facts)
    standing = positions_in(found.lists, facts)
    return (
        [_hit(one, facts[one.id], shown[one.id], standing[one.id]) for one in found.fused],
        found.parsed,
        Ranking(found.lists, found.spare, [one.id for one in found.fused], found.close),
    )


def search_beginnings(
    tx: Tx, wanted: SearchQuery, filters: lookup.Filters, view: TimeView, *, chars: int
) -> tuple[list[Fact], bool]:
    """The same facts, each text cut to its first `chars` characters, without snippets; and whether any is close."""
    found = _ranked(tx, wanted, filters, view)
    facts = _facts(tx, found.fused, lookup.columns(chars))
    return [facts[one.id] for one in found.fused], found.close


def _ranked(tx: Tx, wanted: SearchQuery, filters: lookup.Filters, view: TimeView) -> _Found:
    numbers = projects.find_numbers(tx, filters.projects, filters.reach)
    if numbers == ():
        return _Found([], full_text.parse(wanted.words, None) if wanted.mode != "semantic" else None, {}, {}, [])
    parsed = spellings.parse_search(tx, wanted.words, numbers) if wanted.mode != "semantic" else None
    narrow = vector_filter(filters, view, numbers)
    windows = wanted.windows and has_turns(tx, numbers)
    depth = depth_of(wanted, windows=windows)
    reader = ListReader(
        tx, parsed, wanted.near, depth, windows, wanted.mode != "semantic", filters.sessions == "without"
    )
    lists = reader.read(narrow)
    parts, spare = reader.parts, reader.spare
    nearness = relevance.judge_relevance(tx, lists, parsed, wanted.floor, understood=wanted.understood)
    lifts: dict[int, float] = {}
    if wanted.phrase is not None:
        dated = period_ranking.PeriodSearch(tx, wanted.query, wanted.phrase, narrow, depth, wanted.weights, reader.read)
        lifts, nearness = period_ranking.find_lifts(dated, lists, wanted.fusion, nearness)
    if nearness == "none":
        return _Found([], parsed, parts, lists, spare, close=False)
    fused = (
        _fuse_dialogues(tx, wanted, lists, depth)
        if windows
        else fuse(lists, wanted.fusion, not_embedded(tx, lists), weights=wanted.weights)
    )
    fused = period_ranking.add_lifts(fused, lifts)
    # A few kept sessions beside the facts are not worth as much time again. Without a subject, nothing can be judged.
    if wanted.rerank is None or filters.sessions == "only" or (lifts and wanted.words == wanted.query):
        return _Found(ranked(tx, wanted, fused), parsed, parts, lists, spare, nearness == "close")
    fused = _boosted(tx, wanted, fused) if wanted.boosts else fused
    best = fused[: reranking.RERANKED]
    texts = {one.id: fitting_passage.read_passage(tx, one.id, parsed, parts.get(one.id)) for one in best}
    # The reranker knows no dates, and spreads the scores about twice as far.
    fused = period_ranking.add_lifts(reranking.reorder(tx, fused, texts, wanted.words, wanted.rerank), lifts)
    return _Found(_take_best(wanted, fused), parsed, parts, lists, spare, nearness == "close")


def find_passage(tx: Tx, wanted: SearchQuery, fact: Fact) -> str:
    """The part of a long fact that fits the query."""
    row_id = integer(tx, "SELECT id FROM revision WHERE fact_id = ? AND number = ?", (fact.id, fact.revision))
    anywhere = VectorFilter(sql="1", bindings={}, projects=None, believed=False)
    near = wanted.near(tx, PASSAGE, 1, anywhere, among=[row_id]) if wanted.near else []
    parsed = spellings.parse_search(tx, wanted.words, None)
    return fitting_passage.read_passage(tx, row_id, parsed, near[0] if near else None)


def depth_of(wanted: SearchQuery, *, windows: bool) -> int:
    """How many results each list has at most. One list alone needs no more than was asked for."""
    single = wanted.mode in {"text", "semantic"} and not windows and not wanted.boosts and wanted.phrase is None
    return wanted.top_k if single else max(limits.LIST_DEPTH, 2 * wanted.top_k)


def has_turns(tx: Tx, numbers: tuple[int, ...] | None) -> bool:
    """Whether there are turns of dialogues in these projects."""
    if numbers is None:
        return tx.execute("SELECT 1 FROM turn_window LIMIT 1").fetchone() is not None
    sql = "SELECT 1 FROM revision WHERE project_id = ? AND thread IS NOT NULL AND retired_at IS NULL LIMIT 1"
    return any(tx.execute(sql, (number,)).fetchone() is not None for number in numbers)


def _fuse_dialogues(tx: Tx, wanted: SearchQuery, lists: dict[ListName, Ranked], depth: int) -> list[Fused]:
    """The fusion in projects with dialogues: turns count with their windows and priors, other facts by themselves."""
    results = {row_id for ranked in lists.values() for row_id, _ in ranked}
    turns = dialogue_scores.read_turns(tx, results)
    shares = dialogue_scores.window_shares(turns)
    unjudged = not_embedded(tx, lists)
    _stand_in(lists, set(shares), depth)
    # BM25 of windows and of facts comes from different counts: a fact without a window has no place in that list.
    lacking: set[ListName] = {"text-window", "vector-window"} if wanted.speakers else {"text-window"}
    for row_id in results - shares.keys():
        unjudged[row_id] = unjudged.get(row_id, frozenset()) | lacking
    if wanted.speakers is None:
        # By words alone or by meaning alone, a turn is found best when its window counts as much as it does.
        return fuse(lists, wanted.fusion, unjudged)
    fused = fuse(lists, wanted.fusion, unjudged, shares, wanted.weights)
    fused = dialogue_scores.add_priors(tx, fused, turns, wanted.speakers)
    if wanted.fusion != "scores" or not any(turn.role for turn in turns.values()):
        return fused
    evidence = dialogue_threads.Evidence(normalize_lists(lists, "scores"), unjudged, shares, wanted.weights["text"])
    return dialogue_threads.reorder_turns(fused, turns, evidence, wanted.speakers)


def not_embedded(tx: Tx, lists: dict[ListName, Ranked]) -> dict[int, frozenset[ListName]]:
    """Those of the results that the lists of vectors cannot have, since they are not embedded yet."""
    if "vector" not in lists or "text" not in lists:
        return {}
    found = {row_id for ranked in lists.values() for row_id, _ in ranked}
    rows: list[Any] = tx.execute(
        "SELECT p.revision_id, p.task FROM json_each(?) AS j CROSS JOIN pending AS p ON p.revision_id = j.value"
        " AND p.task IN (?, ?)",
        (json.dumps(list(found)), PASSAGE, WINDOW),
    ).fetchall()
    placed = {name: {row_id for row_id, _ in lists.get(name, ())} for name in _BY_MEANING}
    unjudged: dict[int, frozenset[ListName]] = {}
    for row_id, task in rows:
        # Without a window of its own, a fact stands in the list of windows by its passages.
        names = {name for name in _BY_MEANING if name in lists and (task == PASSAGE or name == "vector-window")}
        missing = {name for name in names if row_id not in placed[name]}
        unjudged[row_id] = unjudged.get(row_id, frozenset()) | missing
    return unjudged


_BY_MEANING: tuple[ListName, ...] = ("vector", "vector-window")


def _stand_in(lists: dict[ListName, Ranked], windowed: set[int], depth: int) -> None:
    """Let facts without a window stand in the list of windows' vectors by their own.

    Else the best window would be first in its list however far from the query it is, and a fact outside of any dialogue
    could never come first.
    """
    if "vector" in lists:
        alone = [one for one in lists["vector"] if one[0] not in windowed]
        lists["vector-window"] = sorted([*lists["vector-window"], *alone], key=lambda one: (-one[1], one[0]))[:depth]


def ranked(tx: Tx, wanted: SearchQuery, fused: list[Fused]) -> list[Fused]:
    return _take_best(wanted, change_order.order_ties(tx, _boosted(tx, wanted, fused) if wanted.boosts else fused))


def _take_best(wanted: SearchQuery, fused: list[Fused]) -> list[Fused]:
    if wanted.min_score is not None:
        fused = [one for one in fused if one.score >= wanted.min_score]
    return fused[: wanted.top_k]


def _boosted(tx: Tx, wanted: SearchQuery, fused: list[Fused]) -> list[Fused]:
    rows: list[Any] = tx.execute(
        f"SELECT r.id, min(r.valid_from, {FIRST_RECORDED}), {lookup.STANDING} FROM revision AS r"
        " WHERE r.id IN (SELECT value FROM json_each(?))",
        (_ids(fused),),
    ).fetchall()
    now = _hour(wanted.now)
    lifts: dict[int, tuple[float | None, float]] = {}
    for row_id, at, told in rows:
        age = max(0.0, (now - times.parse(at)).total_seconds() / 86_400) if "recency" in wanted.boosts else None
        vouched = tally.parse_tally(told)[2] if told is not None and "consensus" in wanted.boosts else 1.0
        lifts[row_id] = (age, vouched)
    scored = [
        Fused(
            one.id,
            boost.apply_boosts(
                one.score, age_days=lifts[one.id][0], consensus_score=min(2.0, max(0.0, lifts[one.id][1]))
            ),
        )
        for one in fused
    ]
    return sorted(scored, key=lambda one: (-one.score, one.id))


def _hour(now: str) -> datetime:
    """The hour from which ages are counted for the boost, so that the same question has the same answer for a while."""
    return times.parse(now).replace(minute=0, second=0, microsecond=0)


def recency_until(now: str) -> str:
    """When the boost of what is recent next changes."""
    return times.canonical(_hour(now) + timedelta(hours=1))


def _facts(tx: Tx, fused: Sequence[Fused], columns: str) -> dict[int, Fact]:
    rows = tx.execute(
        f"SELECT r.id, {columns} {lookup.FROM} WHERE r.id IN (SELECT value FROM json_each(?))", (_ids(fused),)
    )
    return {row[0]: lookup.fact_of_row(row[1:]) for row in rows}


def _ids(fused: Sequence[Fused]) -> str:
    return json.dumps([one.id for one in fused])


def _snippets(tx: Tx, found: _Found, facts: dict[int, Fact]) -> dict[int, Snippet]:
    """What is shown of each: the part with the words, or where none led to it, the one that is nearest in meaning."""
    matcher = snippets.Matcher(tx, found.parsed) if found.parsed is not None else None
    worded = {row_id for row_id, _ in found.lists.get("text", ())}
    shown = {}
    for row_id, fact in facts.items():
        near = found.parts.get(row_id)
        if matcher is not None and row_id in worded:
            shown[row_id] = matcher.snippet(fact.content)
        else:
            shown[row_id] = snippets.beginning(fact.content, near.start if near is not None else 0)
    return shown


def _hit(one: Fused, fact: Fact, snippet: Snippet, standing: Sequence[ListPosition]) -> Hit:
    return Hit(
        fact=fact,
        score=round(one.score, 6),
        snippet=snippet[0],
        highlights=snippet[1],
        context=[],
        explain=explain(standing),
    )


def explain(standing: Sequence[ListPosition]) -> list[Explanation]:
    """Why a result stands where it stands."""
    return [Explanation(list=p.list, rank=p.rank, score=round(p.score, 6)) for p in standing]
