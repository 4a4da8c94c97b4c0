"""BM25 computed from a subset of projects, for callers with limited project access and for an application's users.

SQLite's bm25 counts words over the entire index, so its scores would reveal what inaccessible projects mention. Here,
word frequencies and average row lengths come only from the searched projects.

This is also used for small databases with many saved sessions, because sessions make query words look too frequent.

A search of several sources adds up their statistics and scores all matches again, as if they were in one index.
"""

import json
import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from operator import itemgetter
from typing import Any
from weakref import WeakSet

import apsw
from msgspec import structs

from cortex.base.result import Result
from cortex.db.connect import Tx, query_integer, query_value
from cortex.memory.index import full_text, small_projects
from cortex.memory.index.full_text import Index, Query
from cortex.memory.index.fuse import Ranked
from cortex.memory.index.vector_query import VectorFilter
from cortex.memory.search.word_counts import UNITS, PhraseCounts, WordCounter
from cortex.sessions.kept import kept_sessions, turns

SEEN_WORDS_MAX = 1_000
SMALL_FILE_ROWS = 5_000
SESSIONS_ONE_IN = 10
CHECKED_ROWS_MAX = 1_000

# The BM25 parameters k1 and b, and the minimum IDF, as in SQLite.
_SATURATION = 1.2
_BY_LENGTH = 0.75
_RARITY_MIN = 1e-6

_OR = " OR "

_ready: WeakSet[Tx] = WeakSet()


class WordStatistics(Result, frozen=True, kw_only=True):
    """The inputs of BM25 for one query in one source.

    Of `rows` texts, `having` counts those with each of the `phrases`. `matches` maps a candidate to its length,
    followed by its weighted count of each phrase.
    """

    rows: int
    mean_length: float
    phrases: list[str]
    having: list[int]
    matches: dict[int, list[float]]


class ScopedMatches:
    """The scored matches of a query in some projects. `facts_alone` omits sessions from word counts."""

    def __init__(self, tx: Tx, parsed: Query, index: Index, projects: tuple[int, ...], *, facts_alone: bool) -> None:
        self._tx = tx
        counter = WordCounter(tx, index, projects)
        self._rows = counter.rows
        self._phrases = parsed.words.split(_OR)
        self._counts = counter.count_phrases(self._phrases)
        if facts_alone and counter.rows <= SMALL_FILE_ROWS and (sessions := find_sessions(tx, projects)):
            self._counts = [_leave_out(phrase, sessions) for phrase in self._counts]
        matches = sorted(set().union(*(phrase.by_row for phrase in self._counts)))
        self._lengths = counter.read_lengths(matches) if matches else {}
        self._mean_length = sum(self._lengths.values()) / max(1, len(matches))
        scores = _score_rows(self._counts, self._lengths, counter.rows, self._mean_length, UNITS)
        # The sort is stable, so equal scores stay in the order of their rows.
        self._ranked = sorted(scores.items(), key=itemgetter(1), reverse=True)

    def take_best(self, narrow: VectorFilter, depth: int) -> Ranked:
        return list(islice(iter_passing(self._tx, iter(self._ranked), narrow, depth), depth))

    def make_statistics(self, best: Ranked) -> WordStatistics:
        return WordStatistics(
            rows=self._rows,
            mean_length=self._mean_length,
            phrases=self._phrases,
            having=[phrase.rows for phrase in self._counts],
            matches={
                row: [self._lengths[row], *[phrase.by_row.get(row, 0) / UNITS for phrase in self._counts]]
                for row, _ in best
            },
        )


def drop_common_names(tx: Tx, parsed: Query, names: frozenset[str], projects: tuple[int, ...]) -> Query:
    """Drop the names that occur in half of a long dialogue, unless the query has no other words.

    BM25 gives such a word no weight, but counting it takes longer than the rest of the query.
    """
    quoted = {f'"{word}"' for name in names for word in name.lower().split()}

    def is_common(phrase: str) -> bool:
        having = _count_having(tx, phrase, projects, full_text.FACTS)
        return having > small_projects.ROWS_MAX and small_projects.has_few_rows(tx, projects, 2 * having)

    phrases = [phrase for phrase in parsed.words.split(_OR) if not (phrase in quoted and is_common(phrase))]
    return structs.replace(parsed, words=_OR.join(phrases) or parsed.words)


def find_sessions(tx: Tx, projects: tuple[int, ...] | None) -> set[int]:
    """Return the rows of the saved sessions in these projects (None: in all), with one index seek for each."""
    places = "(SELECT id AS value FROM project)" if projects is None else "json_each(:projects)"
    rows: Any = tx.execute(
        f"SELECT r.id FROM {places} AS p CROSS JOIN revision AS r ON r.project_id = p.value"
        f" AND r.key >= :first AND r.key < :first || char(0x10ffff) WHERE {kept_sessions.IS_SAVED_SESSION}",
        {"projects": json.dumps(projects), "first": kept_sessions.KEY_PREFIX},
    )
    return {row for (row,) in rows}


def _leave_out(phrase: PhraseCounts, rows: set[int]) -> PhraseCounts:
    remaining = {row: count for row, count in phrase.by_row.items() if row not in rows}
    return PhraseCounts(remaining, phrase.rows - len(phrase.by_row) + len(remaining))


def iter_passing(
    tx: Tx, ranked: Iterator[tuple[int, float]], narrow: VectorFilter, expected: int
) -> Iterator[tuple[int, float]]:
    """Yield the results that pass `narrow`. Most do, so at first only the `expected` number is checked."""
    size = expected
    while batch := list(islice(ranked, size)):
        passing = narrow.select_passing(tx, [row for row, _ in batch])
        yield from [one for one in batch if one[0] in passing]
        size = min(2 * size, CHECKED_ROWS_MAX)


def rank_among(
    tx: Tx, parsed: Query, index: Index, narrow: VectorFilter, rows: int, depth: int
) -> tuple[Ranked, WordStatistics]:
    """Rank the matches that pass `narrow`, as if the index had `rows` rows and no other matches."""
    matches = _read_match_counts(tx, parsed, index, narrow)
    phrases = parsed.words.split(_OR)
    having = [sum(counts[place] > 0 for counts in matches.values()) for place, _ in enumerate(phrases, 1)]
    return _take_best(matches, phrases, having, rows, depth)


def rank_sessions(tx: Tx, parsed: Query, narrow: VectorFilter, depth: int) -> tuple[Ranked, WordStatistics]:
    """Rank the sessions that pass `narrow`. Their words are counted in all texts, but their length among themselves.

    Next to facts of one sentence, a session is so long that none of its words would count.
    """
    index = full_text.FACTS
    projects = narrow.projects if narrow.apart else None
    rows = WordCounter(tx, index, projects).rows if projects else _count_rows(tx)
    phrases = parsed.words.split(_OR)
    having = [_count_having(tx, phrase, projects, index) for phrase in phrases]
    return _take_best(_read_match_counts(tx, parsed, index, narrow), phrases, having, rows, depth)


def _take_best(
    matches: dict[int, list[float]], phrases: list[str], having: list[int], rows: int, depth: int
) -> tuple[Ranked, WordStatistics]:
    mean_length = sum(counts[0] for counts in matches.values()) / max(1, len(matches))
    statistics = WordStatistics(rows=rows, mean_length=mean_length, phrases=phrases, having=having, matches=matches)
    best = sorted(score_pooled([statistics]).items(), key=lambda one: (-one[1], one[0]))[:depth]
    return best, structs.replace(statistics, matches={row: matches[row] for row, _ in best})


def _count_having(tx: Tx, phrase: str, projects: tuple[int, ...] | None, index: Index) -> int:
    sql = f"SELECT count(*) FROM {index.table} WHERE {index.table} MATCH ?"
    return query_integer(tx, sql, (full_text.match_phrases([phrase], projects, index),))


def _count_rows(tx: Tx) -> int:
    return query_integer(tx, "SELECT coalesce(max(id), 0) FROM revision") - turns.count_turns(tx)


def read_statistics(tx: Tx, parsed: Query, index: Index, rows: Sequence[int]) -> WordStatistics:
    """Read the statistics from which SQLite's bm25 computed the scores of these rows."""
    _register_functions(tx)
    table = index.table
    phrases = parsed.words.split(_OR)
    # The unary plus stops FTS5 from running the query once for each row.
    counted: Any = tx.execute(
        f"SELECT rowid, counted({table}, 0, {len(phrases)}, {index.weights}) FROM {table} WHERE {table} MATCH ?"
        " AND +rowid IN (SELECT value FROM json_each(?))",
        (full_text.match_phrases(phrases, None, index), json.dumps(rows)),
    )
    matches = {row: json.loads(counts) for row, counts in counted}
    totals = query_value(tx, f"SELECT measured({table}) FROM {table} LIMIT 1")
    size, words = json.loads(str(totals or "[0, 0]"))
    having = [_count_having(tx, phrase, None, index) for phrase in phrases]
    return WordStatistics(rows=size, mean_length=words / max(1, size), phrases=phrases, having=having, matches=matches)


def score_pooled(sources: Sequence[WordStatistics]) -> dict[int, float]:
    """Compute BM25 for the matches of all sources from the sum of their statistics. Their row ids must differ."""
    having: Counter[str] = Counter()
    # Each source adds the spellings that occur in it, and may list an exact name twice.
    phrases: Counter[str] = Counter()
    by_phrase: dict[str, dict[int, float]] = {}
    for source in sources:
        having.update(dict(zip(source.phrases, source.having, strict=True)))
        phrases |= Counter(source.phrases)
        for place, phrase in enumerate(source.phrases, 1):
            own = {row: counts[place] for row, counts in source.matches.items() if counts[place]}
            by_phrase.setdefault(phrase, {}).update(own)
    measured = [source for source in sources if source.mean_length]
    mean_length = sum(one.mean_length * one.rows for one in measured) / max(1, sum(one.rows for one in measured))
    lengths = {row: counts[0] for source in sources for row, counts in source.matches.items()}
    pooled = [(by_phrase[phrase], having[phrase]) for phrase in phrases.elements()]
    return _score_rows(pooled, lengths, sum(source.rows for source in sources), mean_length)


def _register_functions(tx: Tx) -> None:
    if tx not in _ready:
        tx.register_fts5_function("counted", _count_in_row)
        tx.register_fts5_function("measured", _measure_index)
        _ready.add(tx)


def _measure_index(api: apsw.FTS5ExtensionApi, *_: Any) -> str:
    """Return the number of rows and of words in the index, as JSON."""
    return json.dumps([api.row_count, api.column_total_size(-1)])


def count_rows_if_many_sessions(tx: Tx) -> int | None:
    """Count the revisions. Return None unless saved sessions would distort the word counts."""
    rows = _count_rows(tx)
    return rows if rows <= SMALL_FILE_ROWS and len(find_sessions(tx, None)) * SESSIONS_ONE_IN > rows else None


def _read_match_counts(tx: Tx, parsed: Query, index: Index, narrow: VectorFilter) -> dict[int, list[float]]:
    """Map each matching row to its length and the count of each phrase in it.

    If there are too many matches, take the latest rows that have all phrases and the latest rows of each phrase.
    """
    _register_functions(tx)
    phrases = parsed.words.split(_OR)  # phrases are lowercase, so " OR " is always the operator
    expression = parsed.to_expression(index)
    first = parsed.project.count(_OR) + 1 if parsed.project else 0

    def read(extra: str, limit: int) -> dict[int, list[float]]:
        rows: Any = tx.execute(
            f"SELECT r.id, counted({index.table}, :first, :phrases, {index.weights}) FROM {index.table} AS f"
            " CROSS JOIN revision AS r ON r.id = f.rowid JOIN project AS p ON p.id = r.project_id"
            f" WHERE f.{index.table} MATCH :match AND {narrow.sql} ORDER BY f.rowid DESC LIMIT :limit",
            {**narrow.bindings, "match": expression + extra, "limit": limit, "first": first, "phrases": len(phrases)},
        )
        return {row_id: json.loads(counts) for row_id, counts in rows}

    matches = read("", SEEN_WORDS_MAX + 1)
    if len(matches) <= SEEN_WORDS_MAX:
        return matches
    columns = f"{{{' '.join(index.searched)}}}"
    share = SEEN_WORDS_MAX // (1 + len(phrases))
    chosen: dict[int, list[float]] = {}
    for also in (" AND ".join(phrases), *phrases):
        chosen |= read(f" AND {columns} : ({also})", share)
    return chosen


def _score_rows(
    counts: Sequence[tuple[Mapping[int, float], int]],
    lengths: Mapping[int, float],
    rows: int,
    mean_length: float,
    units: int = 1,
) -> dict[int, float]:
    """Compute BM25 for the rows in `lengths`, of `rows` in total. `counts` are PhraseCounts scaled by `units`."""
    fixed = units * _SATURATION * (1 - _BY_LENGTH)
    per_token = units * _SATURATION * _BY_LENGTH / (mean_length or 1)
    scores = dict.fromkeys(lengths, 0.0)
    for by_row, row_count in counts:
        weight = (_SATURATION + 1) * max(
            _RARITY_MIN, math.log((max(rows, row_count) - row_count + 0.5) / (row_count + 0.5))
        )
        for row, count in by_row.items():
            scores[row] += weight * count / (count + fixed + per_token * lengths[row])
    return scores


def _count_in_row(api: apsw.FTS5ExtensionApi, *arguments: Any) -> str:
    """Return a row's length in words, and the column-weighted count of each phrase in it, as JSON."""
    first, phrases, *weights = arguments
    counts: list[float] = [api.column_size(-1)]
    for phrase in range(first, first + phrases):
        places = api.phrase_locations(phrase)
        counts.append(sum(weight * len(column) for weight, column in zip(weights, places, strict=True)))
    return json.dumps(counts)
