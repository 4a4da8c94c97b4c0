"""Search for a fact's neighbours without a model. Each word is looked up in a bounded number of facts."""

import heapq
import math
from collections import defaultdict
from typing import Any

import msgspec

from cortex.db.connect import Tx
from cortex.memory.updates import wording
from cortex.memory.updates.texts import ComparedText
from cortex.retrieval.index import full_text

CANDIDATES_MAX = 16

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
