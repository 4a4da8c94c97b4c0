"""An answer that was found by meaning, brought up to date with facts that were added since.

The lists that a search was fused from are kept with its answer. New vectors are put where they belong in them, and the
lists are fused again: what comes out first is what a new search would find, without embedding the query or looking at
every vector.
"""

import json
from array import array
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from msgspec import structs

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.memory import lookup, projects
from cortex.memory.search import ranked_lists, search
from cortex.memory.search.cache_revalidate import NewFacts
from cortex.memory.search.search import Hit, Ranking, SearchQuery
from cortex.memory.search.vector_filter import vector_filter
from cortex.memory.time_view import TimeView
from cortex.retrieval.index.fuse import ListName, Ranked, fuse, positions_in
from cortex.retrieval.index.vector_query import VectorFilter
from cortex.retrieval.index.vector_store import PASSAGE


@dataclass(frozen=True)
class CachedRankings:
    """The lists of words (None: not searched by them) and of vectors, small in memory, and the rows of the hits.

    The list of vectors goes on for a while behind the part that counts; `whole` says that there are no others. `due`
    are the facts of these projects that had no vectors yet.
    """

    words: tuple[Sequence[int], Sequence[float]] | None
    near: tuple[Sequence[int], Sequence[float]]
    whole: bool
    hits: tuple[int, ...]
    due: tuple[int, ...]


def keep_rankings(tx: Tx, ranking: Ranking, names: tuple[str, ...] | None, *, pending: bool) -> CachedRankings | None:
    """The lists of a search as they are kept.

    None where it did not go by meaning, or went by windows over dialogues, and where very much is to be embedded.
    """
    if "vector" not in ranking.lists or "vector-window" in ranking.lists or names is None:
        return None
    due: list[Any] = tx.execute(_DUE, (PASSAGE, json.dumps(names))).fetchall() if pending else []
    if len(due) > limits.ADDITIONS_MAX:
        return None
    words = _packed(ranking.lists["text"]) if "text" in ranking.lists else None
    near, whole = [*ranking.lists["vector"], *ranking.spare], len(ranking.spare) < limits.LIST_SPARE
    return CachedRankings(words, _packed(near), whole, tuple(ranking.hits), tuple(row_id for (row_id,) in due))


_DUE = (
    "SELECT w.revision_id FROM pending AS w CROSS JOIN revision AS r ON r.id = w.revision_id CROSS JOIN project AS p"
    " ON p.id = r.project_id WHERE w.task = ? AND p.name IN (SELECT value FROM json_each(?))"
    f" LIMIT {limits.ADDITIONS_MAX + 1}"
)


def rerank(
    tx: Tx,
    kept: CachedRankings,
    hits: list[Hit],
    added: NewFacts,
    wanted: SearchQuery,
    filters: lookup.Filters,
    view: TimeView,
) -> tuple[list[Hit], CachedRankings] | None:
    """The hits as a search would find them now, and the lists of now; None where it would find another fact.

    `added` are facts of which none has a word of the query.
    """
    depth = search.depth_of(wanted, windows=False)
    narrow = vector_filter(filters, view, projects.find_numbers(tx, filters.projects, filters.reach))
    gone = set(added.hidden) - _visible(tx, added.hidden, narrow)
    words = None if kept.words is None else [one for one in _unpacked(kept.words) if one[0] not in gone]
    new = [*added.rows, *kept.due]
    near = _near(tx, kept, gone, new, wanted, narrow, depth)
    if near is None or (kept.words and words is not None and len(words) < len(kept.words[0]) == depth):
        return None  # nobody knows which ones come in at the end
    lists: dict[ListName, Ranked] = {} if words is None else {"text": words}
    lists["vector"] = near[:depth]
    placed: tuple[list[Hit], tuple[int, ...]] | None = hits, kept.hits
    if kept.due or lists != _lists(kept, depth):
        placed = _placed(tx, lists, dict(zip(kept.hits, hits, strict=True)), wanted)
    if placed is None:
        return None
    due: Any = tx.execute(_STILL_DUE, (json.dumps(new), PASSAGE)).fetchall() if new else []
    return placed[0], CachedRankings(
        None if words is None else _packed(words),
        _packed(near),
        kept.whole and len(near) < depth + limits.LIST_SPARE,
        placed[1],
        tuple(row_id for (row_id,) in due),
    )


def _lists(kept: CachedRankings, depth: int) -> dict[ListName, Ranked]:
    lists: dict[ListName, Ranked] = {} if kept.words is None else {"text": _unpacked(kept.words)}
    return lists | {"vector": _unpacked(kept.near)[:depth]}


def _placed(
    tx: Tx, lists: dict[ListName, Ranked], known: dict[int, Hit], wanted: SearchQuery
) -> tuple[list[Hit], tuple[int, ...]] | None:
    """The known hits as these lists place them, and their rows; None where others are among the first."""
    unjudged = search.not_embedded(tx, lists)
    found = search.ranked(tx, wanted, fuse(lists, wanted.fusion, unjudged, weights=wanted.weights))
    if len(found) != len(known) or any(one.id not in known for one in found):
        return None
    standing = positions_in(lists, known)
    placed = [
        structs.replace(
            known[one.id],
            score=round(one.score, 6),
            explain=search.explain(standing[one.id]) if known[one.id].explain else [],
        )
        for one in found
    ]
    return placed, tuple(one.id for one in found)


def _near(
    tx: Tx, kept: CachedRankings, gone: set[int], new: list[int], wanted: SearchQuery, narrow: VectorFilter, depth: int
) -> list[tuple[int, float]] | None:
    """The list of vectors of now, as far as it is known; None where that is less than counts."""
    before = _unpacked(kept.near)
    near = [one for one in before if one[0] not in gone]
    if new:
        assert wanted.near is not None, "it was found by meaning"
        near = sorted([*near, *ranked_lists.scores(wanted.near(tx, PASSAGE, depth, narrow, among=new))], key=_place)
    if not kept.whole:
        # Behind the last that was known others may stand.
        near = [one for one in near if _place(one) <= _place(before[-1])]
        if len(near) < depth:
            return None
    return near[: depth + limits.LIST_SPARE]


def _place(one: tuple[int, float]) -> tuple[float, int]:
    return -one[1], one[0]


def _visible(tx: Tx, rows: list[int], narrow: VectorFilter) -> set[int]:
    """Those that are still found: a new value of a slot may begin later, or have begun before."""
    if not rows:
        return set()
    found: Any = tx.execute(
        "SELECT r.id FROM json_each(:rows) AS j CROSS JOIN revision AS r ON r.id = j.value CROSS JOIN project AS p"
        f" ON p.id = r.project_id WHERE {narrow.sql}",
        {**narrow.bindings, "rows": json.dumps(rows)},
    )
    return {row_id for (row_id,) in found}


_STILL_DUE = (
    "SELECT p.revision_id FROM json_each(?) AS j CROSS JOIN pending AS p ON p.revision_id = j.value AND p.task = ?"
)


def _packed(ranked: Ranked) -> tuple[Sequence[int], Sequence[float]]:
    return array("q", [row_id for row_id, _ in ranked]), array("d", [score for _, score in ranked])


def _unpacked(packed: tuple[Sequence[int], Sequence[float]]) -> list[tuple[int, float]]:
    return list(zip(*packed, strict=True))
