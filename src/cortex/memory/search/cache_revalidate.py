"""Revalidation of a cached result after facts were added.

A full-text result stays valid if no new fact contains a query word, hides a shown fact, or is a near duplicate of a
hit. The check is faster than a search, and its cost does not depend on the size of the database. Any other change to a
project invalidates the result (memory/facts/change_versions.py). Semantic results are also reranked (cache_rerank.py).
"""

import json
from dataclasses import dataclass
from typing import Any

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory.facts.application_data import PROGRESS_TYPE
from cortex.memory.gate.filters import Filters
from cortex.memory.index import full_text, spellings
from cortex.memory.search import collecting
from cortex.sessions.kept import kept_sessions


@dataclass(frozen=True)
class CachedAnswer:
    """The query of a cached result, and the ids of all facts that the result shows.

    `hits` are the facts for which the result also lists near duplicates. `counted` is true if facts that are not shown
    can affect the ranking or a count. Facts of the type in `always` are included even if they do not match.
    The added rows up to `unmatched_up_to` were already checked for query words and near duplicates.
    """

    query: str
    facts: frozenset[str]
    hits: frozenset[str] = frozenset()
    counted: bool = True
    always: str | None = None
    unmatched_up_to: int = 0


@dataclass(frozen=True)
class NewFacts:
    """The rows of added facts. `hidden` holds earlier values of the same keys, which may have been replaced."""

    rows: list[int]
    hidden: list[int]


def find_harmless_additions(tx: Tx, shown: CachedAnswer, narrow: Filters, last: int) -> NewFacts | None:
    """Return the facts added after row `last` if they leave a full-text result unchanged, else None.

    A new dialogue turn always invalidates the result, because it changes its neighbours' windows. So does a new
    session, which may be the latest or match semantically, and a record that may hide a message.
    """
    numbers = narrow.find_project_numbers(tx)
    rows: list[Any] = tx.execute(_ADDED, (json.dumps(numbers), last)).fetchall()
    if len(rows) > limits.ADDITIONS_MAX or any(thread is not None for _, _, thread, _ in rows):
        return None
    if any(kind == PROGRESS_TYPE or kept_sessions.is_saved_session(kind, key) for _, kind, _, key in rows):
        return None
    keyed = [row_id for row_id, _, _, key in rows if key is not None]
    # Only the latest value of a key is visible.
    slots: list[Any] = tx.execute(_SAME_SLOT, (json.dumps(keyed), last)).fetchall() if keyed else []
    if len(slots) > limits.ADDITIONS_MAX or any(fact_id in shown.facts for _, fact_id, _ in slots):
        return None
    if shown.always is not None and shown.always in {row[1] for row in rows} | {row[2] for row in slots}:
        return None
    added = NewFacts([row[0] for row in rows], [row[0] for row in slots])
    if all(row <= shown.unmatched_up_to for row in added.rows):
        return added
    if _has_query_word(tx, shown, numbers, last, added.hidden) or _has_new_near_duplicate(tx, shown.hits, last):
        return None
    return added


def _has_query_word(tx: Tx, shown: CachedAnswer, numbers: tuple[int, ...] | None, last: int, hidden: list[int]) -> bool:
    """Check whether a query word occurs in an added fact, or in a hidden fact that affects the result."""
    parsed = spellings.parse_search(tx, shown.query, numbers)
    if parsed is None:
        return False
    if tx.execute(_HAS_A_WORD, (parsed.to_expression(full_text.FACTS), last)).fetchone() is not None:
        return True
    if not hidden or not (shown.counted or collecting.has_turns(tx, numbers)):
        return False
    return (
        tx.execute(_ONE_HAS_A_WORD, (parsed.to_expression(full_text.FACTS), json.dumps(hidden))).fetchone() is not None
    )


def _has_new_near_duplicate(tx: Tx, hits: frozenset[str], last: int) -> bool:
    return bool(hits) and tx.execute(_ALIKE, (json.dumps(list(hits)), last)).fetchone() is not None


_ADDED = (
    "SELECT r.id, r.type, r.thread, r.key FROM json_each(?) AS p CROSS JOIN revision AS r ON r.project_id = p.value"
    f" AND r.id > ? LIMIT {limits.ADDITIONS_MAX + 1}"
)
_SAME_SLOT = (
    "SELECT r.id, r.fact_id, r.type FROM json_each(?) AS j CROSS JOIN revision AS a ON a.id = j.value"
    " CROSS JOIN revision AS r ON r.project_id = a.project_id AND r.key = a.key WHERE r.id <= ?"
    f" AND r.retired_at IS NULL LIMIT {limits.ADDITIONS_MAX + 1}"
)
_HAS_A_WORD = "SELECT 1 FROM revision_fts WHERE revision_fts MATCH ? AND rowid > ? LIMIT 1"
_ONE_HAS_A_WORD = (
    "SELECT 1 FROM revision_fts WHERE revision_fts MATCH ? AND rowid IN (SELECT value FROM json_each(?)) LIMIT 1"
)
# Minhashes include the project and exist only for current revisions, so no filter is needed.
_ALIKE = (
    "SELECT 1 FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value CROSS JOIN marked AS own"
    " ON own.revision_id = r.id CROSS JOIN marked AS other ON other.mark = own.mark AND other.revision_id > ? LIMIT 1"
)
