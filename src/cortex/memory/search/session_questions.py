"""Search where sessions were kept: facts come first, unless the question asks for what was done.

What a session did is told in the words of what it was about. Among the facts, a few dozen sessions would take every
first place; so they are ranked by themselves and put beside the facts.
"""

from dataclasses import replace

from msgspec import structs

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory import kept_sessions, lookup
from cortex.memory.model import Fact
from cortex.memory.search import period_ranking, search, session_languages, snippets
from cortex.memory.search.search import Hit, Ranking, SearchQuery
from cortex.memory.time_view import TimeView
from cortex.retrieval.index import full_text

# How many sessions stand beside the facts, and among how many they are chosen.
SESSIONS_SHOWN = 3
SESSIONS_LOOKED = 20
# How many words of a question's subject are looked for in each, and how many it takes however long the question is.
SUBJECT_WORDS_MAX = 12
SHARED_WORDS_ENOUGH = 2


def asks_for_sessions(query: str) -> bool:
    """Whether sessions may stand among the first hits, so that any new session may change the answer."""
    return session_languages.asks_what_was_done(query)


def set_apart(filters: lookup.Filters) -> lookup.Filters:
    """The filters for the facts of a search: without kept sessions, unless their type was asked for."""
    return filters if kept_sessions.TYPE in filters.types else structs.replace(filters, sessions="without")


def search_with_sessions(
    tx: Tx, wanted: SearchQuery, filters: lookup.Filters, view: TimeView
) -> tuple[list[Hit], full_text.Query | None, Ranking]:
    """As `search.search`, with sessions where what was done is asked for, or where there are too few facts.

    A session has the score of the fact before it. With sessions, nothing is told that the hits were chosen from.
    """
    hits, parsed, ranking = search.search(tx, wanted, filters, view)
    sessions = _sessions(tx, wanted, filters, view, len(hits))
    if not sessions:
        return hits, parsed, ranking
    first = _facts_before(wanted, len(hits), sessions[0].fact)
    score = hits[max(0, first - 1)].score if hits else sessions[0].score
    sessions = [structs.replace(hit, score=score) for hit in sessions]
    return [*hits[:first], *sessions, *hits[first:]][: wanted.top_k], parsed, Ranking({}, [], [], close=True)


def search_beginnings(
    tx: Tx, wanted: SearchQuery, filters: lookup.Filters, view: TimeView, *, chars: int
) -> tuple[list[Fact], bool]:
    """As `search.search_beginnings`, with sessions where `search_with_sessions` has them."""
    facts, close = search.search_beginnings(tx, wanted, filters, view, chars=chars)
    sessions = [hit.fact for hit in _sessions(tx, wanted, filters, view, len(facts))]
    first = _facts_before(wanted, len(facts), sessions[0]) if sessions else 0
    return [*facts[:first], *sessions, *facts[first:]][: wanted.top_k], close or bool(sessions)


def _facts_before(wanted: SearchQuery, facts: int, session: Fact) -> int:
    """How many facts come before the sessions: all of them, unless what was done is asked for.

    Then it is the best one, since the words that ask for it may mean something else. If the query names a period and
    the best `session` is outside of it, all facts come first.
    """
    query, phrase = wanted.query, wanted.phrase
    if not asks_for_sessions(query) or (phrase is not None and not phrase.covers(session.valid_from)):
        return facts
    return 0 if session_languages.asks_only_for_sessions(phrase.rest if phrase else query) else min(facts, 1)


def _sessions(tx: Tx, wanted: SearchQuery, filters: lookup.Filters, view: TimeView, facts: int) -> list[Hit]:
    """The sessions to be shown besides so many facts. Each is close to the question."""
    if filters.sessions != "without" or filters.types or not _has_sessions(tx, filters):
        return []
    only = structs.replace(filters, sessions="only")
    phrase = wanted.phrase
    subject = period_ranking.find_subject(phrase) if phrase else session_languages.find_subject(wanted.query)
    if not asks_for_sessions(wanted.query):
        if facts >= wanted.top_k or wanted.mode == "semantic" or wanted.min_score is not None:
            return []
        found = _find_by_words(tx, wanted, subject, only, view)
    elif subject:
        found = _find_by_words(tx, wanted, subject, only, view) if wanted.mode != "semantic" else []
        found = found or _find_by_meaning(tx, wanted, only, view)
    elif phrase is not None:
        asked = SearchQuery(phrase.text, "text", SESSIONS_LOOKED, now=wanted.now, windows=False, phrase=phrase)
        inside = [hit for hit in search.search(tx, asked, only, view)[0] if phrase.covers(hit.fact.valid_from)]
        found = inside or _latest(tx, only, view)
    else:
        found = _latest(tx, only, view)
    if phrase is not None:
        found.sort(key=lambda hit: not phrase.covers(hit.fact.valid_from))
    return found[:SESSIONS_SHOWN]


def _has_sessions(tx: Tx, filters: lookup.Filters) -> bool:
    """One step in an index for each project: most questions about dialogues look like questions about sessions."""
    within, bindings = lookup.Filters(projects=filters.projects, reach=filters.reach).condition()
    sql = (
        "SELECT 1 FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id"
        f" WHERE {within} AND r.key >= :first AND r.key < :first || char(0x10ffff) LIMIT 1"
    )
    return tx.execute(sql, {**bindings, "first": kept_sessions.KEY_PREFIX}).fetchone() is not None


def _find_by_words(tx: Tx, wanted: SearchQuery, subject: list[str], only: lookup.Filters, view: TimeView) -> list[Hit]:
    """The sessions that have at least half of the subject's words, or several: one word in common is often chance."""
    text = " ".join(subject)
    phrase = wanted.phrase and wanted.phrase._replace(rest=text)
    asked = SearchQuery(
        text, "text", SESSIONS_LOOKED, boosts=("recency",), now=wanted.now, windows=False, phrase=phrase
    )
    hits = search.search(tx, asked, only, view)[0]
    words = (full_text.parse(word, None) for word in subject[:SUBJECT_WORDS_MAX])
    matchers = [snippets.Matcher(tx, word) for word in words if word is not None]
    least = min(len(matchers) / 2, SHARED_WORDS_ENOUGH)
    return [hit for hit in hits if sum(bool(each.snippet(hit.fact.content)[1]) for each in matchers) >= least]


def _find_by_meaning(tx: Tx, wanted: SearchQuery, only: lookup.Filters, view: TimeView) -> list[Hit]:
    if wanted.near is None:
        return []
    asked = replace(wanted, top_k=SESSIONS_LOOKED, boosts=("recency",), min_score=None, windows=False)
    hits, _, ranking = search.search(tx, asked, only, view)
    return hits if ranking.close else []


def _latest(tx: Tx, only: lookup.Filters, view: TimeView) -> list[Hit]:
    latest = lookup.ranked_facts(
        tx,
        structs.replace(only, types=(kept_sessions.TYPE,)),
        view,
        ranks={},
        other=0,
        limit=SESSIONS_LOOKED,
        chars=limits.RECALL_FACT_CHARS,
    )
    shown = [(fact, *snippets.beginning(fact.content)) for fact in latest]
    return [
        Hit(fact=fact, score=0.0, snippet=text, highlights=marks, context=[], explain=[]) for fact, text, marks in shown
    ]
