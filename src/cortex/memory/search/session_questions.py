"""Search that answers a question without a subject, such as "where did we leave off", with the latest sessions."""

from collections.abc import Sequence

from msgspec import structs

from cortex.base import limits
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import FactSource, narrow_sources
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import full_text
from cortex.memory.model import Fact
from cortex.memory.recall import ranks
from cortex.memory.search import ranking, search, session_languages, snippets
from cortex.memory.search.search import Hit, Ranking, SearchQuery
from cortex.sessions.kept import kept_sessions

# This many of the most recently saved sessions are ordered by their dates.
_SESSIONS_READ = 20


def exclude_sessions(filters: Filters) -> Filters:
    """Return the filters for the facts. A search without a type filter then reads the sessions separately."""
    return filters if kept_sessions.TYPE in filters.types else structs.replace(filters, sessions="without")


def asks_for_latest(wanted: SearchQuery) -> bool:
    rest = wanted.phrase.rest if wanted.phrase else wanted.query
    return session_languages.asks_what_was_done(wanted.query) and not session_languages.find_subject(rest)


def search_with_latest(
    sources: Sequence[FactSource], wanted: SearchQuery, view: TimeView, *, chars: int | None = None
) -> tuple[list[Hit], full_text.Query | None, Ranking]:
    """Search, and put the latest sessions first if the query asks for them. They get the best hit's score.

    If the query's period has no session, the latest ones follow the facts.
    """
    hits, parsed, ranked = search.search(sources, wanted, view, chars=chars)
    filters = sources[0].filters
    if filters.sessions != "without" or filters.types or not asks_for_latest(wanted):
        return hits, parsed, ranked
    inside = _list_latest(sources, wanted, view, in_period=True)
    latest = inside or _list_latest(sources, wanted, view, in_period=False)
    if not latest:
        return hits, parsed, ranked
    scores = [hit.score for hit in hits] or [0.0]
    sessions = [_make_hit(fact, scores[0] if inside else scores[-1]) for fact in latest]
    facts = [hit for hit in hits if not ranks.is_session(hit.fact)]
    hits = [*sessions, *facts] if inside else [*facts, *sessions]
    return hits[: wanted.top_k], parsed, Ranking({}, [], [], close=True)


def _list_latest(sources: Sequence[FactSource], wanted: SearchQuery, view: TimeView, *, in_period: bool) -> list[Fact]:
    phrase = wanted.phrase if in_period else None
    facts = [hit.fact for hit in wanted.server.hits if ranks.is_session(hit.fact)] if wanted.server else []
    for tx, filters in narrow_sources(sources, sessions="only", types=(kept_sessions.TYPE,)):
        until = min(phrase.until, filters.until or phrase.until) if phrase else filters.until
        dated = filters.with_dates(filters.since, until)
        facts += gated.list_ranked_facts(
            tx, dated, view, ranks={}, other=0, limit=_SESSIONS_READ, chars=limits.RECALL_FACT_CHARS
        )
    distinct = {fact.id: fact for fact in facts if phrase is None or phrase.covers(fact.valid_from)}
    return sorted(distinct.values(), key=lambda fact: fact.valid_from, reverse=True)[: len(ranking.SESSION_WEIGHTS)]


def _make_hit(fact: Fact, score: float) -> Hit:
    text, highlights = snippets.make_plain_snippet(fact)
    return Hit(fact=fact, score=score, snippet=text, highlights=highlights, context=[], explain=[])
