"""Semantic search with pgvector. A user's vectors stay in PostgreSQL, which compares them all with the query."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import Any

import msgspec
import numpy as np

from cortex.base.progress import Progress, ignore_progress
from cortex.db.connect import Tx
from cortex.errors import Conflict
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.background.semantic_index import SemanticIndex
from cortex.memory.facts import lookup
from cortex.memory.index import vector_store
from cortex.memory.index.vector_index import Query, VectorIndex
from cortex.memory.index.vector_query import PASSAGE, VectorFilter, VectorHit
from cortex.memory.search.reranking import ScoreTexts
from cortex.memory.updates.tables import LINKABLE
from cortex.postgres.connections import Connections
from cortex.postgres.schema import StoreInfo
from cortex.postgres.working_copy import OutdatedCopyError, WorkingCopy
from cortex.settings import Settings
from cortex.settings.table import NO_FILE

_READ_MODEL = "SELECT embedder, dimension FROM cortex.store"
_LATER_ERASURE = (
    "SELECT NULL, NULL, NULL, NULL FROM cortex.entry WHERE project = %s AND idx >= %s AND kind = 'erase' LIMIT 1"
)
# The binary form of a `halfvec` begins with its dimension and two unused bytes.
_HALFVEC_HEADER_BYTES = 4


class StoredVectors:
    """The vectors of all users, which come from one model."""

    def __init__(self, connections: Connections, info: StoreInfo, embedder: EmbedderHandle) -> None:
        self.embedder = embedder
        self.reranker: ScoreTexts | None = None
        self._connections = connections
        self._pgvector = info.pgvector.replace("%", "%%")
        self._checked_model: tuple[str | None, int] | None = None
        if not embedder.absent and info.embedder not in {None, embedder.name}:
            raise _make_model_error(info.embedder, embedder.name)

    def claim_model(self, name: str | None, dimension: int) -> None:
        """Record the model before its first vector is stored. Raises Conflict if the database has another."""
        if self._checked_model != (name, dimension):
            claim = "UPDATE cortex.store SET embedder = %s, dimension = %s WHERE embedder IS NULL RETURNING id"
            self._connections.fetch(claim, (name, dimension))
            self._compare_models(self._connections.fetch(_READ_MODEL)[0], (name, dimension))

    def rank(
        self, copy: WorkingCopy, query: Query, kind: int, limit: int, among: list[int] | None, *, each_passage: bool
    ) -> list[VectorHit]:
        """Return the user's nearest passages, or the nearest one of each revision."""
        if self._checked_model != (self.embedder.name, len(query)):
            [stored] = self._select(copy, _READ_MODEL, ())
            if stored[0] is None:
                return []
            self._compare_models(stored, (self.embedder.name, len(query)))
        schema = self._pgvector
        passages = (
            f"SELECT revision_id, {schema}.inner_product(codes, %s::{schema}.halfvec) * scale"
            f" AS cosine, part_start, part_end FROM cortex.vector WHERE project = %s AND kind = {kind:d}"
        )
        parameters: tuple[object, ...] = (
            msgspec.json.encode(query.astype(np.float64).round(6).tolist()).decode(),
            copy.project,
        )
        if among is not None:
            passages += " AND revision_id = ANY(%b::bigint[])"
            parameters += (among,)
        if not each_passage:
            passages = f"SELECT DISTINCT ON (revision_id) * FROM ({passages}) AS p ORDER BY 1, 2 DESC, 3"
        nearest = f"SELECT * FROM ({passages}) AS v ORDER BY 2 DESC, 1, 3 LIMIT {limit:d}"
        if copy.connection is None:  # A read has no lock. An empty first row reports an erasure, without a round trip.
            assert copy.row is not None, "the copy is loaded"
            nearest = f"({nearest}) UNION ALL ({_LATER_ERASURE}) ORDER BY 2 DESC NULLS FIRST, 1, 3"
            parameters += (copy.project, copy.row.size)
        rows = self._select(copy, nearest, parameters)
        if rows and rows[0][0] is None:
            raise OutdatedCopyError
        return [VectorHit(row_id, round(cosine, 6), start, end) for row_id, cosine, start, end in rows]

    @contextmanager
    def lend_to_linker(self, copy: WorkingCopy) -> Iterator[None]:
        """Put the vectors of the user's facts, but not of their messages, into the copy for a while."""
        tx = copy.tx
        [(name, dimension)] = self._select(copy, _READ_MODEL, ())
        rows = self._select(
            copy,
            f"SELECT revision_id, part_start, part_end, scale, {self._pgvector}.halfvec_send(codes) FROM cortex.vector"
            f" WHERE project = %s AND kind = {PASSAGE} AND revision_id = ANY(%s::bigint[]) ORDER BY 1, 2",
            (copy.project, [row_id for (row_id,) in tx.execute(f"SELECT id FROM revision AS r WHERE {LINKABLE}")]),
        )
        parts: dict[int, list[tuple[int, int, float, bytes]]] = {}
        for row_id, start, end, scale, packed in rows:
            codes = np.frombuffer(packed, ">f2", offset=_HALFVEC_HEADER_BYTES).astype(np.int8).tobytes()
            parts.setdefault(row_id, []).append((start, end, scale, codes))
        if parts:
            vector_store.insert(tx, vector_store.ensure_embedder(tx, name, dimension), PASSAGE, parts)
        try:
            yield
        finally:
            tx.execute("DELETE FROM vector")

    def _compare_models(self, stored: tuple[Any, ...], own: tuple[str | None, int]) -> None:
        if stored != own:
            raise _make_model_error(*(f"{name} ({dimension} dimensions)" for name, dimension in (stored, own)))
        self._checked_model = own

    def _select(self, copy: WorkingCopy, query: str, parameters: tuple[object, ...]) -> list[tuple[Any, ...]]:
        # A write must not wait for a second connection, because all the others may be doing the same.
        with nullcontext(copy.connection) if copy.connection else self._connections.borrow() as connection:
            return connection.execute(query, parameters, binary=True).fetchall()


class _UserVectorIndex(VectorIndex):
    """The search among one user's vectors. The working copy applies the filters."""

    def __init__(self, vectors: StoredVectors, copy: WorkingCopy) -> None:
        super().__init__(vectors.embedder.name or "")
        self._vectors = vectors
        self._copy = copy

    def find_nearest(self, tx: Tx, query: Query, kind: int, depth: int, narrow: VectorFilter) -> list[VectorHit]:
        limit = 2 * depth
        passages = self._vectors.rank(self._copy, query, kind, limit, None, each_passage=True)
        passing = narrow.select_passing(tx, [hit.revision_id for hit in passages])
        nearest: dict[int, VectorHit] = {}
        for hit in passages:
            if hit.revision_id in passing:
                nearest.setdefault(hit.revision_id, hit)
        if len(nearest) >= depth or len(passages) < limit:
            return list(nearest.values())[:depth]
        matching: Any = tx.execute(f"SELECT r.id {lookup.FROM} WHERE {narrow.sql}", narrow.bindings)
        among = [row_id for (row_id,) in matching]
        return self._vectors.rank(self._copy, query, kind, depth, among, each_passage=False)

    def find_nearest_among(
        self,
        tx: Tx,
        query: Query,
        kind: int,
        depth: int,
        narrow: VectorFilter,
        revisions: Sequence[int],
        *,
        each_passage: bool = False,
    ) -> list[VectorHit]:
        among = list(narrow.select_passing(tx, list(revisions)))
        return self._vectors.rank(self._copy, query, kind, depth, among, each_passage=each_passage)


class UserSemanticIndex(SemanticIndex):
    """The semantic index of a working copy. It only searches, because `indexing.py` runs outside the operations."""

    def __init__(self, vectors: StoredVectors, copy: WorkingCopy) -> None:
        super().__init__(copy, vectors.embedder, NO_FILE, background=False)
        self._vectors = vectors
        self._index = _UserVectorIndex(vectors, copy)
        self._has_embedded = True  # there is no folder with notices to reset

    async def open_reranker(self, settings: Settings) -> ScoreTexts:
        self._vectors.reranker = self._vectors.reranker or await super().open_reranker(settings)
        return self._vectors.reranker

    async def filter_fallback_note(self, note: str) -> list[str]:
        return [] if self.embedder.unwanted else [note]

    async def link_before_read(self, *, embeds: bool) -> None:
        return

    async def try_embed_pending(self, progress: Progress = ignore_progress, *, for_ms: int | None = None) -> None:
        return

    async def embed_revisions(self, list_pending: Callable[[Tx], list[int]], *, for_ms: int) -> None:
        return


def _make_model_error(stored: str | None, own: str | None) -> Conflict:
    return Conflict(
        f"the database has vectors of the embedding model {stored}, but this host uses {own}",
        "use the same model on every host; docs/guides/postgresql.md explains how to change it",
    )
