"""Ranking by words for callers who see some projects alone: BM25 from what those projects hold.

SQLite's own bm25 counts how often a word stands in the whole index, and every score would tell that: whether projects
beyond the caller's reach speak of something. Here a word is as rare as it is in the searched projects, and a row's
length is compared with the other matches there.

The same serves a small memory with many kept sessions, which make the very words that people ask by look common.
"""

import json
import math
from collections.abc import Mapping, Sequence
from typing import Any
from weakref import WeakSet

import apsw

from cortex.db.connect import Tx, integer
from cortex.memory import kept_sessions
from cortex.memory.search.word_counts import UNITS, PhraseCounts, WordCounter
from cortex.retrieval.index.full_text import Index, Query
from cortex.retrieval.index.fuse import Ranked
from cortex.retrieval.index.vector_query import VectorFilter

SEEN_WORDS_MAX = 1_000
SMALL_FILE_ROWS = 5_000
SESSIONS_ONE_IN = 10

# As SQLite has them.
_SATURATION, _BY_LENGTH, _RARITY_MIN = 1.2, 0.75, 1e-6

_OR = " OR "

_ready: WeakSet[Tx] = WeakSet()


def ranked(tx: Tx, parsed: Query, index: Index, narrow: VectorFilter, depth: int, *, facts_alone: bool) -> Ranked:
    """Row numbers and scores of the best `depth`, best first. With `facts_alone`, `narrow` leaves out kept sessions."""
    assert narrow.projects, "who sees some projects is asked for those"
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
        f" AND r.key >= ?2 AND r.key < ?2 || char(0x10ffff) WHERE {kept_sessions.KEPT}",
        (json.dumps(projects), kept_sessions.KEY_PREFIX),
    )
    return {row for (row,) in rows}


def _leave_out(phrase: PhraseCounts, rows: set[int]) -> PhraseCounts:
    kept = {row: count for row, count in phrase.by_row.items() if row not in rows}
    return PhraseCounts(kept, phrase.rows - len(phrase.by_row) + len(kept))


def _take_passing(tx: Tx, rows: list[int], narrow: VectorFilter, depth: int) -> list[int]:
    """The first `depth` rows that pass `narrow`. Most do, so the filter seldom sees more than those."""
    passing: list[int] = []
    start, size = 0, depth
    while start < len(rows) and len(passing) < depth:
        some = rows[start : start + size]
        found: Any = tx.execute(
            "SELECT r.id FROM json_each(:rows) AS j CROSS JOIN revision AS r ON r.id = j.value"
            f" CROSS JOIN project AS p ON p.id = r.project_id WHERE {narrow.sql}",
            {**narrow.bindings, "rows": json.dumps(some)},
        )
        passing += filter({row for (row,) in found}.__contains__, some)
        start, size = start + size, 2 * size
    return passing[:depth]


def rank_among(tx: Tx, parsed: Query, index: Index, narrow: VectorFilter, rows: int) -> Ranked:
    """All that pass `narrow`, best first, as if the index had just `rows` rows and no other with these words."""
    if tx not in _ready:
        tx.register_fts5_function("counted", _counted)
        _ready.add(tx)
    found = _found(tx, parsed, index, narrow)
    if not found:
        return []
    lengths, *columns = (dict(zip(found, column, strict=True)) for column in zip(*found.values(), strict=True))
    having = ({row: count for row, count in column.items() if count} for column in columns)
    counts = [(by_row, len(by_row)) for by_row in having]
    return sorted(_score_rows(counts, lengths, rows).items(), key=lambda one: (-one[1], one[0]))


def count_facts_among_sessions(tx: Tx) -> int | None:
    """How many revisions are no kept sessions, where sessions would distort SQLite's counts of words; else None."""
    rows = integer(tx, "SELECT coalesce(max(id), 0) FROM revision")
    if rows > SMALL_FILE_ROWS:
        return None
    sessions = integer(
        tx,
        "SELECT count(*) FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id"
        " AND r.key >= ?1 AND r.key < ?1 || char(0x10ffff)",
        (kept_sessions.KEY_PREFIX,),
    )
    return rows - sessions if sessions * SESSIONS_ONE_IN > rows else None


def _found(tx: Tx, parsed: Query, index: Index, narrow: VectorFilter) -> dict[int, list[float]]:
    """By row its length, then how often each phrase stands in it.

    Of very many rows those that have all of the phrases, and some of each phrase, always the last ones.
    """
    phrases = parsed.words.split(_OR)  # their own letters are small
    whole, first = parsed.expression(index), parsed.project.count(_OR) + 1 if parsed.project else 0

    def read(also: str, most: int) -> dict[int, list[float]]:
        rows: Any = tx.execute(
            f"SELECT r.id, counted({index.table}, :first, :phrases, {index.weights}) FROM {index.table} AS f"
            " CROSS JOIN revision AS r ON r.id = f.rowid JOIN project AS p ON p.id = r.project_id"
            f" WHERE f.{index.table} MATCH :match AND {narrow.sql} ORDER BY f.rowid DESC LIMIT :limit",
            {**narrow.bindings, "match": whole + also, "limit": most, "first": first, "phrases": len(phrases)},
        )
        return {row_id: json.loads(counts) for row_id, counts in rows}

    found = read("", SEEN_WORDS_MAX + 1)
    if len(found) <= SEEN_WORDS_MAX:
        return found
    columns, share = f"{{{' '.join(index.searched)}}}", SEEN_WORDS_MAX // (1 + len(phrases))
    chosen: dict[int, list[float]] = {}
    for also in (" AND ".join(phrases), *phrases):
        chosen |= read(f" AND {columns} : ({also})", share)
    return chosen


def _score_rows(
    counts: Sequence[tuple[Mapping[int, float], int]], lengths: Mapping[int, float], rows: int, units: int = 1
) -> dict[int, float]:
    """BM25 of the rows in `lengths`, out of `rows` in all. `counts` are as PhraseCounts, in 1/`units`."""
    usual = sum(lengths.values()) / len(lengths) or 1
    fixed, per_token = units * _SATURATION * (1 - _BY_LENGTH), units * _SATURATION * _BY_LENGTH / usual
    scores = dict.fromkeys(lengths, 0.0)
    for having, had in counts:
        most = (_SATURATION + 1) * max(_RARITY_MIN, math.log((max(rows, had) - had + 0.5) / (had + 0.5)))
        for row, count in having.items():
            scores[row] += most * count / (count + fixed + per_token * lengths[row])
    return scores


def _counted(api: apsw.FTS5ExtensionApi, *given: Any) -> str:
    """The length of a row in words, and for each phrase how often it stands there, by the weights of the columns."""
    first, phrases, *weights = given
    counts: list[float] = [api.column_size(-1)]
    for phrase in range(first, first + phrases):
        places = api.phrase_locations(phrase)
        counts.append(sum(weight * len(column) for weight, column in zip(weights, places, strict=True)))
    return json.dumps(counts)
