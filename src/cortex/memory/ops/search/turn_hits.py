"""Adds the turns of kept conversations to the hits of a search, without crowding out facts and notes.

The hits keep their order. A turn follows as many of them as match about as well as it does, or better.
"""

from contextlib import suppress

from msgspec import Struct

from cortex.errors import CortexError
from cortex.memory.gate import gated
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import full_text
from cortex.memory.model import Fact
from cortex.memory.ops.search.fact_query import OpenQuery
from cortex.memory.search import period_ranking, snippets
from cortex.memory.search.query import Hit
from cortex.sessions.kept import conversations
from cortex.sessions.kept.turn_ranking import UNRELATED_COSINE, RankedTurn, TurnRanker
from cortex.sessions.kept.turn_vectors import QueryVector
from cortex.sessions.ops.kept_turns import find_local_model

# Turns take at most half of a longer list, unless there are too few other hits.
_USUAL_TURNS_MAX = 5
# The score that a turn needs to be a hit, and to count as a close one.
_SCORE_MIN = UNRELATED_COSINE + 0.05
_CLOSE_SCORE_MIN = UNRELATED_COSINE + 0.12
# The lead that a turn needs to count as better than a hit.
_LEAD_MIN = 0.02


class TurnSearch(Struct, frozen=True, kw_only=True):
    """The options of a search that concern turns."""

    query: OpenQuery
    top_k: int
    context: int
    min_score: float | None


async def add_turns(search: TurnSearch, hits: list[Hit]) -> tuple[list[Hit], bool]:
    """Return the hits with the turns among them, and whether a turn is close. The hits must have explanations."""
    query = search.query
    words = period_ranking.choose_words(query.request.query, query.phrase)
    private = query.sources.contexts[-1]
    vector = None
    if query.request.mode != "text" and (model := find_local_model(private)):
        with suppress(CortexError):  # the search for facts has reported it
            vector = QueryVector(model, await private.semantic_index.embedder.embed_query(words))

    def read(sources: list[FactSource], now: str) -> tuple[list[Hit], bool]:
        view = query.make_view(now)
        ranker = TurnRanker(sources[-1], view, words)
        room = min(search.top_k, max(_USUAL_TURNS_MAX, search.top_k // 2, search.top_k - len(hits)))
        ranked = [turn for turn in ranker.rank_turns(vector)[:room] if turn.score >= _SCORE_MIN]
        bars = [_score_hit(ranker, hit, has_vector=vector is not None) + _LEAD_MIN for hit in hits] if ranked else []
        merged = list(hits)
        for added, turn in enumerate(ranked):
            place = added + sum(bar > turn.score for bar in bars)
            # The scores of a response descend, so a turn takes that of its neighbour.
            score = merged[max(0, place - 1)].score if hits else round(turn.score, 6)
            if search.min_score is None or score >= search.min_score:
                merged.insert(place, _make_hit(sources[-1], view, turn, score, words, search.context))
        return merged[: search.top_k], any(turn.score >= _CLOSE_SCORE_MIN for turn in ranked)

    return await query.sources.read(query.filters, read)


def _score_hit(ranker: TurnRanker, hit: Hit, *, has_vector: bool) -> float:
    cosines = [reason.score for reason in hit.explain if has_vector and reason.list == "vector"]
    return max(cosines, default=UNRELATED_COSINE) + ranker.weigh_text(hit.fact.content)


def _make_hit(source: FactSource, view: TimeView, ranked: RankedTurn, score: float, words: str, context: int) -> Hit:
    tx, filters = source
    turn = gated.read_row(tx, filters.reader.admit_turns(), ranked.row)
    parsed = full_text.parse(words, None)
    snippet = snippets.Matcher(tx, parsed).make_snippet(turn) if parsed else snippets.make_plain_snippet(turn)
    neighbours: list[Fact] = []
    if context:
        thread, place = conversations.locate_turn(tx, filters.reader, turn, view)
        neighbours = [*thread[max(0, place - context) : place], *thread[place + 1 : place + 1 + context]]
    return Hit(fact=turn, score=score, snippet=snippet[0], highlights=snippet[1], context=neighbours, explain=[])
