"""The vector benchmarks for other installed products (peers), each with its default settings."""

import importlib
from collections.abc import Callable, Sequence
from itertools import islice
from pathlib import Path
from types import MappingProxyType
from typing import Any, Protocol

from cortex.base import limits
from cortex.bench import corpus, figures
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.bench.memory import peers
from cortex.bench.vectors import index


class VectorStore(Protocol):
    """The interface to a peer: add consecutively numbered vectors, and return the numbers of the nearest ones."""

    def add(self, first: int, rows: Any) -> None:
        """Store vectors, numbered from `first`."""
        ...

    def nearest(self, query: Any) -> Sequence[int]:
        """Return the numbers of the ten nearest vectors."""
        ...


def probe(task: Task) -> list[Figure]:
    """Measure inserts and searches. The vector files are in the parent of the peer's folder."""
    store = _STORES[task.peer](task.path / f"vectors-{task.size}")
    wall_ms = 0.0
    for first in range(0, task.size, limits.BATCH_FACTS_MAX):
        # Map the file again for each batch, because mapped pages count toward the process's memory.
        batch = index.load_vectors(task.path.parent, task.size)[first : first + limits.BATCH_FACTS_MAX].copy()
        with Lap() as lap:
            store.add(first, batch)
        wall_ms += lap.wall_ms
    inserted = figures.make_figure(index.name_insert_figure(task.size), "ms", [wall_ms / task.size])
    return [inserted, *index.measure_search(task.path.parent, task.size, store.nearest)]


class _WithTexts:
    """A peer that also stores each fact's text and project, as in the `memory` suite."""

    def __init__(self, name: str, folder: Path) -> None:
        self._store = peers.open_store(name, folder)
        self._texts = corpus.generate_facts(limits.BENCH_FACTS_MAX)

    def add(self, first: int, rows: Any) -> None:
        ids = [str(number) for number in range(first, first + len(rows))]
        self._store.add(ids, list(islice(self._texts, len(rows))), rows)

    def nearest(self, query: Any) -> list[int]:
        return [int(number) for number in self._store.search(query, None)]


class _SqliteVec:
    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        apsw = importlib.import_module("apsw")
        self._connection = apsw.Connection(str(folder / "vectors.db"))
        self._connection.enable_load_extension(True)  # noqa: FBT003  # APSW takes it positionally
        self._connection.load_extension(importlib.import_module("sqlite_vec").loadable_path())
        self._connection.execute(
            f"CREATE VIRTUAL TABLE vectors USING vec0 (embedding float[{index.DIMENSION}] distance_metric=cosine)"
        )

    def add(self, first: int, rows: Any) -> None:
        numbered = ((first + place, row.tobytes()) for place, row in enumerate(rows))
        with self._connection:
            self._connection.executemany("INSERT INTO vectors (rowid, embedding) VALUES (?, ?)", numbered)

    def nearest(self, query: Any) -> list[int]:
        sql = "SELECT rowid FROM vectors WHERE embedding MATCH ? AND k = ?"
        return [number for (number,) in self._connection.execute(sql, (query.tobytes(), index.TOP_K))]


class _Usearch:
    """An in-memory index, which writes nothing to disk."""

    def __init__(self, folder: Path) -> None:
        del folder
        self._numpy = importlib.import_module("numpy")
        self._index = importlib.import_module("usearch.index").Index(ndim=index.DIMENSION, metric="cos")

    def add(self, first: int, rows: Any) -> None:
        self._index.add(self._numpy.arange(first, first + len(rows)), rows)

    def nearest(self, query: Any) -> list[int]:
        keys: list[int] = self._index.search(query, index.TOP_K).keys.tolist()
        return keys


_STORES: MappingProxyType[str, Callable[[Path], VectorStore]] = MappingProxyType(
    {
        "chromadb": lambda folder: _WithTexts("chromadb", folder),
        "lancedb": lambda folder: _WithTexts("lancedb", folder),
        "sqlite-vec": _SqliteVec,
        "usearch": _Usearch,
    }
)

assert set(_STORES) == set(peers.VECTOR_PEERS), "every peer needs a store"
