"""BM25 computed from a subset of projects, for callers with limited project access.

SQLite's bm25 counts words over the entire index, so its scores would reveal what inaccessible projects mention. Here,
word frequencies and average row lengths come only from the searched projects.

This is also used for small databases with many saved sessions, because sessions make query words look too frequent.
"""

import json
import math
from collections.abc import Mapping, Sequence
from typing import Any
from weakref import WeakSet

import apsw

from cortex.db.connect import Tx, query_integer
from cortex.memory import kept_sessions
from cortex.memory.search.word_counts import UNITS, PhraseCounts, WordCounter
from cortex.retrieval.index.full_text import Index, Query
from cortex.retrieval.index.fuse import Ranked
from cortex.retrieval.index.vector_query import VectorFilter

SEEN_WORDS_MAX = 1_000
SMALL_FILE_ROWS = 5_000
SESSIONS_ONE_IN = 10

# The BM25 parameters k1 and b, and the minimum IDF, as in SQLite.
_SATURATION, _BY_LENGTH, _RARITY_MIN = 1.2, 0.75, 1e-6

_OR = " OR "

_ready: WeakSet[Tx] = WeakSet()


def rank_scoped(tx: Tx, parsed: Query, index: Index, narrow: VectorFilter, depth: int, *, facts_alone: bool) -> Ranked:
    """Return the row ids and scores of the best `depth` matches. `facts_alone` omits sessions from word counts."""
    assert narrow.projects, "a caller with limited access searches specific projects"
    counter = WordCounter(tx, index, narrow.projects)
    counts = counter.count_phrases(parsed.words.split(_OR))
    if facts_alone and counter.rows <= SMALL_FILE_ROWS and (sessions := _find_sessions(tx, narrow.projects)):
        counts = [_leave_out(phrase, sessions) for phrase in counts]
    matches = sorted(set().union(*(phrase.by_row for phrase in counts)))
    if not matches:
        return []
    scores = _score_rows(counts, counter.read_lengths(matches), counter.rows, UNITS)
    # The sort is stable, so equal scores stay in the order of their rows.
    matches.sort(key=scores.__getitem__, reverse=True)
    return [(row, scores[row]) for row in _take_passing(tx, matches, narrow, depth)]


def _find_sessions(tx: Tx, projects: tuple[int, ...]) -> set[int]:
    rows: Any = tx.execute(
        "SELECT r.id FROM json_each(?1) AS p CROSS JOIN revision AS r ON r.project_id = p.value"
        f" AND r.key >= ?2 AND r.key < ?2 || char(0x10ffff) WHERE {kept_sessions.IS_SAVED_SESSION}",
        (json.dumps(projects), kept_sessions.KEY_PREFIX),
    )
    return {row for (row,) in rows}


def _leave_out(phrase: PhraseCounts, rows: set[int]) -> PhraseCounts:
    remaining = {row: count for row, count in phrase.by_row.items() if row not in rows}
    return PhraseCounts(remaining, phrase.rows - len(phrase.by_row) + len(remaining))


def _take_passing(tx: Tx, rows: list[int], narrow: VectorFilter, depth: int) -> list[int]:
    """Return the first `depth` rows that pass `narrow`. Most rows pass, so few extra ones are checked."""
    passing: list[int] = []
    start, size = 0, depth
    while start < len(rows) and len(passing) < depth:
        batch = rows[start : start + size]
        matches: Any = tx.execute(
            "SELECT r.id FROM json_each(:rows) AS j CROSS JOIN revision AS r ON r.id = j.value"
            f" CROSS JOIN project AS p ON p.id = r.project_id WHERE {narrow.sql}",
            {**narrow.bindings, "rows": json.dumps(batch)},
        )
        passing += filter({row for (row,) in matches}.__contains__, batch)
        start, size = start + size, 2 * size
    return passing[:depth]


def rank_among(tx: Tx, parsed: Query, index: Index, narrow: VectorFilter, rows: int) -> Ranked:
    """Rank all matches that pass `narrow`, as if the index had `rows` rows and no other matches."""
    if tx not in _ready:
        tx.register_fts5_function("counted", _count_in_row)
        _ready.add(tx)
    matches = _read_match_counts(tx, parsed, index, narrow)
    if not matches:
        return []
    lengths, *columns = (dict(zip(matches, column, strict=True)) for column in zip(*matches.values(), strict=True))
    having = ({row: count for row, count in column.items() if count} for column in columns)
    counts = [(by_row, len(by_row)) for by_row in having]
    return sorted(_score_rows(counts, lengths, rows).items(), key=lambda one: (-one[1], one[0]))


def count_facts_among_sessions(tx: Tx) -> int | None:
    """Count the revisions that are not saved sessions. Return None unless sessions would distort word counts."""
    rows = query_integer(tx, "SELECT coalesce(max(id), 0) FROM revision")
    if rows > SMALL_FILE_ROWS:
        return None
    sessions = query_integer(
        tx,
        "SELECT count(*) FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id"
        " AND r.key >= ?1 AND r.key < ?1 || char(0x10ffff)",
        (kept_sessions.KEY_PREFIX,),
    )
    return rows - sessions if sessions * SESSIONS_ONE_IN > rows else None


def _read_match_counts(tx: Tx, parsed: Query, index: Index, narrow: VectorFilter) -> dict[int, list[float]]:
    """Map each matching row to its length and the count of each phrase in it.

    If there are too many matches, take the latest rows that have all phrases and the latest rows of each phrase.
    """
    phrases = parsed.words.split(_OR)  # phrases are lowercase, so " OR " is always the operator
    expression, first = parsed.to_expression(index), parsed.project.count(_OR) + 1 if parsed.project else 0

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
    columns, share = f"{{{' '.join(index.searched)}}}", SEEN_WORDS_MAX // (1 + len(phrases))
    chosen: dict[int, list[float]] = {}
    for also in (" AND ".join(phrases), *phrases):
        chosen |= read(f" AND {columns} : ({also})", share)
    return chosen


def _score_rows(
    counts: Sequence[tuple[Mapping[int, float], int]], lengths: Mapping[int, float], rows: int, units: int = 1
) -> dict[int, float]:
    """Compute BM25 for the rows in `lengths`, of `rows` in total. `counts` are PhraseCounts scaled by `units`."""
    mean_length = sum(lengths.values()) / len(lengths) or 1
    fixed, per_token = units * _SATURATION * (1 - _BY_LENGTH), units * _SATURATION * _BY_LENGTH / mean_length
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
