"""Finds the latest facts that have some of a text's words. Each word is looked up in a limited number of facts.

FTS5 filters by project by reading the project's list of rows, again for each word. Most words are rarer than a busy
project, so it is faster to read the word's rows and look up their projects. Both ways give the same rows.
"""

import math
from collections import defaultdict
from collections.abc import Iterable
from typing import Any

import msgspec

from cortex.db.connect import Tx, query_integer
from cortex.memory.index import full_text

LAST_ROW = 1 << 62

# Projects are busy if, on average, each has at least one in BUSY_ONE_IN of the latest SAMPLED_ROWS rows.
SAMPLED_ROWS = 1_000
BUSY_ONE_IN = 12
# Read this many times the rows that should be enough, because the projects' share is only an estimate.
_MARGIN = 1.5

_LATEST = (
    "SELECT rowid AS id FROM revision_fts WHERE revision_fts MATCH ?1 AND rowid <= ?2 ORDER BY rowid DESC LIMIT ?3"
)


def weigh_rows(
    tx: Tx, words: Iterable[str], projects: tuple[int, ...] | None, *, rows_per_word: int, last: int = LAST_ROW
) -> dict[int, float]:
    """Return the rows up to `last` that have any of the words, each with a weight. Rare words count more."""
    share = _estimate_share(tx, projects, last) if projects else 0
    weights: dict[int, float] = defaultdict(float)
    for word in words:
        rows = None
        if projects and share * BUSY_ONE_IN >= len(projects):
            rows = _list_by_word(tx, word, projects, last, rows_per_word, round(_MARGIN * rows_per_word / share))
        if rows is None:
            rows = _list_by_project(tx, word, projects, last, rows_per_word)
        weight = math.log(1 + rows_per_word / (len(rows) or 1))
        for row_id in rows:
            weights[row_id] += weight
    return weights


def _estimate_share(tx: Tx, projects: tuple[int, ...], last: int) -> float:
    last = min(last, query_integer(tx, "SELECT ifnull(max(id), 1) FROM revision"))
    sql = f"SELECT count(*) FROM revision WHERE project_id IN {_list_parameters(projects, 3)} AND id > ?1 AND id <= ?2"
    return query_integer(tx, sql, (last - SAMPLED_ROWS, last, *projects)) / min(last, SAMPLED_ROWS)


def _list_by_word(
    tx: Tx, word: str, projects: tuple[int, ...], last: int, limit: int, read_max: int
) -> list[int] | None:
    """Return None if `read_max` of the word's rows are not enough to find `limit` in the projects."""
    query = full_text.match_word(word, None)
    if query is None:
        return []
    result: Any = tx.execute(
        f"SELECT count(*), json_group_array(r.id) FILTER (WHERE r.id IS NOT NULL) FROM ({_LATEST}) AS latest"
        " LEFT JOIN revision AS r INDEXED BY revision_project"
        f" ON r.project_id IN {_list_parameters(projects, 4)} AND r.id = latest.id",
        (query, last, read_max, *projects),
    ).fetchone()
    read_count, encoded = result
    rows: list[int] = msgspec.json.decode(encoded)
    return rows[:limit] if read_count < read_max or len(rows) >= limit else None


def _list_by_project(tx: Tx, word: str, projects: tuple[int, ...] | None, last: int, limit: int) -> list[int]:
    query = full_text.match_word(word, projects)
    if query is None:
        return []
    encoded = tx.execute(f"SELECT json_group_array(id) FROM ({_LATEST})", (query, last, limit)).get
    rows: list[int] = msgspec.json.decode(encoded)
    return rows


def _list_parameters(projects: tuple[int, ...], first: int) -> str:
    return f"({', '.join(f'?{number}' for number in range(first, first + len(projects)))})"
