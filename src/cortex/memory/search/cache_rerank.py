"""Updating a cached semantic search result after facts were added.

The ranked lists of a search are cached with its result. New vectors are inserted into the lists, which are then fused
again. This gives the same top results as a new search, without embedding the query or scanning every vector.
"""

import json
from array import array
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from msgspec import structs

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index.fuse import ListName, Ranked, find_positions
from cortex.memory.index.vector_query import VectorFilter
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.search import collecting, ranked_lists, search
from cortex.memory.search.cache_revalidate import NewFacts
from cortex.memory.search.candidates import Candidates
from cortex.memory.search.query import choose_depth
from cortex.memory.search.ranking import rank_candidates, take_best
from cortex.memory.search.search import Hit, Ranking, SearchQuery
from cortex.memory.search.vector_filter import build_vector_filter


@dataclass(frozen=True)
class CachedRankings:
    """A search's full-text list (None if unused), vector list and hit rows, in compact form.

    The vector list has spare entries beyond the search depth. `whole` is true if it contains all matches. `due` lists
    the facts of these projects that had no vectors yet.
    """

    words: tuple[Sequence[int], Sequence[float]] | None
    near: tuple[Sequence[int], Sequence[float]]
    whole: bool
    hits: tuple[int, ...]
    due: tuple[int, ...]


def keep_rankings(tx: Tx, ranking: Ranking, names: tuple[str, ...] | None, *, pending: bool) -> CachedRankings | None:
    """Pack the lists of a search for the cache.

    Return None if the search was not semantic, if it used dialogue windows, or if many facts still need embedding.
    """
    if "vector" not in ranking.lists or "vector-window" in ranking.lists or names is None:
        return None
    due: list[Any] = tx.execute(_DUE, (PASSAGE, json.dumps(names))).fetchall() if pending else []
    if len(due) > limits.ADDITIONS_MAX:
        return None
    words = _pack(ranking.lists["text"]) if "text" in ranking.lists else None
    near = [*ranking.lists["vector"], *ranking.spare]
    is_complete = len(ranking.spare) < limits.LIST_SPARE
    return CachedRankings(words, _pack(near), is_complete, tuple(ranking.hits), tuple(row_id for (row_id,) in due))


_DUE = (
    "SELECT w.revision_id FROM pending AS w CROSS JOIN revision AS r ON r.id = w.revision_id CROSS JOIN project AS p"
    " ON p.id = r.project_id WHERE w.task = ? AND p.name IN (SELECT value FROM json_each(?))"
    f" LIMIT {limits.ADDITIONS_MAX + 1}"
)


def rerank(
    tx: Tx,
    cached: CachedRankings,
    hits: list[Hit],
    added: NewFacts,
    wanted: SearchQuery,
    filters: Filters,
    view: TimeView,
) -> tuple[list[Hit], CachedRankings] | None:
    """Return the hits and lists that a search would give now, or None if it would find a different fact.

    None of the `added` facts may contain a word of the query.
    """
    depth = choose_depth(wanted, is_reordered=False)
    narrow = build_vector_filter(filters.adapt_to(tx), view, filters.find_project_numbers(tx))
    hidden = set(added.hidden) - _filter_visible(tx, added.hidden, narrow)
    words = None if cached.words is None else [one for one in _unpack(cached.words) if one[0] not in hidden]
    new = [*added.rows, *cached.due]
    near = _update_vector_list(tx, cached, hidden, new, wanted, narrow, depth)
    if near is None or (cached.words and words is not None and len(words) < len(cached.words[0]) == depth):
        return None  # the results that would move up into the list are unknown
    lists: dict[ListName, Ranked] = {} if words is None else {"text": words}
    lists["vector"] = near[:depth]
    reordered: tuple[list[Hit], tuple[int, ...]] | None = hits, cached.hits
    if cached.due or lists != _unpack_lists(cached, depth):
        reordered = _reorder_hits(tx, lists, dict(zip(cached.hits, hits, strict=True)), wanted)
    if reordered is None:
        return None
    due: Any = tx.execute(_STILL_DUE, (json.dumps(new), PASSAGE)).fetchall() if new else []
    return reordered[0], CachedRankings(
        None if words is None else _pack(words),
        _pack(near),
        cached.whole and len(near) < depth + limits.LIST_SPARE,
        reordered[1],
        tuple(row_id for (row_id,) in due),
    )


def _unpack_lists(cached: CachedRankings, depth: int) -> dict[ListName, Ranked]:
    lists: dict[ListName, Ranked] = {} if cached.words is None else {"text": _unpack(cached.words)}
    return lists | {"vector": _unpack(cached.near)[:depth]}


def _reorder_hits(
    tx: Tx, lists: dict[ListName, Ranked], cached_hits: dict[int, Hit], wanted: SearchQuery
) -> tuple[list[Hit], tuple[int, ...]] | None:
    """Reorder the cached hits by these lists. Return them with their rows, or None if the set of hits changed."""
    candidates = Candidates(lists=lists, nearness="close", understood=wanted.understood)
    candidates = collecting.add_traits(tx, wanted, candidates, is_pooled=False)
    fused = take_best(wanted, rank_candidates(wanted, candidates, limits.LIST_DEPTH).fused)
    if len(fused) != len(cached_hits) or any(one.id not in cached_hits for one in fused):
        return None
    positions = find_positions(lists, cached_hits)
    reordered = [
        structs.replace(
            cached_hits[one.id],
            score=round(one.score, 6),
            explain=search.explain(positions[one.id]) if cached_hits[one.id].explain else [],
        )
        for one in fused
    ]
    return reordered, tuple(one.id for one in fused)


def _update_vector_list(
    tx: Tx,
    cached: CachedRankings,
    hidden: set[int],
    new: list[int],
    wanted: SearchQuery,
    narrow: VectorFilter,
    depth: int,
) -> list[tuple[int, float]] | None:
    """Return the known part of the current vector list, or None if that part is shorter than the search depth."""
    before = _unpack(cached.near)
    near = [one for one in before if one[0] not in hidden]
    if new:
        assert wanted.near, "the cached search was semantic"
        near = sorted(
            [*near, *ranked_lists.to_ranked(wanted.near[0](tx, PASSAGE, depth, narrow, among=new))], key=_get_sort_key
        )
    if not cached.whole:
        # Unknown vectors may rank anywhere after the last cached one.
        near = [one for one in near if _get_sort_key(one) <= _get_sort_key(before[-1])]
        if len(near) < depth:
            return None
    return near[: depth + limits.LIST_SPARE]


def _get_sort_key(entry: tuple[int, float]) -> tuple[float, int]:
    return -entry[1], entry[0]


def _filter_visible(tx: Tx, rows: list[int], narrow: VectorFilter) -> set[int]:
    """Return the rows that are still visible. A key's new value hides the old one only if it is current."""
    if not rows:
        return set()
    visible: Any = tx.execute(
        "SELECT r.id FROM json_each(:rows) AS j CROSS JOIN revision AS r ON r.id = j.value CROSS JOIN project AS p"
        f" ON p.id = r.project_id WHERE {narrow.sql}",
        {**narrow.bindings, "rows": json.dumps(rows)},
    )
    return {row_id for (row_id,) in visible}


_STILL_DUE = (
    "SELECT p.revision_id FROM json_each(?) AS j CROSS JOIN pending AS p ON p.revision_id = j.value AND p.task = ?"
)


def _pack(ranked: Ranked) -> tuple[Sequence[int], Sequence[float]]:
    return array("q", [row_id for row_id, _ in ranked]), array("d", [score for _, score in ranked])


def _unpack(packed: tuple[Sequence[int], Sequence[float]]) -> list[tuple[int, float]]:
    return list(zip(*packed, strict=True))
