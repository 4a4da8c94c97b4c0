"""Search for a fact's neighbours without a model. Each word is looked up in a bounded number of facts."""

import heapq
from typing import Any

from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.memory.index import full_text, shared_words, small_projects
from cortex.memory.updates import wording
from cortex.memory.updates.tables import LINKABLE
from cortex.memory.updates.texts import ComparedText

CANDIDATES_MAX = 16

_ROWS_SCANNED_MAX = 1_000
_ROWS_COMPARED_MAX = 40
_WORDS_MAX = 8
_UNSPACED_WORDS_MAX = 40
_FACTS_PER_WORD = 60
# Also search this many rows after the text's own row, since they may have an earlier date.
ROWS_AHEAD = 500


def find_candidates(tx: Tx, text: ComparedText, projects: tuple[int, ...] | None, *, is_own_file: bool) -> list[int]:
    """Return the rows that share the most words with a text. Rare words count more."""
    if projects and is_user_project(text.project) and (few := _list_if_few(tx, projects)) is not None:
        return few
    terms, parts = full_text.list_terms(text.wording.text)
    # Long words are usually rarer.
    words = [*(word for word in terms if not word.isdigit() and word not in wording.FILLERS), *parts]
    words.sort(key=lambda word: (-len(word), word))
    last = text.row_id + ROWS_AHEAD if is_own_file else shared_words.LAST_ROW
    del words[_UNSPACED_WORDS_MAX if parts else _WORDS_MAX :]
    weights = shared_words.weigh_rows(tx, words, projects, rows_per_word=_FACTS_PER_WORD, last=last)
    return heapq.nlargest(CANDIDATES_MAX, weights, key=weights.__getitem__)


def _list_if_few(tx: Tx, projects: tuple[int, ...]) -> list[int] | None:
    """Return all linkable rows of a small project. The index has the words of every user, so it would be slower."""
    if not small_projects.has_few_rows(tx, projects, _ROWS_SCANNED_MAX):
        return None
    sql = f"SELECT r.id FROM {small_projects.REVISIONS} WHERE {LINKABLE} LIMIT {_ROWS_COMPARED_MAX + 1}"
    rows: list[Any] = tx.execute(sql, small_projects.bind_projects(projects)).fetchall()
    return [row_id for (row_id,) in rows] if len(rows) <= _ROWS_COMPARED_MAX else None
