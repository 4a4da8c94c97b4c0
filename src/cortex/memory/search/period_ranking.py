"""Ranking for a query with a time phrase. Relevant facts that are dated inside the period come first.

The period is never a filter. A second search covers only the period, so its facts are found however many others match.
Fused scores are scaled between the best and the 100th result, so they say little if hundreds of facts match. A fact's
score boost therefore depends on its relevance: its BM25 and cosine as fractions of the best ones.
"""

import json
import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import takewhile
from typing import Any

from msgspec import structs

from cortex.base import times
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import lookup
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import Period, TimeView
from cortex.memory.index import full_text, spellings
from cortex.memory.index.fuse import BM25_MIN, Fused, Fusion, ListName, Ranked, fuse
from cortex.memory.index.vector_query import VectorFilter
from cortex.memory.model import Fact
from cortex.memory.search import session_languages, snippets
from cortex.memory.search.candidates import WHOLE_QUERY, Candidates, CandidateTraits, Lists, list_rows
from cortex.memory.search.ranked_lists import ListReader
from cortex.memory.search.relevance import Relevance
from cortex.memory.search.time_phrases import EARLIEST, TimePhrase

# Bonuses added to a fact's relevance. A text that mentions the time ("we deploy on Monday") beats a fact dated at that
# time, unless the query is about the past ("what did we decide on Monday").
DATED = 0.6
DATED_IN_PRESENT = 0.25
NAMED = 0.9
NAMED_IN_PAST = 0.2
# The score boost starts at the first relevance value and reaches full strength at the second.
RELEVANT_FROM = 0.33
RELEVANT = 0.48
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


@dataclass(frozen=True)
class PeriodSearch:
    """A search of one database with a time phrase."""

    reader: ListReader
    query: str
    phrase: TimePhrase
    narrow: VectorFilter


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


def choose_reading(
    sources: Sequence[FactSource], phrase: TimePhrase | None, view: TimeView, remote: Sequence[Fact]
) -> TimePhrase | None:
    """Resolve an ambiguous period such as "in October". Pick the latest with a relevant fact, or else with any fact.

    `remote` holds a server's results.
    """
    if phrase is None or not phrase.others:
        return phrase
    readings = [(phrase.since, phrase.until), *phrase.others]
    dates = [_find_latest_date(source, phrase, readings, view) for source in sources]
    subject = full_text.parse(" ".join(find_subject(phrase)), None)
    for fact in remote:
        if any(since <= fact.valid_from < until for since, until in readings):
            highlights = subject and snippets.Matcher(sources[0].tx, subject).list_matches(fact.content)
            dates.append((bool(highlights), fact.valid_from))
    _, latest = max(dates)
    since, until = next((one for one in readings if one[0] <= latest < one[1]), readings[0])
    return phrase._replace(since=since, until=until, others=())


def _find_latest_date(
    source: FactSource, phrase: TimePhrase, readings: Sequence[tuple[str, str]], view: TimeView
) -> tuple[bool, str]:
    """Return whether a relevant fact is dated in any of the periods, and the latest date of one, or of any fact."""
    visible, bindings = structs.replace(source.filters, sessions="with").to_visible_sql(view)
    inside = " OR ".join(f"(r.valid_from >= '{since}' AND r.valid_from < '{until}')" for since, until in readings)
    sql = f"SELECT max(r.valid_from) {lookup.FROM} WHERE ({inside}) AND {visible}"
    numbers = source.filters.find_project_numbers(source.tx)
    subject = full_text.parse(" ".join(find_subject(phrase)), numbers or None)
    if subject is not None:
        matching = f"{sql} AND r.id IN (SELECT rowid FROM revision_fts WHERE revision_fts MATCH :match)"
        match = subject.to_expression(full_text.FACTS)
        if latest := query_value(source.tx, matching, {**bindings, "match": match}):
            return True, str(latest)
    return False, str(query_value(source.tx, sql, bindings) or "")


def describe_period(phrase: TimePhrase) -> Period:
    last = times.add_seconds(phrase.until, seconds=-1e-6)
    end = f"{times.parse(last).astimezone():%Y-%m-%d %H:%M}".removesuffix(" 23:59")
    if phrase.since == EARLIEST:
        return Period(phrase=phrase.text, since=None, until=last, label=f"up to {end}")
    start = f"{times.parse(phrase.since).astimezone():%Y-%m-%d %H:%M}".removesuffix(" 00:00")
    label = start if start == end else f"{start} to {end}"
    return Period(phrase=phrase.text, since=phrase.since, until=last, label=label)


def collect_dated(
    search: PeriodSearch, lists: Lists, traits: defaultdict[int, CandidateTraits]
) -> tuple[list[Lists], Ranked]:
    """Find the facts that date from the period or mention it, and add them to `traits`.

    Return their ranked lists, and the full-text list for the query together with its time phrase.
    """
    reader = search.reader
    whole_query, named = _find_time_mentions(search)
    more = []
    if subject := find_subject(search.phrase):
        inside = _limit_to_period(search, with_later_turns=reader.has_windows)
        more.append(reader.read(inside))
        if named:
            more.append(reader.read(_add_condition(search.narrow, _AMONG, rows=_encode_ids(named)), [*named]))
        results = list_rows(lists, *more)
        for word in dict.fromkeys(subject):
            if parsed := _parse_subject_word(search, word):
                for row in _match_among(reader.tx, parsed.to_expression(full_text.FACTS), results):
                    traits[row].subject_words += (word,)
    else:
        traits |= {row: CandidateTraits() for row in _list_period(search)}
    for row in named:
        traits[row].names_time = True
    return more, whole_query


def _parse_subject_word(search: PeriodSearch, word: str) -> full_text.Query | None:
    """Parse one word. Its other spellings are not looked up again if the query had none."""
    query = search.reader.parsed
    if query and word.isascii() and word in query.terms[: spellings.WORDS_MAX] and not query.spellings:
        return full_text.parse(word, search.narrow.projects)
    return spellings.parse_search(search.reader.tx, word, search.narrow.projects)


def find_lifts(
    phrase: TimePhrase, candidates: Candidates, fusion: Fusion, weights: Mapping[ListName, float], depth: int
) -> tuple[dict[int, float], Relevance]:
    """Return the score boosts and the updated relevance. The candidates' lists must include the period's facts."""
    lists = candidates.lists
    nearness = candidates.nearness
    named = _score_time_mentions(candidates)
    if find_subject(phrase):
        targets = _choose_targets(phrase, candidates, weights, named)
        nearness = "far" if named and nearness == "none" else nearness
    else:
        bonus = _choose_named_bonus(phrase)
        targets = {row: (1 + bonus + share / 10, 1.0) for row, share in named.items()}
        for place, row in enumerate(_order_period(phrase, candidates)[:depth]):
            target = (1 + DATED - place / (4 * depth), 1.0)
            targets[row] = max(target, targets.get(row, target))
        nearness = "close" if targets else nearness
    plain = fuse(lists, fusion, weights=weights)
    # A single list keeps its own scores, which are not limited to 1.
    scale = max(plain[0].score, BM25_MIN) if plain and len(lists) == 1 else 1.0
    scores = {one.id: one.score for one in plain}
    lifts = {row: (target * scale - scores.get(row, 0.0)) * way for row, (target, way) in targets.items()}
    return {row: lift for row, lift in lifts.items() if lift > 0}, nearness


def _score_time_mentions(candidates: Candidates) -> dict[int, float]:
    """Score each fact that mentions the time by its BM25 for the entire query, relative to the best."""
    best = max((score for _, score in candidates.whole_query), default=0.0)
    named = ((row, score) for row, score in candidates.whole_query if candidates.traits[row].names_time)
    return {row: score / best if best > 0 else 1.0 for row, score in named}


def _select_dated(phrase: TimePhrase, candidates: Candidates) -> dict[int, CandidateTraits]:
    """Return the period's candidates. For a query with a subject, these include the turns just after it."""
    has_subject = bool(find_subject(phrase))
    turns_until = times.add_seconds(phrase.until, seconds=TURN_DAYS_AFTER * 86_400)
    return {
        row: traits
        for row, traits in candidates.traits.items()
        if phrase.covers(traits.valid_from)
        or (has_subject and traits.turn and phrase.since <= traits.valid_from < turns_until)
    }


def _order_period(phrase: TimePhrase, candidates: Candidates) -> list[int]:
    """Order the period's facts like `_list_period`."""
    decisions = _asks_for_decisions(phrase)
    keys = {
        row: (decisions and traits.is_decision, traits.valid_from, traits.rev)
        for row, traits in _select_dated(phrase, candidates).items()
    }
    return sorted(keys, key=keys.__getitem__, reverse=True)


def _asks_for_decisions(phrase: TimePhrase) -> bool:
    return not _DECIDING.isdisjoint(re.findall(r"\w+", phrase.rest.lower()))


def _choose_targets(
    phrase: TimePhrase, candidates: Candidates, weights: Mapping[ListName, float], named: Mapping[int, float]
) -> dict[int, tuple[float, float]]:
    """Map each fact to a target score (1 is the best result) and to how far its score moves towards that target."""
    bonus = _choose_named_bonus(phrase)
    dates = {row: traits.valid_from for row, traits in _select_dated(phrase, candidates).items()}
    relevance = _measure_relevance(candidates, weights, dates.keys() | named.keys())
    dated = _choose_dated_bonus(phrase)
    targets = {
        row: (relevance[row] + dated, _ramp(relevance[row]) * (1.0 if phrase.covers(date) else TURN_AFTER_SHARE))
        for row, date in dates.items()
    }
    words_weight = weights["text"] if "vector" in candidates.lists else 1.0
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


def weigh_unscored(phrase: TimePhrase, fact: Fact, fit: float) -> float:
    """Add the period bonus to the score by which hits are merged with a server's unscored hits."""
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
    return structs.replace(narrow, sql=f"{sql} AND {narrow.sql}", bindings={**narrow.bindings, **bindings})


def _limit_to_period(search: PeriodSearch, *, with_later_turns: bool) -> VectorFilter:
    until = search.phrase.until
    return _add_condition(
        search.narrow,
        "r.valid_from >= :period_since AND r.valid_from < iif(r.seq IS NULL, :period_until, :turns_until)",
        period_since=search.phrase.since,
        period_until=until,
        turns_until=times.add_seconds(until, seconds=TURN_DAYS_AFTER * 86_400) if with_later_turns else until,
    )


def _list_period(search: PeriodSearch) -> list[int]:
    """List the period's facts for a query without a subject, latest first. Put decisions first if asked for."""
    inside = _limit_to_period(search, with_later_turns=False)
    rows: list[Any] = search.reader.tx.execute(
        f"SELECT r.id {lookup.FROM} WHERE {inside.sql}"
        " ORDER BY :decisions AND r.type = 'decision' DESC, r.valid_from DESC, r.rev DESC LIMIT :limit",
        {**inside.bindings, "decisions": _asks_for_decisions(search.phrase), "limit": search.reader.depth},
    ).fetchall()
    return [row for (row,) in rows]


def _find_time_mentions(search: PeriodSearch) -> tuple[Ranked, set[int]]:
    """Rank the facts by the entire query, and return those among them that mention the time."""
    tx = search.reader.tx
    quoted = ('"' + " ".join(re.findall(r"[^\W_]+", spelling)) + '"' for spelling in search.phrase.spellings)
    naming = full_text.match_phrases(list(quoted), search.narrow.projects, full_text.FACTS)
    is_named = query_value(tx, "SELECT 1 FROM revision_fts WHERE revision_fts MATCH ? LIMIT 1", (naming,))
    if not (is_named or search.reader.is_pooled):
        return (), set()
    full_query = spellings.parse_search(tx, search.query, search.narrow.projects)
    ranked = search.reader.rank_by_text(WHOLE_QUERY, full_query, search.narrow)
    # The index ignores case, and lowercase "may" is usually a verb.
    is_may = " AND instr(content, 'May')" if "may" in search.phrase.spellings else ""
    return ranked, _match_among(tx, naming, dict(ranked), is_may)


def _match_among(tx: Tx, expression: str, rows: Collection[int], condition: str = "") -> set[int]:
    # The unary plus stops FTS5 from running the query once for each row.
    sql = "SELECT rowid FROM revision_fts WHERE revision_fts MATCH ? AND +rowid IN (SELECT value FROM json_each(?))"
    matches: Any = tx.execute(sql + condition, (expression, _encode_ids(rows)))
    return {row for (row,) in matches}


def _measure_relevance(candidates: Candidates, weights: Mapping[ListName, float], rows: set[int]) -> dict[int, float]:
    """Score each row against the query without its time phrase, from 0 to 1."""
    lists = candidates.lists
    shares = {
        name: {row: max(0.0, score) / ranked[0][1] for row, score in ranked}
        for name, ranked in lists.items()
        if ranked and ranked[0][1] > 0
    }
    kinds: list[ListName] = [kind for kind in ("text", "vector") if kind in lists]
    # Ignore words that no result contains, since they cannot distinguish between results.
    words = {word for traits in candidates.traits.values() for word in traits.subject_words}
    relevance = {}
    for row in rows:
        best = {kind: max(shares.get(name, {}).get(row, 0.0) for name in lists if kind in name) for kind in kinds}
        mixed = sum(weights[kind] * best[kind] for kind in kinds) / sum(weights[kind] for kind in kinds)
        mixed = max(mixed, MEANING_ALONE * best.get("vector", 0.0))
        floor = ALL_WORDS * (len(candidates.traits[row].subject_words) / max(1, len(words))) ** 2
        relevance[row] = floor + (1 - floor) * mixed
    return relevance
