"""The full-text and vector rankings of a search. Filters are applied inside each list."""

from dataclasses import dataclass, field
from itertools import islice, takewhile
from typing import Any

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory import change_order
from cortex.memory.search import scoped_bm25
from cortex.memory.search.scoped_bm25 import WordStatistics
from cortex.retrieval.index import full_text
from cortex.retrieval.index.fuse import ListName, Ranked
from cortex.retrieval.index.vector_query import VectorFilter, VectorHit, VectorSearch
from cortex.retrieval.index.vector_store import PASSAGE, WINDOW


@dataclass
class ListReader:
    """Reads one query's ranked lists. It also records each fact's nearest passage and the spare vector results."""

    tx: Tx
    parsed: full_text.Query | None
    near: VectorSearch | None
    depth: int
    has_windows: bool
    has_words: bool
    facts_alone: bool
    # True if other sources are searched too. `words` then gets the statistics of each full-text list.
    is_pooled: bool
    words: dict[str, WordStatistics] = field(default_factory=dict)
    parts: dict[int, VectorHit] = field(default_factory=dict)
    spare: Ranked = ()

    def read(self, narrow: VectorFilter, among: list[int] | None = None) -> dict[ListName, Ranked]:
        """Return the best results that pass `narrow`. `among` lists the candidate rows, if they are few and known."""
        tx, depth = self.tx, self.depth
        lists: dict[ListName, Ranked] = {}
        if self.has_words:
            lists["text"] = self.rank_by_text("text", self.parsed, narrow)
            if self.has_windows:
                lists["text-window"] = self.rank_by_text("text-window", self.parsed, narrow)
        if self.near is not None:
            near = self.near(tx, PASSAGE, depth + limits.LIST_SPARE, narrow, among)
            self.parts |= {one.revision_id: one for one in near}
            lists["vector"], self.spare = to_ranked(near[:depth]), to_ranked(near[depth:])
            if self.has_windows:
                lists["vector-window"] = to_ranked(self.near(tx, WINDOW, depth, narrow, among))
        return lists

    def rank_by_text(self, name: str, parsed: full_text.Query | None, narrow: VectorFilter) -> Ranked:
        """Return the full-text list with this name."""
        if parsed is None:
            return []
        tx = self.tx
        index = full_text.WINDOWS if name == "text-window" else full_text.FACTS
        facts_alone = self.facts_alone and name == "text"
        if narrow.apart:
            ranked, words = scoped_bm25.rank_scoped(tx, parsed, index, narrow, self.depth, facts_alone=facts_alone)
        elif facts_alone and (facts := scoped_bm25.count_facts_among_sessions(tx)) is not None:
            ranked, words = scoped_bm25.rank_among(tx, parsed, index, narrow, facts, self.depth)
        else:
            ranked = _rank_in_index(tx, parsed, index, narrow, self.depth)
            if not self.is_pooled:
                return ranked
            words = scoped_bm25.read_statistics(tx, parsed, index, [row for row, _ in ranked])
        self.words.setdefault(name, words).matches.update(words.matches)
        return ranked


def to_ranked(near: list[VectorHit]) -> Ranked:
    return [(one.revision_id, one.cosine) for one in near]


def _rank_in_index(tx: Tx, parsed: full_text.Query, index: full_text.Index, narrow: VectorFilter, depth: int) -> Ranked:
    merged = change_order.is_merged(tx)
    # CROSS JOIN keeps the index as the outer loop, so rows come best first and reading stops at the limit.
    rows: Any = tx.execute(
        f"SELECT f.rank, {'r.rev' if merged else 'r.id'}, r.id"
        f" FROM {index.table} AS f CROSS JOIN revision AS r ON r.id = f.rowid"
        " JOIN project AS p ON p.id = r.project_id"
        f" WHERE f.{index.table} MATCH :match AND f.rank MATCH 'bm25({index.weights})' AND {narrow.sql}"
        " ORDER BY f.rank LIMIT :limit",
        {**narrow.bindings, "match": parsed.to_expression(index), "limit": depth + merged * change_order.TIES_MAX},
    )
    best = list(islice(rows, depth))
    # In a merged database each node orders ties differently, so read all rows that tie with the last.
    best += takewhile(lambda row: row[0] == best[-1][0], rows)
    return [(row_id, -rank) for rank, _, row_id in sorted(best)[:depth]]
