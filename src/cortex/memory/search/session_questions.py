"""Search in projects with saved sessions. Facts come first, unless the query asks what was done.

A session's text uses the same words as the facts on its subject, so a few dozen sessions would take all top ranks.
Sessions are therefore ranked separately and inserted among the facts.
"""

import heapq
from collections.abc import Sequence
from dataclasses import replace
from itertools import starmap

from msgspec import structs

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory import kept_sessions, lookup
from cortex.memory.model import Fact
from cortex.memory.search import period_ranking, search, session_languages, snippets
from cortex.memory.search.search import Hit, Ranking, SearchQuery
from cortex.memory.sources import FactSource, narrow_sources
from cortex.memory.time_view import TimeView
from cortex.retrieval.index import full_text

# The number of sessions that are shown, and the number of candidates.
SESSIONS_SHOWN = 3
SESSIONS_LOOKED = 20
# Check up to SUBJECT_WORDS_MAX subject words. SHARED_WORDS_ENOUGH matches are enough for any query.
SUBJECT_WORDS_MAX = 12
SHARED_WORDS_ENOUGH = 2


def asks_for_sessions(query: str) -> bool:
    """Check whether sessions may be among the first hits. If so, any new session can change the result."""
    return session_languages.asks_what_was_done(query)


def exclude_sessions(filters: lookup.Filters) -> lookup.Filters:
    return filters if kept_sessions.TYPE in filters.types else structs.replace(filters, sessions="without")


def search_with_sessions(
    sources: Sequence[FactSource], wanted: SearchQuery, view: TimeView, *, chars: int | None = None
) -> tuple[list[Hit], full_text.Query | None, Ranking]:
    """Search, adding sessions if the query asks what was done or if there are too few facts.

    A session gets the score of the fact before it. If sessions are added, the returned ranking is empty.
    """
    remote: list[Hit] = []
    if wanted.server is not None and sources[0].filters.sessions == "without":
        remote = [hit for hit in wanted.server.hits if kept_sessions.is_saved_session(hit.fact.type, hit.fact.key)]
        facts = [hit for hit in wanted.server.hits if hit not in remote]
        wanted = replace(wanted, server=structs.replace(wanted.server, hits=facts))
    hits, parsed, ranking = search.search(sources, wanted, view, chars=chars)
    local = _find_sessions(sources, wanted, view, len(hits))
    if not (local or remote):
        return hits, parsed, ranking
    merged = heapq.merge(local, remote, key=lambda hit: hit.fact.valid_from, reverse=True)
    sessions = list({hit.fact.id: hit for hit in merged}.values())
    if (phrase := wanted.phrase) is not None:
        sessions.sort(key=lambda hit: not phrase.covers(hit.fact.valid_from))
    first = _count_facts_before(wanted, len(hits), sessions[0].fact)
    score = hits[max(0, first - 1)].score if hits else sessions[0].score
    sessions = [structs.replace(hit, score=score) for hit in sessions[:SESSIONS_SHOWN]]
    return [*hits[:first], *sessions, *hits[first:]][: wanted.top_k], parsed, Ranking({}, [], [], close=True)


def _count_facts_before(wanted: SearchQuery, facts: int, session: Fact) -> int:
    """Return the number of facts to show before the sessions.

    Normally all facts come first. If the query asks what was done, only the best fact does, in case the query was
    misread. If the best `session` is outside the query's period, all facts come first again.
    """
    query = wanted.query
    phrase = wanted.phrase
    if not asks_for_sessions(query) or (phrase is not None and not phrase.covers(session.valid_from)):
        return facts
    return 0 if session_languages.asks_only_for_sessions(phrase.rest if phrase else query) else min(facts, 1)


def _find_sessions(sources: Sequence[FactSource], wanted: SearchQuery, view: TimeView, facts: int) -> list[Hit]:
    """Return the sessions to show with the facts. Only sessions close to the query qualify. `facts` is a count."""
    filters = sources[0].filters
    if filters.sessions != "without" or filters.types or not any(starmap(_has_sessions, sources)):
        return []
    sources = narrow_sources(sources, sessions="only")
    wanted = replace(wanted, server=None)
    phrase = wanted.phrase
    subject = period_ranking.find_subject(phrase) if phrase else session_languages.find_subject(wanted.query)
    if not asks_for_sessions(wanted.query):
        if facts >= wanted.top_k or wanted.mode == "semantic" or wanted.min_score is not None:
            return []
        hits = _find_by_words(sources, wanted, subject, view)
    elif subject:
        hits = _find_by_words(sources, wanted, subject, view) if wanted.mode != "semantic" else []
        hits = hits or _find_by_meaning(sources, wanted, view)
    elif phrase is not None:
        period_query = SearchQuery(phrase.text, "text", SESSIONS_LOOKED, now=wanted.now, windows=False, phrase=phrase)
        inside = [hit for hit in search.search(sources, period_query, view)[0] if phrase.covers(hit.fact.valid_from)]
        hits = inside or _list_latest(sources, view)
    else:
        hits = _list_latest(sources, view)
    return hits


def _has_sessions(tx: Tx, filters: lookup.Filters) -> bool:
    """Check for saved sessions with one index seek per project. Many dialogue queries look like session queries."""
    within, bindings = lookup.Filters(projects=filters.projects, reach=filters.reach).to_sql()
    sql = (
        "SELECT 1 FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id"
        f" WHERE {within} AND r.key >= :first AND r.key < :first || char(0x10ffff) LIMIT 1"
    )
    return tx.execute(sql, {**bindings, "first": kept_sessions.KEY_PREFIX}).fetchone() is not None


def _find_by_words(sources: Sequence[FactSource], wanted: SearchQuery, subject: list[str], view: TimeView) -> list[Hit]:
    """Return the sessions that contain half or several of the subject's words. One shared word is often chance."""
    text = " ".join(subject)
    phrase = wanted.phrase and wanted.phrase._replace(rest=text)
    session_query = SearchQuery(
        text, "text", SESSIONS_LOOKED, boosts=("recency",), now=wanted.now, windows=False, phrase=phrase
    )
    hits = search.search(sources, session_query, view)[0]
    words = (full_text.parse(word, None) for word in subject[:SUBJECT_WORDS_MAX])
    matchers = [snippets.Matcher(sources[0].tx, word) for word in words if word is not None]
    matches_min = min(len(matchers) / 2, SHARED_WORDS_ENOUGH)
    return [hit for hit in hits if sum(bool(each.list_matches(hit.fact.content)) for each in matchers) >= matches_min]


def _find_by_meaning(sources: Sequence[FactSource], wanted: SearchQuery, view: TimeView) -> list[Hit]:
    if not wanted.near:
        return []
    session_query = replace(wanted, top_k=SESSIONS_LOOKED, boosts=("recency",), min_score=None, windows=False)
    hits, _, ranking = search.search(sources, session_query, view)
    return hits if ranking.close else []


def _list_latest(sources: Sequence[FactSource], view: TimeView) -> list[Hit]:
    lists = (
        lookup.list_ranked_facts(
            tx, filters, view, ranks={}, other=0, limit=SESSIONS_LOOKED, chars=limits.RECALL_FACT_CHARS
        )
        for tx, filters in narrow_sources(sources, types=(kept_sessions.TYPE,))
    )
    latest = heapq.merge(*lists, key=lambda fact: fact.recorded_at, reverse=True)
    previews = [(fact, *snippets.make_plain_snippet(fact)) for fact in latest]
    return [
        Hit(fact=fact, score=0.0, snippet=text, highlights=marks, context=[], explain=[])
        for fact, text, marks in previews
    ]
