"""The full-text and vector rankings of a search. Filters are applied inside each list."""

import json
import re
from contextlib import closing
from dataclasses import dataclass, field
from itertools import islice, takewhile
from typing import Any

from msgspec import structs

from cortex.base import limits
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import change_order
from cortex.memory.index import full_text
from cortex.memory.index.fuse import ListName, Ranked
from cortex.memory.index.small_projects import bind_projects
from cortex.memory.index.vector_query import VectorFilter, VectorHit, VectorSearch
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.search import dialogue_windows, scoped_bm25
from cortex.memory.search.scoped_bm25 import ScopedMatches, WordStatistics
from cortex.sessions.kept.kept_sessions import Sessions

# Projects make up most of a database if they lack at most this many of a sample of evenly spaced rows.
SAMPLED_ROWS = 13
SAMPLED_OUTSIDE_MAX = 2

_HAS_MORE_OUTSIDE = (
    f"SELECT 1 FROM json_each('{list(range(SAMPLED_ROWS))}') AS j WHERE NOT EXISTS (SELECT 1 FROM revision AS r"
    f" WHERE r.id = 1 + j.value * (SELECT max(id) FROM revision) / {SAMPLED_ROWS}"
    f" AND +r.project_id IN (SELECT value FROM json_each(:project_ids))) LIMIT 1 OFFSET {SAMPLED_OUTSIDE_MAX}"
)
_REVS = "SELECT r.id, r.rev FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"
# The project column has words such as `p12`, which only a prefix or a word with a digit can match.
_MAY_MATCH_PROJECT = re.compile(r"[0-9*]")


@dataclass
class ListReader:
    """Reads one query's ranked lists. It also records each fact's nearest passage and the spare vector results."""

    tx: Tx
    parsed: full_text.Query | None
    near: VectorSearch | None
    depth: int
    has_windows: bool
    has_words: bool
    sessions: Sessions
    # True if other sources are searched too. `words` then gets the statistics of each full-text list.
    is_pooled: bool
    # The only rows that can pass the filters, if they are few and known.
    among: list[int] | None = None
    words: dict[str, WordStatistics] = field(default_factory=dict)
    parts: dict[int, VectorHit] = field(default_factory=dict)
    spare: Ranked = ()
    # A query with a time phrase reads each list several times, with different filters.
    _scoped: dict[str, ScopedMatches] = field(default_factory=dict)

    def read(self, narrow: VectorFilter, among: list[int] | None = None) -> dict[ListName, Ranked]:
        """Return the best results that pass `narrow`. `among` lists the candidate rows, if they are few and known."""
        tx = self.tx
        depth = self.depth
        lists: dict[ListName, Ranked] = {}
        if self.has_words:
            lists["text"] = self.rank_by_text("text", self.parsed, narrow)
            if self.has_windows:
                lists["text-window"] = self.rank_by_text("text-window", self.parsed, narrow)
        if self.near is not None:
            # Only the query cache uses the spare results, and not for dialogues.
            spare = 0 if narrow.apart and self.has_windows else limits.LIST_SPARE
            near = self.near(tx, PASSAGE, depth + spare, narrow, among or self.among)
            self.parts |= {one.revision_id: one for one in near}
            lists["vector"], self.spare = to_ranked(near[:depth]), to_ranked(near[depth:])
            if self.has_windows:
                lists["vector-window"] = dialogue_windows.rank_windows(tx, lists["vector"], narrow, depth)
        return lists

    def rank_by_text(self, name: str, parsed: full_text.Query | None, narrow: VectorFilter) -> Ranked:
        """Return the full-text list with this name."""
        if parsed is None:
            return []
        tx = self.tx
        index = full_text.WINDOWS if name == "text-window" else full_text.FACTS
        facts_alone = self.sessions == "without" and name == "text"
        if self.sessions == "only":
            ranked, words = scoped_bm25.rank_sessions(tx, parsed, narrow, self.depth)
        elif narrow.apart:
            assert narrow.projects, "a search that ignores other projects names its own"
            if name not in self._scoped:
                self._scoped[name] = ScopedMatches(tx, parsed, index, narrow.projects, facts_alone=facts_alone)
            ranked = self._scoped[name].take_best(narrow, self.depth)
            if not self.is_pooled:
                return ranked
            words = self._scoped[name].make_statistics(ranked)
        elif facts_alone and (rows := scoped_bm25.count_rows_if_many_sessions(tx)) is not None:
            ranked, words = scoped_bm25.rank_among(tx, parsed, index, narrow, rows, self.depth)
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
    table = index.table
    # Ordering by FTS5's `rank` would prepare two more statements each time, and copy the positions of every match.
    matches: Any = tx.execute(
        f"SELECT rowid, -bm25({table}, {index.weights}) FROM {table} WHERE {table} MATCH ? ORDER BY 2 DESC, 1",
        (_choose_expression(tx, parsed, index, narrow),),
    )
    with closing(matches):
        passing = scoped_bm25.iter_passing(tx, matches, narrow, depth)
        best = list(islice(passing, depth))
        if not change_order.is_merged(tx):
            return best
        # In a merged database each node orders ties differently, so read all rows that tie with the last.
        best += takewhile(lambda one: one[1] == best[-1][1], islice(passing, change_order.TIES_MAX))
    rows: Any = tx.execute(_REVS, (json.dumps([row for row, _ in best]),))
    revs = dict(rows)
    return sorted(best, key=lambda one: (-one[1], revs[one[0]]))[:depth]


def _choose_expression(tx: Tx, parsed: full_text.Query, index: full_text.Index, narrow: VectorFilter) -> str:
    """Omit the parts of the expression that cost more than they save. The scores are the same without them.

    To score a match, SQLite first counts all rows of each project in the expression. `narrow` checks the project too.
    """
    words = parsed.words
    if _MAY_MATCH_PROJECT.search(words):
        words = structs.replace(parsed, project="").to_expression(index)
    if narrow.projects is None:
        return words
    if query_value(tx, _HAS_MORE_OUTSIDE, bind_projects(narrow.projects)) is None:
        return words
    return f"{parsed.project}({words})"
