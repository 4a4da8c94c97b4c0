"""Search over facts, by fusing up to four ranked lists.

The lists are full-text (BM25) and vector rankings, each over facts and over dialogue windows. Filters are applied
inside each list, so the best k matches that pass are always found. A full-text search without dialogues has one list
and skips the fusion.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from typing import Annotated, Any, Literal

from msgspec import Meta, Struct

from cortex.base import limits, times
from cortex.db.connect import Tx, query_integer, query_value
from cortex.memory import change_order, lookup, projects
from cortex.memory.model import Fact, Later
from cortex.memory.search import (
    dialogue_scores,
    dialogue_threads,
    passages,
    period_ranking,
    relevance,
    reranking,
    snippets,
)
from cortex.memory.search.ranked_lists import ListReader
from cortex.memory.search.snippets import Snippet
from cortex.memory.search.speakers import Speakers
from cortex.memory.search.time_phrases import TimePhrase
from cortex.memory.search.vector_filter import build_vector_filter
from cortex.memory.time_view import TimeView
from cortex.retrieval.index import boost, full_text, spellings
from cortex.retrieval.index.full_text import Query
from cortex.retrieval.index.fuse import (
    WEIGHTS,
    WORDS_FIRST,
    Fused,
    Fusion,
    ListName,
    ListPosition,
    Ranked,
    find_positions,
    fuse,
    normalize_lists,
)
from cortex.retrieval.index.vector_query import VectorFilter, VectorHit, VectorSearch
from cortex.retrieval.index.vector_store import PASSAGE, WINDOW
from cortex.votes import tally

Mode = Literal["hybrid", "text", "semantic", "deep"]
Boost = Literal["recency", "consensus"]

_EARLIEST = "1971-01-01T00:00:00.000000Z"
# SQL for when revision `r` was first recorded. An imported fact keeps the time from its source database, so a restored
# database ranks like the original. Since callers control `meta`, that time may only make a fact older.
FIRST_RECORDED = (
    f"min(r.recorded_at, ifnull(max('{_EARLIEST}',"
    " strftime('%Y-%m-%dT%H:%M:%fZ', r.meta ->> '$.imported.recorded_at')), r.recorded_at))"
)

# The length of a passage found by full-text matching.
WORDS_PASSAGE_CHARS = 500


class Explanation(Struct, frozen=True, kw_only=True):
    """A hit's rank and score in one of the lists that found it.

    The score is BM25 in a text list and the cosine in a vector list.
    """

    list: ListName
    rank: int
    score: float


class Hit(Struct, frozen=True, kw_only=True):
    """A search result. `highlights` are [start, end) character offsets in `snippet`."""

    fact: Fact
    score: Annotated[float, Meta(description="Higher is better; comparable only within one response.")]
    snippet: str
    highlights: list[tuple[int, int]]
    context: list[Fact]
    explain: list[Explanation]
    similar_to: Annotated[list[str], Meta(description="Other facts that say nearly the same.")] = []
    later: Later = []


@dataclass(frozen=True)
class SearchQuery:
    """The parameters of a search. `near` runs the vector search, and is None if the mode does not need it."""

    query: str
    mode: Mode
    top_k: int
    near: VectorSearch | None = None
    min_score: float | None = None
    boosts: tuple[Boost, ...] = ()
    now: str = ""
    fusion: Fusion = "scores"
    # Windows cover only current facts, so a search of the past does not use them.
    windows: bool = True
    speakers: Speakers | None = None
    # True if the model knows the query's words. If it does not, the query looks similar to any unreadable text.
    understood: bool = True
    floor: relevance.Floor | None = None
    # The cross-encoder of the deep mode.
    rerank: reranking.ScoreTexts | None = None
    # The time phrase of the query. Facts from its period rank higher.
    phrase: TimePhrase | None = None

    @cached_property
    def words(self) -> str:
        """The query without its time phrase."""
        return period_ranking.choose_words(self.query, self.phrase)

    @property
    def weights(self) -> Mapping[ListName, float]:
        """The weight of each list. Unknown ASCII words are usually identifiers, and the model does know their parts."""
        return WEIGHTS if self.understood or self.query.isascii() else WORDS_FIRST


@dataclass(frozen=True)
class Ranking:
    """The ranked lists of a search, and the rows of its hits in their order."""

    lists: dict[ListName, Ranked]
    # Up to LIST_SPARE extra results, ranked just after the end of the vector list.
    spare: Ranked
    hits: list[int]
    close: bool = True


@dataclass(frozen=True)
class _FusedResults:
    """The fused results, the parsed query, and the nearest passage of each revision."""

    fused: list[Fused]
    parsed: full_text.Query | None
    parts: dict[int, VectorHit]
    lists: dict[ListName, Ranked]
    spare: Ranked
    close: bool = True


def search(
    tx: Tx, wanted: SearchQuery, filters: lookup.Filters, view: TimeView
) -> tuple[list[Hit], full_text.Query | None, Ranking]:
    """Return the best `top_k` hits, the parsed query (None if it has no searchable words), and the rankings.

    Equal scores are ordered oldest first, so that the same facts always give the same order.
    """
    results = _run_search(tx, wanted, filters, view)
    facts = _read_facts(tx, results.fused, lookup.COLUMNS)
    snippet_by_row = _make_snippets(tx, results, facts)
    positions = find_positions(results.lists, facts)
    return (
        [_make_hit(one, facts[one.id], snippet_by_row[one.id], positions[one.id]) for one in results.fused],
        results.parsed,
        Ranking(results.lists, results.spare, [one.id for one in results.fused], results.close),
    )


def search_beginnings(
    tx: Tx, wanted: SearchQuery, filters: lookup.Filters, view: TimeView, *, chars: int
) -> tuple[list[Fact], bool]:
    """Return the matching facts, truncated to `chars` and without snippets. Also return whether any is close."""
    results = _run_search(tx, wanted, filters, view)
    facts = _read_facts(tx, results.fused, lookup.build_columns(chars))
    return [facts[one.id] for one in results.fused], results.close


def _run_search(tx: Tx, wanted: SearchQuery, filters: lookup.Filters, view: TimeView) -> _FusedResults:
    numbers = projects.find_numbers(tx, filters.projects, filters.reach)
    if numbers == ():
        return _FusedResults([], full_text.parse(wanted.words, None) if wanted.mode != "semantic" else None, {}, {}, [])
    parsed = spellings.parse_search(tx, wanted.words, numbers) if wanted.mode != "semantic" else None
    narrow = build_vector_filter(filters, view, numbers)
    windows = wanted.windows and has_turns(tx, numbers)
    depth = choose_depth(wanted, windows=windows)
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
        return _FusedResults([], parsed, parts, lists, spare, close=False)
    fused = (
        _fuse_dialogues(tx, wanted, lists, depth)
        if windows
        else fuse(lists, wanted.fusion, find_unembedded(tx, lists), weights=wanted.weights)
    )
    fused = period_ranking.add_lifts(fused, lifts)
    # Reranking would double the time. Skip it for saved sessions and for a query without a subject.
    if wanted.rerank is None or filters.sessions == "only" or (lifts and wanted.words == wanted.query):
        return _FusedResults(select_top(tx, wanted, fused), parsed, parts, lists, spare, nearness == "close")
    fused = _apply_boosts(tx, wanted, fused) if wanted.boosts else fused
    best = fused[: reranking.RERANKED]
    texts = {one.id: read_passage(tx, one.id, parsed, parts.get(one.id)) for one in best}
    # The reranker ignores dates and roughly doubles the spread of the scores, so apply the boosts again.
    fused = period_ranking.add_lifts(reranking.reorder(tx, fused, texts, wanted.words, wanted.rerank), lifts)
    return _FusedResults(_take_best(wanted, fused), parsed, parts, lists, spare, nearness == "close")


def find_passage(tx: Tx, wanted: SearchQuery, fact: Fact) -> str:
    row_id = query_integer(tx, "SELECT id FROM revision WHERE fact_id = ? AND number = ?", (fact.id, fact.revision))
    anywhere = VectorFilter(sql="1", bindings={}, projects=None, believed=False)
    near = wanted.near(tx, PASSAGE, 1, anywhere, among=[row_id]) if wanted.near else []
    parsed = spellings.parse_search(tx, wanted.words, None)
    return read_passage(tx, row_id, parsed, near[0] if near else None)


def choose_depth(wanted: SearchQuery, *, windows: bool) -> int:
    """Return the maximum length of each list. A single list needs only `top_k` results."""
    single = wanted.mode in {"text", "semantic"} and not windows and not wanted.boosts and wanted.phrase is None
    return wanted.top_k if single else max(limits.LIST_DEPTH, 2 * wanted.top_k)


def has_turns(tx: Tx, numbers: tuple[int, ...] | None) -> bool:
    if numbers is None:
        return tx.execute("SELECT 1 FROM turn_window LIMIT 1").fetchone() is not None
    sql = "SELECT 1 FROM revision WHERE project_id = ? AND thread IS NOT NULL AND retired_at IS NULL LIMIT 1"
    return any(tx.execute(sql, (number,)).fetchone() is not None for number in numbers)


def _fuse_dialogues(tx: Tx, wanted: SearchQuery, lists: dict[ListName, Ranked], depth: int) -> list[Fused]:
    """Fuse the lists of projects with dialogues. Only turns are scored with windows and priors."""
    results = {row_id for ranked in lists.values() for row_id, _ in ranked}
    turns = dialogue_scores.read_turns(tx, results)
    shares = dialogue_scores.compute_window_shares(turns)
    unjudged = find_unembedded(tx, lists)
    _add_windowless_facts(lists, set(shares), depth)
    # Windows and facts have separate BM25 statistics, so ignore the window list for a fact without a window.
    lacking: set[ListName] = {"text-window", "vector-window"} if wanted.speakers else {"text-window"}
    for row_id in results - shares.keys():
        unjudged[row_id] = unjudged.get(row_id, frozenset()) | lacking
    if wanted.speakers is None:
        # In a purely full-text or purely semantic search, equal weights for turn and window work best.
        return fuse(lists, wanted.fusion, unjudged)
    fused = fuse(lists, wanted.fusion, unjudged, shares, wanted.weights)
    fused = dialogue_scores.add_priors(tx, fused, turns, wanted.speakers)
    if wanted.fusion != "scores" or not any(turn.role for turn in turns.values()):
        return fused
    evidence = dialogue_threads.Evidence(normalize_lists(lists, "scores"), unjudged, shares, wanted.weights["text"])
    return dialogue_threads.reorder_turns(fused, turns, evidence, wanted.speakers)


def find_unembedded(tx: Tx, lists: dict[ListName, Ranked]) -> dict[int, frozenset[ListName]]:
    """Map each result that has no embedding yet to the vector lists that it is missing from."""
    if "vector" not in lists or "text" not in lists:
        return {}
    row_ids = {row_id for ranked in lists.values() for row_id, _ in ranked}
    rows: list[Any] = tx.execute(
        "SELECT p.revision_id, p.task FROM json_each(?) AS j CROSS JOIN pending AS p ON p.revision_id = j.value"
        " AND p.task IN (?, ?)",
        (json.dumps(list(row_ids)), PASSAGE, WINDOW),
    ).fetchall()
    placed = {name: {row_id for row_id, _ in lists.get(name, ())} for name in _VECTOR_LISTS}
    unjudged: dict[int, frozenset[ListName]] = {}
    for row_id, task in rows:
        # A fact without a window is represented in the window list by its passages.
        names = {name for name in _VECTOR_LISTS if name in lists and (task == PASSAGE or name == "vector-window")}
        missing = {name for name in names if row_id not in placed[name]}
        unjudged[row_id] = unjudged.get(row_id, frozenset()) | missing
    return unjudged


_VECTOR_LISTS: tuple[ListName, ...] = ("vector", "vector-window")


def _add_windowless_facts(lists: dict[ListName, Ranked], windowed: set[int], depth: int) -> None:
    """Add the facts without a window to the window vector list, using their own vectors.

    Otherwise the best window would top that list however far it is from the query, and a fact outside any dialogue
    could never rank first.
    """
    if "vector" in lists:
        alone = [one for one in lists["vector"] if one[0] not in windowed]
        lists["vector-window"] = sorted([*lists["vector-window"], *alone], key=lambda one: (-one[1], one[0]))[:depth]


def select_top(tx: Tx, wanted: SearchQuery, fused: list[Fused]) -> list[Fused]:
    return _take_best(wanted, change_order.order_ties(tx, _apply_boosts(tx, wanted, fused) if wanted.boosts else fused))


def _take_best(wanted: SearchQuery, fused: list[Fused]) -> list[Fused]:
    if wanted.min_score is not None:
        fused = [one for one in fused if one.score >= wanted.min_score]
    return fused[: wanted.top_k]


def _apply_boosts(tx: Tx, wanted: SearchQuery, fused: list[Fused]) -> list[Fused]:
    rows: list[Any] = tx.execute(
        f"SELECT r.id, min(r.valid_from, {FIRST_RECORDED}), {lookup.STANDING} FROM revision AS r"
        " WHERE r.id IN (SELECT value FROM json_each(?))",
        (_encode_ids(fused),),
    ).fetchall()
    now = _floor_to_hour(wanted.now)
    lifts: dict[int, tuple[float | None, float]] = {}
    for row_id, at, tally_text in rows:
        age = max(0.0, (now - times.parse(at)).total_seconds() / 86_400) if "recency" in wanted.boosts else None
        consensus = tally.parse_tally(tally_text)[2] if tally_text is not None and "consensus" in wanted.boosts else 1.0
        lifts[row_id] = (age, consensus)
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


def _floor_to_hour(now: str) -> datetime:
    """Round the time down to the hour. Ages are measured from it, so a result stays cacheable for a while."""
    return times.parse(now).replace(minute=0, second=0, microsecond=0)


def find_recency_expiry(now: str) -> str:
    return times.to_stored(_floor_to_hour(now) + timedelta(hours=1))


def _read_facts(tx: Tx, fused: Sequence[Fused], columns: str) -> dict[int, Fact]:
    rows = tx.execute(
        f"SELECT r.id, {columns} {lookup.FROM} WHERE r.id IN (SELECT value FROM json_each(?))", (_encode_ids(fused),)
    )
    return {row[0]: lookup.decode_fact(row[1:]) for row in rows}


def _encode_ids(fused: Sequence[Fused]) -> str:
    return json.dumps([one.id for one in fused])


def _make_snippets(tx: Tx, results: _FusedResults, facts: dict[int, Fact]) -> dict[int, Snippet]:
    """Return each fact's snippet: the part with the query's words, or else the semantically nearest part."""
    matcher = snippets.Matcher(tx, results.parsed) if results.parsed is not None else None
    text_matches = {row_id for row_id, _ in results.lists.get("text", ())}
    by_row = {}
    for row_id, fact in facts.items():
        near = results.parts.get(row_id)
        if matcher is not None and row_id in text_matches:
            by_row[row_id] = matcher.make_snippet(fact.content)
        else:
            by_row[row_id] = snippets.make_plain_snippet(fact.content, near.start if near is not None else 0)
    return by_row


def _make_hit(result: Fused, fact: Fact, snippet: Snippet, positions: Sequence[ListPosition]) -> Hit:
    return Hit(
        fact=fact,
        score=round(result.score, 6),
        snippet=snippet[0],
        highlights=snippet[1],
        context=[],
        explain=explain(positions),
    )


def explain(positions: Sequence[ListPosition]) -> list[Explanation]:
    return [Explanation(list=p.list, rank=p.rank, score=round(p.score, 6)) for p in positions]


def read_passage(tx: Tx, row_id: int, parsed: Query | None, nearest: VectorHit | None) -> str:
    """Return the part of a revision that contains the query's words, or else the semantically nearest passage."""
    content = str(query_value(tx, "SELECT content FROM revision WHERE id = ?", (row_id,)))
    if len(content) <= WORDS_PASSAGE_CHARS:
        return content
    start = snippets.Matcher(tx, parsed).find_start(content) if parsed is not None else None
    if start is not None:
        end = start + WORDS_PASSAGE_CHARS
    else:
        start, end = (nearest.start, nearest.end) if nearest is not None else (0, passages.PASSAGE_CHARS)
    return "…" * (start > 0) + content[start:end] + "…" * (end < len(content))
