"""BM25 computed from a subset of projects, for callers with limited project access and for an application's users.

SQLite's bm25 counts words over the entire index, so its scores would reveal what inaccessible projects mention. Here,
word frequencies and average row lengths come only from the searched projects.

This is also used for small databases with many saved sessions, because sessions make query words look too frequent.

A search of several sources adds up their statistics and scores all matches again, as if they were in one index.
"""

import json
import math
import operator
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import islice, product
from operator import itemgetter
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakSet

import apsw
import msgspec
from msgspec import structs

from cortex.base.result import Result
from cortex.db.connect import Tx, query_integer, query_value
from cortex.memory.facts.change_versions import Versions, read_versions
from cortex.memory.index import full_text, small_projects
from cortex.memory.index.full_text import Index, Query, open_tokenizer
from cortex.memory.index.fuse import Ranked
from cortex.memory.index.vector_query import VectorFilter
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

# The number of matches read for one query. Each phrase gets an equal share.
MATCHES_MAX = 200_000
# A query lists at most this many projects. With more, it is faster to look up the project of each match.
PROJECTS_NAMED_MAX = 20
# Looking up each match is also faster if there are fewer matches than this fraction of the projects' rows.
LOOKUP_SHARE = 0.1
# If the projects hold less than this fraction of all rows, count with a callback per match. A callback costs about ten
# times as much as an entry in SQLite's occurrence list, but that list covers all projects.
CALLBACK_SHARE = 0.08
# Projects with up to this many rows have so few matches that callbacks are always faster.
CALLBACK_ROWS_MAX = 1_000
CACHED_ROWS_MIN = 100
# The value of one occurrence in a column of weight 1. This scale makes all weights integers.
UNITS = 10

_VERSIONS = "SELECT p.id, p.version, p.altered FROM json_each(?) AS j CROSS JOIN project AS p ON p.id = j.value"
_OTHER_PROJECTS = "SELECT json_group_array(id) FROM project WHERE id NOT IN (SELECT value FROM json_each(?))"

_has_callback: WeakSet[Tx] = WeakSet()
# A cache of each project's revision count and the versions at which it was counted, per connection.
_sizes: WeakKeyDictionary[Tx, dict[int, tuple[Versions, int]]] = WeakKeyDictionary()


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


# BM25 statistics of selected projects, read from the full-text index: matching rows, phrase counts, row lengths. There
# are several ways to read the same numbers, and the size of these projects and of the others decides which is used. All
# ways must agree exactly, so all numbers are integers.


class PhraseCounts(NamedTuple):
    """A phrase's weighted count in each row that was read, and the total number of rows that contain it."""

    by_row: dict[int, int]
    rows: int


class WordCounter:
    """Counts phrases in one index, restricted to some projects. `rows` is the number of revisions in those projects."""

    def __init__(self, tx: Tx, index: Index, projects: tuple[int, ...]) -> None:
        self._tx = tx
        self._index = index
        self._projects = projects
        self._weights = [round(float(weight) * UNITS) for weight in index.weights.split(",")]
        self._tokenizer = open_tokenizer(tx)
        self.rows = _count_revisions(tx, projects)
        texts = small_projects.read_texts(tx, index, projects) if self.rows <= small_projects.ROWS_MAX else None
        # For small projects, the tokens in each column of each row.
        self._tokens = None if texts is None else {row[0]: list(map(self._tokenize, row[1:])) for row in texts}

    @cached_property
    def _total_rows(self) -> int:
        return query_integer(self._tx, "SELECT coalesce(max(id), 0) FROM revision")

    def count_phrases(self, phrases: list[str]) -> list[PhraseCounts]:
        """Count each phrase in the rows that contain it. For a very common phrase, only the latest rows are read."""
        limit = MATCHES_MAX // len(phrases)
        if self._tokens is not None and self.rows < limit:
            return [self._count_in_tokens(self._tokens, phrase, limit) for phrase in phrases]
        if self.rows <= CALLBACK_ROWS_MAX or self.rows < CALLBACK_SHARE * self._total_rows:
            return [self._count_by_callback(phrase, limit) for phrase in phrases]
        listed = [self._list_occurrences(phrase, limit) for phrase in phrases]
        inside = self._keep_inside(set().union(*(rows for columns in listed for rows in columns)), phrases)
        return [
            self._weigh_columns(columns, inside) if columns else self._count_by_callback(phrase, limit)
            for phrase, columns in zip(phrases, listed, strict=True)
        ]

    def read_lengths(self, rows: Collection[int]) -> dict[int, int]:
        if self._tokens is not None:
            return {row: 1 + sum(map(len, self._tokens[row])) for row in rows}  # the project is one more token
        sizes: Any = self._tx.execute(
            "SELECT group_concat(hex(d.sz)) FROM json_each(?) AS j"
            f" LEFT JOIN {self._index.table}_docsize AS d ON d.id = j.value",
            (_encode(list(rows)),),
        ).get.split(",")
        lengths = {size: _sum_varints(bytes.fromhex(size)) for size in set(sizes)}
        return dict(zip(rows, map(lengths.__getitem__, sizes), strict=True))

    def _tokenize(self, text: bytes) -> list[str]:
        if not text:
            return []
        tokens: Any = self._tokenizer(
            text, apsw.FTS5_TOKENIZE_DOCUMENT, None, include_offsets=False, include_colocated=False
        )
        return list(tokens)

    def _find_only_token(self, phrase: str) -> str | None:
        tokens = self._tokenize(phrase.removesuffix(" *").strip('"').encode())
        # The stemmer works on bytes. If it splits a character, the token that Python gets differs from the indexed one.
        if len(tokens) != 1 or "\N{REPLACEMENT CHARACTER}" in tokens[0]:
            return None
        return tokens[0]

    def _count_in_tokens(self, rows: dict[int, list[list[str]]], phrase: str, limit: int) -> PhraseCounts:
        token = self._find_only_token(phrase)
        if token is None:
            return self._count_by_callback(phrase, limit)
        wanted = {token}
        if phrase.endswith("*"):
            wanted = {one for columns in rows.values() for column in columns for one in column if one.startswith(token)}
        counts: dict[int, int] = {}
        for word, (place, weight) in product(wanted, enumerate(self._weights[:-1])):
            for row, columns in rows.items():
                if word in columns[place]:
                    counts[row] = counts.get(row, 0) + weight * columns[place].count(word)
        return PhraseCounts(counts, len(counts))

    def _list_occurrences(self, phrase: str, limit: int) -> list[list[int]]:
        """For each searched column, return the row of each occurrence of the phrase in the entire index.

        The result is empty if there are `limit` or more occurrences, or if the phrase is not a single token.
        """
        token = self._find_only_token(phrase)
        if token is None:
            return []
        terms = "term >= ?1 AND term <= ?1 || x'ff'" if phrase.endswith("*") else "term = ?1"
        lists = ", ".join(f"json_group_array(doc) FILTER (WHERE col = '{name}')" for name in self._index.searched)
        total, *columns = self._tx.execute(
            f"SELECT count(*), {lists} FROM (SELECT doc, col FROM {self._index.table}_instance WHERE {terms} LIMIT ?2)",
            (token, limit),
        ).get
        return [msgspec.json.decode(rows) for rows in columns] if total < limit else []

    def _keep_inside(self, rows: set[int], phrases: list[str]) -> set[int]:
        """Return the rows that belong to the projects. Each row must contain one of the phrases."""
        named = self._projects
        named_rows = self.rows
        # If most projects are included, it is faster to list and exclude the others.
        names_others = 2 * len(named) > query_integer(self._tx, "SELECT count(*) FROM project")
        if names_others:
            named = tuple(self._read_json(_OTHER_PROJECTS, _encode(named)))
            named_rows = self._total_rows - self.rows
        if not rows or not named:
            return rows
        if len(named) > PROJECTS_NAMED_MAX or len(rows) < LOOKUP_SHARE * named_rows:
            matches = self._read_json(
                "SELECT json_group_array(r.id) FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"
                " WHERE +r.project_id IN (SELECT value FROM json_each(?))",
                _encode(list(rows)),
                _encode(named),
            )
        else:
            table = self._index.table
            match = full_text.match_phrases(phrases, named, self._index)
            matches = self._read_json(f"SELECT json_group_array(rowid) FROM {table} WHERE {table} MATCH ?", match)
        return rows.difference(matches) if names_others else rows.intersection(matches)

    def _weigh_columns(self, columns: list[list[int]], inside: set[int]) -> PhraseCounts:
        counts: dict[int, int] = {}
        for weight, rows in zip(self._weights, columns, strict=False):
            if rows:
                column_counts = {
                    row: count * weight for row, count in Counter(filter(inside.__contains__, rows)).items()
                }
                counts = (
                    counts
                    | column_counts
                    | {row: column_counts[row] + counts[row] for row in column_counts.keys() & counts}
                    if counts
                    else column_counts
                )
        return PhraseCounts(counts, len(counts))

    def _count_by_callback(self, phrase: str, limit: int) -> PhraseCounts:
        tx = self._tx
        table = self._index.table
        if tx not in _has_callback:
            tx.register_fts5_function("weigh_last_phrase", _weigh_last_phrase)
            count_instances: Any = operator.attrgetter("inst_count")
            tx.register_fts5_function("count_instances", count_instances)
            _has_callback.add(tx)
        bindings: tuple[str, ...]
        names_projects = len(self._projects) <= PROJECTS_NAMED_MAX
        if not names_projects:
            matches = (
                f"{table} AS f CROSS JOIN revision AS r ON r.id = f.rowid"
                f" WHERE f.{table} MATCH ? AND +r.project_id IN (SELECT value FROM json_each(?))"
            )
            bindings = full_text.match_phrases([phrase], None, self._index), _encode(self._projects)
        else:
            matches = f"{table} AS f WHERE f.{table} MATCH ?"
            bindings = (full_text.match_phrases([phrase], self._projects, self._index),)
        weighed = f"weigh_last_phrase({table}, {', '.join(map(str, self._weights))})"
        if set(self._weights[:-1]) == {UNITS}:
            # With equal weights, a total is enough, and no Python code runs. It includes the row's project, if named.
            weighed = f"(count_instances({table}) - {names_projects:d}) * {UNITS}"
        # FTS5 is much slower at skipping other projects' rows backwards.
        order = "DESC" if self.rows > limit else "ASC"
        rows: Any = tx.execute(
            f"SELECT f.rowid, {weighed} FROM {matches} ORDER BY f.rowid {order} LIMIT ?", (*bindings, limit)
        )
        counts = dict(rows)
        is_complete = len(counts) < limit
        return PhraseCounts(
            counts, len(counts) if is_complete else query_integer(tx, f"SELECT count(*) FROM {matches}", bindings)
        )

    def _read_json(self, query: str, *bindings: str) -> list[int]:
        return msgspec.json.decode(self._tx.execute(query, bindings).get, type=list[int])


def _count_revisions(tx: Tx, projects: tuple[int, ...]) -> int:
    """Count the projects' revisions. Counting scans an index, so a large count is cached until its project changes."""
    if (count := small_projects.count_rows(tx, projects, CACHED_ROWS_MIN)) < CACHED_ROWS_MIN:
        return count
    sizes = _sizes.setdefault(tx, {})
    of_file = read_versions(tx, ())
    rows: list[Any] = tx.execute(_VERSIONS, (_encode(projects),)).fetchall()
    for project, *project_versions in rows:
        versions = (*of_file, *project_versions)
        if project not in sizes or sizes[project][0] != versions:
            sizes[project] = (
                versions,
                query_integer(tx, "SELECT count(*) FROM revision WHERE project_id = ?", (project,)),
            )
    return sum(sizes[project][1] for project, *_ in rows)


def _weigh_last_phrase(api: apsw.FTS5ExtensionApi, *weights: Any) -> int:
    """Return the weighted count of the last phrase in a row. The earlier phrases only select projects."""
    return sum(map(operator.mul, weights, map(len, api.phrase_locations(api.phrase_count - 1)), strict=False))


def _sum_varints(packed: bytes) -> int:
    """Sum the column sizes in a row of FTS5's `docsize` table."""
    if packed.isascii():
        return sum(packed)
    total = number = 0
    for byte in packed:
        number = number << 7 | byte & 0x7F
        if byte < 0x80:
            total = total + number
            number = 0
    return total


def _encode(numbers: Collection[int]) -> str:
    return msgspec.json.encode(numbers).decode()
