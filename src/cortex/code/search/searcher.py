"""Ranked search in one workspace, with arrays that the worker caches between jobs."""

from collections.abc import Iterator
from functools import lru_cache
from itertools import islice

import numpy as np

from cortex.base.system import process_memory
from cortex.code.answers.inquiry import Inquiry
from cortex.code.context import Resident
from cortex.code.index import search_rows
from cortex.code.index.documents import describe_unit
from cortex.code.index.view import IndexedTree
from cortex.code.resolve.cache import PROCESS_CACHE, RESERVED_ROOM_MB
from cortex.code.search import ranking
from cortex.code.search.hits import SearchFilter, make_hit
from cortex.code.search.jobs import CodeHits, ExchangeVectors, RunCodeSearch, SearchCode, TextBatch, VectorSpace
from cortex.code.search.query import parse_query
from cortex.code.search.similar import SimilarUnits
from cortex.code.search.spooled_array import close_arrays
from cortex.code.search.tree_vectors import TreeVectors
from cortex.code.search.unit_table import Mask, Positions, Scores, UnitTable, pick_best
from cortex.code.storage import transaction
from cortex.code.syntax.decoding import normalize_source
from cortex.code.units import UnitId
from cortex.db.connect import Tx

NEWEST_FILES = 5


class UnitSearcher(Resident):
    """A searcher that caches arrays only for the last searched tree, so that memory does not grow with worktrees."""

    def __init__(self) -> None:
        self._connections: set[Tx] = set()
        self._table: UnitTable | None = None
        self._vectors: TreeVectors | None = None
        self._generation: int | None = None
        self._tree_state: object = None

    def trim(self) -> None:
        self._table = self._vectors = None

    def close(self) -> None:
        self.trim()
        close_arrays(self._connections)

    def rank_units(self, inquiry: Inquiry, job: RunCodeSearch) -> CodeHits:
        search = job.search
        wanted = SearchFilter(inquiry, job.search)
        table = self._load_table(inquiry.view)
        vectors = self._load_vectors(inquiry.view, job.space) if job.space else None
        allowed = _mark_allowed(table, wanted)
        if table.size and not allowed.any():
            inquiry.notes.append("No symbol in this tree matches the language, kind and path filters.")
        if search.mode == "similar":
            similar = SimilarUnits(inquiry, table, search.query, allowed)
            ranked = _list_ranked(table, similar.score_units(vectors, search.limit), table.size)
            ranked = ((unit, score) for unit, score in ranked if not similar.overlaps(unit))
        else:
            ranked = _list_ranked(table, _score_query(inquiry, table, vectors, job, allowed), search.limit)
        hits = (make_hit(inquiry, unit, score) for unit, score in ranked if wanted.allows_file(unit.path))
        results = list(islice(hits, search.limit))
        return inquiry.answer(CodeHits, mode=search.mode, results=results, vectors=vectors and vectors.coverage)

    def exchange_vectors(self, inquiry: Inquiry, job: ExchangeVectors) -> TextBatch:
        if job.vectors:
            with transaction(inquiry.view.db) as tx:
                search_rows.insert_vectors(tx, job.space.id, job.vectors)
        vectors = self._load_vectors(inquiry.view, job.space)
        texts = {}
        query_text = None
        if job.search and job.search.mode != "similar":
            query_text = parse_query(job.search.query, vectors.table.languages).text
        if vectors.coverage.pending and job.limit:
            if job.search and vectors.coverage.pending > job.limit:
                positions = _pick_urgent(inquiry, vectors, job.search, job.limit)
            else:
                positions = np.flatnonzero(vectors.mark_pending()) if job.search else vectors.offer_pending(job.limit)
            texts = _describe_units(inquiry, vectors.table, positions)
            if vectors.coverage.pending > job.limit:
                inquiry.workspace.make_room_for_embedder()
        return inquiry.answer(TextBatch, vectors=vectors.coverage, texts=texts, query_text=query_text)

    def _load_table(self, view: IndexedTree) -> UnitTable:
        self._connections.add(view.db)
        if (generation := search_rows.read_generation(view.db)) != self._generation:
            self.trim()
        state = view.state
        if self._table is None or state is not self._tree_state:
            self._table = UnitTable(view, self._table)
            if PROCESS_CACHE.lacks_room(RESERVED_ROOM_MB):
                process_memory.trim()  # scoring cannot reuse the small blocks that loading has freed
        self._generation = generation
        self._tree_state = state
        return self._table

    def _load_vectors(self, view: IndexedTree, space: VectorSpace) -> TreeVectors:
        table = self._load_table(view)
        if self._vectors is None or self._vectors.table is not table or self._vectors.space != space:
            self._vectors = TreeVectors(view.db, table, space, self._vectors)
        self._vectors.catch_up()
        return self._vectors


def _mark_allowed(table: UnitTable, wanted: SearchFilter) -> Mask:
    allowed = table.spread(table.files.mark_paths(wanted.allows_file))
    if wanted.kinds:
        allowed &= table.mark_kinds(wanted.kinds)
    return allowed


def _score_query(
    inquiry: Inquiry, table: UnitTable, vectors: TreeVectors | None, job: RunCodeSearch, allowed: Mask
) -> Scores:
    search = job.search
    query = parse_query(search.query, table.languages)
    # Every step changes this array in place, because a copy takes 4 MB for a million symbols.
    scores = ranking.score_words(table, query, allowed)
    if vectors and job.query_vector and search.mode == "meaning":
        scores.fill(0)
        candidates, meaning = ranking.score_meaning(vectors, job.query_vector, scores, allowed, search.limit)
        scores[candidates] = meaning
    elif vectors and job.query_vector:
        among = scores > 0 if job.needs_words else allowed
        candidates, meaning = ranking.score_meaning(vectors, job.query_vector, scores, among, search.limit)
        scores *= ranking.WORDS_SHARE
        scores[candidates] += ranking.MEANING_SHARE * meaning
    is_primary = ranking.weigh_units(table, query, scores)
    ranking.promote_names(inquiry, table, search.query, scores, allowed, is_primary)
    return scores


def _list_ranked(table: UnitTable, scores: Scores, count: int) -> Iterator[tuple[UnitId, float]]:
    for position in pick_best(scores, count).tolist():
        for unit in table.list_units(position):
            yield unit, float(scores[position])


def _pick_urgent(inquiry: Inquiry, vectors: TreeVectors, search: SearchCode, count: int) -> Positions:
    """Pick the symbols to embed first for a search: its best full-text matches, and those in recently edited files."""
    table = vectors.table
    pending = vectors.mark_pending()
    allowed = _mark_allowed(table, SearchFilter(inquiry, search))
    if search.mode == "similar":
        similar = SimilarUnits(inquiry, table, search.query, allowed)
        best = np.append(similar.position, similar.list_candidates(search.limit))
    else:
        query = parse_query(search.query, table.languages)
        scores = ranking.score_words(table, query, allowed)
        ranking.weigh_units(table, query, scores)
        best = pick_best(scores, count // 2)
    urgent: Positions = np.concatenate([best, *table.list_newest(NEWEST_FILES)])
    return urgent[pending[urgent]][:count]


def _describe_units(inquiry: Inquiry, table: UnitTable, positions: Positions) -> dict[int, str]:
    read_source = lru_cache(1)(lambda path: normalize_source(inquiry.view.read(path)))
    positions = np.sort(positions)
    keys = table.keys.take(positions).tolist()
    units = {key: table.list_units(position)[0] for key, position in zip(keys, positions.tolist(), strict=True)}
    return {key: describe_unit(inquiry.get_unit(unit), read_source(unit.path)) for key, unit in units.items()}
