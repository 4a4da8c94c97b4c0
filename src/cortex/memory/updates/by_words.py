"""Search for a fact's neighbours without a model. Each word is looked up in a bounded number of facts."""

import heapq
import math
from collections import defaultdict
from typing import Any

import msgspec

from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.memory.updates import wording
from cortex.memory.updates.tables import LINKABLE
from cortex.memory.updates.texts import ComparedText
from cortex.retrieval.index import full_text, small_projects

CANDIDATES_MAX = 16

_ROWS_SCANNED_MAX = 1_000
_ROWS_COMPARED_MAX = 40
_WORDS_MAX = 8
_UNSPACED_WORDS_MAX = 40
_FACTS_PER_WORD = 60
# Also search this many rows after the text's own row, since they may have an earlier date.
ROWS_AHEAD = 500

_WITH_WORD = (
    "SELECT json_group_array(rowid) FROM (SELECT rowid FROM revision_fts WHERE revision_fts MATCH ? AND rowid <= ?"
    f" ORDER BY rowid DESC LIMIT {_FACTS_PER_WORD})"
)


def find_candidates(tx: Tx, text: ComparedText, projects: tuple[int, ...] | None, *, is_own_file: bool) -> list[int]:
    """Return the rows that share the most words with a text. Rare words count more."""
    if projects and is_user_project(text.project) and (few := _list_if_few(tx, projects)) is not None:
        return few
    terms, parts = full_text.list_terms(text.wording.text)
    # Long words are usually rarer.
    words = [*(word for word in terms if not word.isdigit() and word not in wording.FILLERS), *parts]
    words.sort(key=lambda word: (-len(word), word))
    last = text.row_id + ROWS_AHEAD if is_own_file else 1 << 62
    weights: dict[int, float] = defaultdict(float)
    for word in words[: _UNSPACED_WORDS_MAX if parts else _WORDS_MAX]:
        if query := full_text.match_word(word, projects):
            row: Any = tx.execute(_WITH_WORD, (query, last)).fetchone()
            rows = msgspec.json.decode(row[0])
            weight = math.log(1 + _FACTS_PER_WORD / (len(rows) or 1))
            for row_id in rows:
                weights[row_id] += weight
    return heapq.nlargest(CANDIDATES_MAX, weights, key=weights.__getitem__)


def _list_if_few(tx: Tx, projects: tuple[int, ...]) -> list[int] | None:
    """Return all linkable rows of a small project. The index has the words of every user, so it would be slower."""
    if not small_projects.has_few_rows(tx, projects, _ROWS_SCANNED_MAX):
        return None
    sql = f"SELECT r.id FROM {small_projects.REVISIONS} WHERE {LINKABLE} LIMIT {_ROWS_COMPARED_MAX + 1}"
    rows: list[Any] = tx.execute(sql, small_projects.bind_projects(projects)).fetchall()
    return [row_id for (row_id,) in rows] if len(rows) <= _ROWS_COMPARED_MAX else None
