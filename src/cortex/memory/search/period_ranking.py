"""Ranking for a query with a time phrase. Relevant facts that are dated inside the period come first.

The period is never a filter. A second search covers only the period, so its facts are found however many others match.
Fused scores are scaled between the best and the 100th result, so they say little if hundreds of facts match. A fact's
score boost therefore depends on its relevance: its BM25 and cosine as fractions of the best ones.
"""

import json
import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Any

from msgspec import structs

from cortex.base import times
from cortex.db.connect import Tx, query_value
from cortex.memory import lookup
from cortex.memory.model import Fact
from cortex.memory.search import session_languages
from cortex.memory.search.ranked_lists import rank_by_text
from cortex.memory.search.relevance import Relevance
from cortex.memory.search.time_phrases import EARLIEST, TimePhrase
from cortex.memory.time_view import Period, TimeView
from cortex.retrieval.index import full_text, spellings
from cortex.retrieval.index.fuse import BM25_MIN, Fused, Fusion, ListName, Ranked, fuse
from cortex.retrieval.index.vector_query import VectorFilter

# Bonuses added to a fact's relevance. A text that mentions the time ("we deploy on Monday") beats a fact dated at that
# time, unless the query is about the past ("what did we decide on Monday").
DATED = 0.6
DATED_IN_PRESENT = 0.25
NAMED = 0.9
NAMED_IN_PAST = 0.2
# The score boost starts at the first relevance value and reaches full strength at the second.
RELEVANT_FROM, RELEVANT = 0.33, 0.48
# The minimum relevance of a fact that contains every word of the subject.
ALL_WORDS = 0.7
# The weight of the cosine for a fact that matches only semantically.
MEANING_ALONE = 0.95
SUBJECT_WORDS_MAX = 12
# People talk about an event some days later, so dialogue turns after the period get part of the boost.
TURN_DAYS_AFTER = 10
TURN_AFTER_SHARE = 0.7

_DECIDING = frozenset({"agree", "agreed", "choose", "chose", "decide", "decided", "decision", "decisions"})
# Words that ask about a time without naming a subject.
_FRAMING = _DECIDING | frozenset(
    """
    came change come discuss discussed fact facts find found give going happen happening happens important interesting
    know learn learned learnt list made make memories new news note noted notes noteworthy record recorded regarding
    remember s said save saved say stored talk talked update updates went go concerning status anything remind
    summarize summarise summary recap tell show changed changes
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)
_OPENING = _FRAMING | full_text.STOP_WORDS | {"what's", "any", "all", "please", "us", "again"}

Lists = dict[ListName, Ranked]


@dataclass(frozen=True)
class PeriodSearch:
    """A search with a time phrase. `read_lists` ranks the facts that pass a filter, optionally among given rows."""

    tx: Tx
    query: str
    phrase: TimePhrase
    narrow: VectorFilter
    depth: int
    weights: Mapping[ListName, float]
    read_lists: Callable[[VectorFilter, list[int] | None], Lists]


def find_subject(phrase: TimePhrase) -> list[str]:
    """Return the words that name the query's subject. "What happened yesterday" has none."""
    return [word for word in session_languages.find_subject(phrase.rest) if word not in _FRAMING][:SUBJECT_WORDS_MAX]


def choose_words(query: str, phrase: TimePhrase | None) -> str:
    """Return the text to search for: the query without its time phrase, unless that leaves no subject.

    An opening such as "what did we decide about" is removed too, because it would match every decision.
    """
    if phrase is None or not find_subject(phrase):
        return query
    words = phrase.rest.split()
    opening = list(takewhile(_OPENING.__contains__, (word.lower().strip(",:") for word in words)))
    return phrase.rest if _FRAMING.isdisjoint(opening) else " ".join(words[len(opening) :]).rstrip("?")


def choose_reading(tx: Tx, phrase: TimePhrase | None, filters: lookup.Filters, view: TimeView) -> TimePhrase | None:
    """Resolve an ambiguous period such as "in October". Pick the latest with a relevant fact, or else with any fact."""
    if phrase is None or not phrase.others:
        return phrase
    readings = [(phrase.since, phrase.until), *phrase.others]
    narrow, params = structs.replace(filters, sessions="with").to_sql()
    visible, bindings = view.to_sql()
    inside = " OR ".join(f"(r.valid_from >= '{since}' AND r.valid_from < '{until}')" for since, until in readings)
    sql = f"SELECT max(r.valid_from) {lookup.FROM} WHERE ({inside}) AND {narrow} AND {visible}"
    subject = full_text.parse(" ".join(find_subject(phrase)), None)
    latest = None
    if subject is not None:
        matching = f"{sql} AND r.id IN (SELECT rowid FROM revision_fts WHERE revision_fts MATCH :match)"
        latest = query_value(tx, matching, {**params, **bindings, "match": subject.to_expression(full_text.FACTS)})
    latest = latest or query_value(tx, sql, {**params, **bindings})
    since, until = next((one for one in readings if one[0] <= str(latest) < one[1]), readings[0])
    return phrase._replace(since=since, until=until, others=())


def describe_period(phrase: TimePhrase) -> Period:
    last = times.add_seconds(phrase.until, seconds=-1e-6)
    end = f"{times.parse(last).astimezone():%Y-%m-%d %H:%M}".removesuffix(" 23:59")
    if phrase.since == EARLIEST:
        return Period(phrase=phrase.text, since=None, until=last, label=f"up to {end}")
    start = f"{times.parse(phrase.since).astimezone():%Y-%m-%d %H:%M}".removesuffix(" 00:00")
    label = start if start == end else f"{start} to {end}"
    return Period(phrase=phrase.text, since=phrase.since, until=last, label=label)


def find_lifts(
    search: PeriodSearch, lists: Lists, fusion: Fusion, nearness: Relevance
) -> tuple[dict[int, float], Relevance]:
    """Add the period's facts to `lists`. Return the score boosts and the updated relevance."""
    named = _find_time_mentions(search)
    if subject := find_subject(search.phrase):
        targets = _choose_targets(search, lists, subject, named)
        nearness = "far" if named and nearness == "none" else nearness
    else:
        bonus = _choose_named_bonus(search.phrase)
        targets = {row: (1 + bonus + share / 10, 1.0) for row, share in named.items()}
        targets |= {row: max(target, targets.get(row, target)) for row, target in _list_period(search).items()}
        nearness = "close" if targets else nearness
    plain = fuse(lists, fusion, weights=search.weights)
    # A single list keeps its own scores, which are not limited to 1.
    scale = max(plain[0].score, BM25_MIN) if plain and len(lists) == 1 else 1.0
    scores = {one.id: one.score for one in plain}
    lifts = {row: (target * scale - scores.get(row, 0.0)) * way for row, (target, way) in targets.items()}
    return {row: lift for row, lift in lifts.items() if lift > 0}, nearness


def _choose_targets(
    search: PeriodSearch, lists: Lists, subject: list[str], named: Mapping[int, float]
) -> dict[int, tuple[float, float]]:
    """Map each fact to a target score (1 is the best result) and to how far its score moves towards that target."""
    phrase, bonus = search.phrase, _choose_named_bonus(search.phrase)
    inside = _limit_to_period(search, with_later_turns="text-window" in lists or "vector-window" in lists)
    _extend(lists, search.read_lists(inside, None), search.depth)
    if named:
        _extend(
            lists,
            search.read_lists(_add_condition(search.narrow, _AMONG, rows=_encode_ids(named)), [*named]),
            search.depth,
        )
    dates = _read_dates(search.tx, inside, {row for ranked in lists.values() for row, _ in ranked})
    relevance = _measure_relevance(search, lists, subject, dates.keys() | named.keys())
    dated = _choose_dated_bonus(phrase)
    targets = {
        row: (relevance[row] + dated, _ramp(relevance[row]) * (1.0 if phrase.covers(date) else TURN_AFTER_SHARE))
        for row, date in dates.items()
    }
    words_weight = search.weights["text"] if "vector" in lists else 1.0
    for row, share in named.items():
        # The fact gets at least its full-text score for the entire query.
        floor = (share * words_weight, 1.0)
        lifted = (relevance[row] + bonus, _ramp(relevance[row]))
        targets[row] = max(floor, lifted, targets.get(row, floor), key=lambda target: target[0] * target[1])
    return targets


def add_lifts(fused: list[Fused], lifts: Mapping[int, float]) -> list[Fused]:
    if not lifts:
        return fused
    scores = dict.fromkeys(lifts, 0.0) | {one.id: one.score for one in fused}
    lifted = (Fused(row, score + lifts.get(row, 0.0)) for row, score in scores.items())
    return sorted(lifted, key=lambda one: (-one.score, one.id))


def weigh_across_files(phrase: TimePhrase, fact: Fact, fit: float) -> float:
    """Add the period bonus to the score used for merging two databases' results. Each database did so for its own."""
    bonus = _choose_dated_bonus(phrase) * phrase.covers(fact.valid_from)
    if mentions_time(phrase, fact.content):
        bonus = max(bonus, _choose_named_bonus(phrase))
    return fit * (1 + 2 * bonus) if find_subject(phrase) else bonus or fit / 10


def mentions_time(phrase: TimePhrase, text: str) -> bool:
    spelled = ("(?-i:May)" if spelling == "may" else re.escape(spelling) for spelling in phrase.spellings)
    return re.search(rf"\b(?:{'|'.join(spelled)})s?\b", text, re.IGNORECASE) is not None


def _choose_dated_bonus(phrase: TimePhrase) -> float:
    return DATED_IN_PRESENT if phrase.tense == "present" and not phrase.is_past else DATED


def _choose_named_bonus(phrase: TimePhrase) -> float:
    if phrase.tense != "past":
        return NAMED
    # A text that mentions the date ranks like a fact with that date.
    return DATED if phrase.is_date else NAMED_IN_PAST


def _ramp(relevance: float) -> float:
    return min(1.0, max(0.0, (relevance - RELEVANT_FROM) / (RELEVANT - RELEVANT_FROM)))


_AMONG = "r.id IN (SELECT value FROM json_each(:rows))"


def _encode_ids(rows: Collection[int]) -> str:
    return json.dumps(list(rows))


def _add_condition(narrow: VectorFilter, sql: str, **bindings: str) -> VectorFilter:
    return replace(narrow, sql=f"{sql} AND {narrow.sql}", bindings={**narrow.bindings, **bindings})


def _limit_to_period(search: PeriodSearch, *, with_later_turns: bool) -> VectorFilter:
    until = search.phrase.until
    return _add_condition(
        search.narrow,
        "r.valid_from >= :period_since AND r.valid_from < iif(r.seq IS NULL, :period_until, :turns_until)",
        period_since=search.phrase.since,
        period_until=until,
        turns_until=times.add_seconds(until, seconds=TURN_DAYS_AFTER * 86_400) if with_later_turns else until,
    )


def _list_period(search: PeriodSearch) -> dict[int, tuple[float, float]]:
    """Score the period's facts for a query without a subject, latest first. Put decisions first if asked for."""
    inside = _limit_to_period(search, with_later_turns=False)
    asks_for_decisions = not _DECIDING.isdisjoint(re.findall(r"\w+", search.phrase.rest.lower()))
    rows: list[Any] = search.tx.execute(
        f"SELECT r.id {lookup.FROM} WHERE {inside.sql}"
        " ORDER BY :decisions AND r.type = 'decision' DESC, r.valid_from DESC, r.rev DESC LIMIT :limit",
        {**inside.bindings, "decisions": asks_for_decisions, "limit": search.depth},
    ).fetchall()
    return {row: (1 + DATED - place / (4 * search.depth), 1.0) for place, (row,) in enumerate(rows)}


def _find_time_mentions(search: PeriodSearch) -> dict[int, float]:
    """Return the facts that mention the time. Score each by its BM25 for the entire query, relative to the best."""
    tx, narrow = search.tx, search.narrow
    full_query = spellings.parse_search(tx, search.query, narrow.projects)
    quoted = ('"' + " ".join(re.findall(r"[^\W_]+", spelling)) + '"' for spelling in search.phrase.spellings)
    if full_query is None:
        return {}
    naming = structs.replace(full_query, words=" OR ".join(quoted)).to_expression(full_text.FACTS)
    if query_value(tx, "SELECT 1 FROM revision_fts WHERE revision_fts MATCH ? LIMIT 1", (naming,)) is None:
        return {}
    ranked = dict(rank_by_text(tx, full_query, full_text.FACTS, narrow, search.depth))
    # The index ignores case, and lowercase "may" is usually a verb.
    is_may = " AND instr(content, 'May')" if "may" in search.phrase.spellings else ""
    rows = _match_among(tx, naming, ranked, is_may)
    best = max(ranked.values(), default=0.0)
    return {row: ranked[row] / best if best > 0 else 1.0 for row in rows}


def _match_among(tx: Tx, expression: str, rows: Collection[int], condition: str = "") -> set[int]:
    # The unary plus stops FTS5 from running the query once for each row.
    sql = "SELECT rowid FROM revision_fts WHERE revision_fts MATCH ? AND +rowid IN (SELECT value FROM json_each(?))"
    matches: Any = tx.execute(sql + condition, (expression, _encode_ids(rows)))
    return {row for (row,) in matches}


def _extend(lists: Lists, more: Lists, depth: int) -> None:
    """Add more results to the lists. They rank behind the results that are used for fusion."""
    for name, ranked in lists.items():
        existing = dict(ranked)
        # BM25 computed within a filter is higher for a narrower filter, so cap it.
        score_max = ranked[-1][1] if len(ranked) >= depth and name.startswith("text") else float("inf")
        added = [(row, min(score, score_max)) for row, score in more[name] if row not in existing]
        lists[name] = sorted([*ranked, *added], key=lambda one: -one[1])


def _read_dates(tx: Tx, inside: VectorFilter, rows: Collection[int]) -> dict[int, str]:
    sql = (
        "SELECT r.id, r.valid_from FROM json_each(:rows) AS j CROSS JOIN revision AS r ON r.id = j.value"
        f" CROSS JOIN project AS p ON p.id = r.project_id WHERE {inside.sql}"
    )
    dates: Any = tx.execute(sql, {**inside.bindings, "rows": _encode_ids(rows)})
    return dict(dates)


def _measure_relevance(search: PeriodSearch, lists: Lists, subject: list[str], rows: set[int]) -> dict[int, float]:
    """Score each row against the query without its time phrase, from 0 to 1."""
    shares = {
        name: {row: max(0.0, score) / ranked[0][1] for row, score in ranked}
        for name, ranked in lists.items()
        if ranked and ranked[0][1] > 0
    }
    kinds: list[ListName] = [kind for kind in ("text", "vector") if kind in lists]
    words = (spellings.parse_search(search.tx, word, search.narrow.projects) for word in subject)
    results = {row for ranked in lists.values() for row, _ in ranked}
    # Ignore words that no result contains, since they cannot distinguish between results.
    having = [
        word_rows
        for word in words
        if word and (word_rows := _match_among(search.tx, word.to_expression(full_text.FACTS), results))
    ]
    relevance = {}
    for row in rows:
        best = {kind: max(shares.get(name, {}).get(row, 0.0) for name in lists if kind in name) for kind in kinds}
        mixed = sum(search.weights[kind] * best[kind] for kind in kinds) / sum(search.weights[kind] for kind in kinds)
        mixed = max(mixed, MEANING_ALONE * best.get("vector", 0.0))
        floor = ALL_WORDS * (sum(row in word_rows for word_rows in having) / max(1, len(having))) ** 2
        relevance[row] = floor + (1 - floor) * mixed
    return relevance
