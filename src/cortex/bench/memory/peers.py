"""The memory benchmarks for other products (peers), if they are installed.

The peers store vectors that are computed beforehand from word hashes, so no model, network or embedding time is
involved. Each peer runs embedded, with its default settings.
"""

import hashlib
import importlib
import importlib.metadata
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import batched, count, islice
from pathlib import Path
from typing import Any, Protocol

from cortex.base import limits
from cortex.bench import corpus, figures
from cortex.bench.clock import Lap
from cortex.bench.corpus import Text
from cortex.bench.figures import Figure, Task
from cortex.bench.memory import search as own_searches
from cortex.bench.memory import store as own_stores

PEERS = ("chromadb", "lancedb")
VECTOR_PEERS = (*PEERS, "sqlite-vec", "usearch")

_DIMENSIONS = 384
_TOP_K = 10


class Store(Protocol):
    """The interface to a peer: add facts with their vectors, and find the nearest ones."""

    def add(self, ids: Sequence[str], texts: Sequence[Text], vectors: Any) -> None: ...

    def search(self, vector: Any, project: str | None) -> Sequence[str]:
        """Return the ids of the ten nearest facts in `project`, or in all projects if it is None."""
        ...


def find_version(name: str) -> str | None:
    try:
        return importlib.metadata.version(name)
    except importlib.metadata.PackageNotFoundError:
        return None


def measure_stores(task: Task) -> list[Figure]:
    adds, rounds = own_stores.choose_sizes(quick=task.quick)
    batch = own_stores.BATCH
    store = open_store(task.peer, task.path / "stores")
    texts = corpus.generate_facts((adds + batch) * rounds + batch, label="adds")
    supply = _FactEncoder()
    store.add(*supply.encode(islice(texts, batch)))
    single_laps = []
    batches = []
    for _ in range(rounds):
        singles = [supply.encode([text]) for text in islice(texts, adds)]
        with Lap() as lap:
            for single in singles:
                store.add(*single)
        single_laps.append(lap)
        full_batch = supply.encode(islice(texts, batch))
        with Lap() as lap:
            store.add(*full_batch)
        batches.append(lap)
    return [
        figures.make_figure(*own_stores.ADD_CPU, [lap.cpu_ms / adds for lap in single_laps]),
        figures.make_figure(*own_stores.ADD_WALL, [lap.wall_ms / adds for lap in single_laps]),
        figures.make_figure(*own_stores.BATCH_CPU, [lap.cpu_ms for lap in batches]),
        figures.make_figure(*own_stores.BATCH_WALL, [lap.wall_ms for lap in batches]),
    ]


def measure_searches(task: Task) -> list[Figure]:
    store = open_store(task.peer, task.path / f"facts-{task.size}")
    texts = corpus.generate_facts(task.size)
    supply = _FactEncoder()
    wall_ms = 0.0
    for batch in batched(texts, limits.BATCH_FACTS_MAX):
        arguments = supply.encode(batch)
        with Lap() as lap:
            store.add(*arguments)
        wall_ms += lap.wall_ms
    results = [figures.make_figure(own_searches.name_load_figure(task.size), "ms", [wall_ms / task.size])]
    rounds = own_searches.generate_query_rounds(task.size, quick=task.quick)
    vectors = {query: supply.embed_text(query) for round_ in rounds for query in round_}
    for scope in own_searches.SCOPES:
        project = None if scope == "all projects" else corpus.make_project_name(0)
        ask = _make_searcher(store, vectors, project)
        ask(rounds[0][0])
        results += own_searches.measure_latencies(task.size, scope, rounds, ask)
    return [*results, own_searches.measure_memory(task.size)]


def _make_searcher(store: Store, vectors: dict[str, Any], project: str | None) -> Callable[[str], object]:
    return lambda query: store.search(vectors[query], project)


class _FactEncoder:
    """A source of ids and vectors. Each word has a fixed random vector, and a text's vector is their sum."""

    def __init__(self) -> None:
        self._numpy = importlib.import_module("numpy")
        self._words: dict[str, Any] = {}
        self._ids: Iterator[int] = count()

    def encode(self, texts: Iterable[Text]) -> tuple[list[str], list[Text], Any]:
        chosen = list(texts)
        vectors = self._numpy.stack([self.embed_text(text.content) for text in chosen])
        return [str(next(self._ids)) for _ in chosen], chosen, vectors

    def embed_text(self, text: str) -> Any:
        total = sum(self._embed_word(word) for word in text.rstrip(".").lower().split())
        return total / self._numpy.linalg.norm(total)

    def _embed_word(self, word: str) -> Any:
        if word not in self._words:
            seed = int.from_bytes(hashlib.sha256(word.encode()).digest()[:8], "big")
            drawn = self._numpy.random.default_rng(seed).standard_normal(_DIMENSIONS)
            self._words[word] = drawn.astype(self._numpy.float32)
        return self._words[word]


class _Chroma:
    def __init__(self, folder: Path) -> None:
        chromadb = importlib.import_module("chromadb")
        settings = importlib.import_module("chromadb.config").Settings(anonymized_telemetry=False)
        self._client = chromadb.PersistentClient(path=str(folder), settings=settings)
        # With no embedding function, Chroma does not download a model.
        self._collection = self._client.create_collection("facts", embedding_function=None)

    def add(self, ids: Sequence[str], texts: Sequence[Text], vectors: Any) -> None:
        self._collection.add(
            ids=list(ids),
            embeddings=vectors,
            documents=[text.content for text in texts],
            metadatas=[{"project": text.project} for text in texts],
        )

    def search(self, vector: Any, project: str | None) -> Sequence[str]:
        where = None if project is None else {"project": project}
        ids: list[str] = self._collection.query(query_embeddings=[vector], n_results=_TOP_K, where=where)["ids"][0]
        return ids


class _Lance:
    def __init__(self, folder: Path) -> None:
        arrow = importlib.import_module("pyarrow")
        columns = [("id", arrow.string()), ("content", arrow.string()), ("project", arrow.string())]
        vector = ("vector", arrow.list_(arrow.float32(), _DIMENSIONS))
        database = importlib.import_module("lancedb").connect(str(folder))
        self._table = database.create_table("facts", schema=arrow.schema([*columns, vector]))

    def add(self, ids: Sequence[str], texts: Sequence[Text], vectors: Any) -> None:
        self._table.add(
            [
                {"id": number, "content": text.content, "project": text.project, "vector": vector}
                for number, text, vector in zip(ids, texts, vectors, strict=True)
            ]
        )

    def search(self, vector: Any, project: str | None) -> Sequence[str]:
        query = self._table.search(vector).limit(_TOP_K)
        if project is not None:
            query = query.where(f"project = '{project}'", prefilter=True)
        return [row["id"] for row in query.to_list()]


_STORES: dict[str, Callable[[Path], Store]] = {"chromadb": _Chroma, "lancedb": _Lance}

assert set(_STORES) == set(PEERS), "every peer needs a store"


def open_store(name: str, folder: Path) -> Store:
    folder.mkdir()
    return _STORES[name](folder)
