"""Vector benchmarks: embedding, and nearest-neighbour search with Cortex's index.

The vectors are paragraphs from standard library docstrings, embedded by the local model. If more are needed, each is
interpolated between two real vectors, with added noise. The queries are held-out paragraphs. Every product gets the
same vector file, and all randomness is seeded.
"""

import ast
import asyncio
import random
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from cortex.app import App
from cortex.base import times
from cortex.bench import clock, corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Target, Task
from cortex.db.connect import Tx, query_value
from cortex.errors import Unavailable
from cortex.memory.embed import choose, model_files
from cortex.memory.embed.embedder import Embedder, Vectors, embed_texts
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index.vector_index import VectorIndex
from cortex.memory.index.vector_query import VectorFilter
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.ops.search.embed import EmbedFacts

DIMENSION = 384
TOP_K = 10
QUERIES = 300

_TEXTS = 5_000
_TEXTS_QUICK = 100
_QUERIES_QUICK = 20
# Sample the paragraphs from a pool this many times larger, if the standard library has enough.
_TEXTS_READ_TIMES = 5
_ROWS_AT_ONCE = 10_000
_SEED = 384
_NOISE = 0.15
_PARAGRAPH_CHARS = (60, 600)

_EXPECTED_MS = {10_000: 0.5, 100_000: 2.5}
_EXPECTED_RECALL = 0.97


def measure_embedder(task: Task) -> list[Figure]:
    settings = fixture.load_settings(task.path / "none.db", {})
    if (why := choose.explain_unavailable(settings)) is not None:
        raise Unavailable(why)
    with Lap() as lap:
        opened = choose.open_embedder(settings)
        opened.embed(["The first text takes longer."])
    walls = []
    for text in corpus.generate_queries(20 if task.quick else 300, [one.content for one in corpus.generate_facts(200)]):
        with Lap() as each:
            opened.embed([text])
        walls.append(each.wall_ms)
    return [
        figures.make_figure(f"load {opened.name}: wall", "ms", [lap.wall_ms]),
        figures.make_figure("embed a question of 3 to 8 words", "ms", walls),
    ]


def make(task: Task) -> list[Figure]:
    opened, note = _choose_embedder(task)
    texts = _collect_paragraphs(_TEXTS_QUICK if task.quick else _TEXTS)
    query_count = _QUERIES_QUICK if task.quick else QUERIES
    with Lap() as lap:
        vectors = np.concatenate([embed_texts(opened, [text]) for text in texts])
    np.save(_locate_queries_file(task.path), vectors[:query_count])
    pool = vectors[query_count:]
    source = np.random.Generator(np.random.PCG64(_SEED))
    rows = np.lib.format.open_memmap(_locate_vectors_file(task.path), "w+", np.float32, (task.size, DIMENSION))
    for start in range(0, task.size, _ROWS_AT_ONCE):
        end = min(start + _ROWS_AT_ONCE, task.size)
        rows[start:end] = pool[start:end] if end <= len(pool) else _interpolate_vectors(source, pool, end - start)
    rows.flush()
    return [
        figures.make_figure(
            f"embed {len(texts):,} paragraphs: wall per text", "ms", [lap.wall_ms / len(texts)], note=note
        )
    ]


def _choose_embedder(task: Task) -> tuple[Embedder, str]:
    settings = fixture.load_settings(task.path / "none.db", {"embedder_kind": "local"})
    if choose.explain_unavailable(settings) is None:
        note = f"{_TEXTS:,} vectors come from real texts; the rest are interpolated between pairs of those"
        return choose.open_embedder(settings), note
    # Do not use the configured embedder, because its vectors may have a different dimension.
    return WordEmbedder(
        DIMENSION
    ), "no local model is installed, so the vectors are word hashes with no semantic meaning"


def _interpolate_vectors(source: np.random.Generator, pool: Vectors, count: int) -> Vectors:
    first, second = source.integers(0, len(pool), (2, count))
    part = source.uniform(0.5, 0.95, (count, 1))
    noise = source.standard_normal((count, DIMENSION)) * (_NOISE / np.sqrt(DIMENSION))
    mixed = part * pool[first] + (1 - part) * pool[second] + noise
    vectors: Vectors = (mixed / np.linalg.norm(mixed, axis=1, keepdims=True)).astype(np.float32)
    return vectors


def _collect_paragraphs(count: int) -> list[str]:
    """Return distinct paragraphs from standard library docstrings, shuffled across modules."""
    unique: dict[str, None] = {}
    folder = Path(ast.__file__).parent
    for path in chain.from_iterable(_list_source_files(folder, name) for name in sorted(sys.stdlib_module_names)):
        unique.update(dict.fromkeys(_read_docstring_paragraphs(path)))
        if len(unique) >= _TEXTS_READ_TIMES * count:
            break
    texts = sorted(unique)
    random.Random(_SEED).shuffle(texts)  # noqa: S311  # seeded for repeatable runs
    if len(texts) < count:
        # The interpreter was installed without its sources.
        texts += [text.content for text in corpus.generate_facts(count - len(texts), label="paragraphs")]
    return texts[:count]


def _list_source_files(folder: Path, name: str) -> list[Path]:
    if name in {"test", "idlelib", "lib2to3", "antigravity", "this"}:
        return []
    single = folder / f"{name}.py"
    return [single] if single.is_file() else sorted((folder / name).glob("**/*.py"))


def _read_docstring_paragraphs(path: Path) -> Iterator[str]:
    try:
        tree = ast.parse(path.read_bytes())
    except SyntaxError, ValueError:
        return  # Some files are templates, not valid Python.
    for node in ast.walk(tree):
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            for paragraph in (ast.get_docstring(node) or "").split("\n\n"):
                text = " ".join(paragraph.split())
                if _PARAGRAPH_CHARS[0] <= len(text) <= _PARAGRAPH_CHARS[1]:
                    yield text


def load_vectors(folder: Path, size: int) -> NDArray[np.float32]:
    mapped: NDArray[np.float32] = np.load(_locate_vectors_file(folder), mmap_mode="r")[:size]
    return mapped


def load_queries(folder: Path) -> NDArray[np.float32]:
    vectors: NDArray[np.float32] = np.load(_locate_queries_file(folder))
    return vectors


def find_exact_neighbours(folder: Path, size: int) -> list[set[int]]:
    query_vectors = load_queries(folder)
    vectors = load_vectors(folder, size)
    best = np.full((len(query_vectors), 0), 0.0, dtype=np.float32)
    places = np.full((len(query_vectors), 0), 0, dtype=np.int64)
    for start in range(0, size, _ROWS_AT_ONCE):
        cosines = query_vectors @ vectors[start : start + _ROWS_AT_ONCE].T
        best = np.concatenate([best, cosines], axis=1)
        places = np.concatenate([places, np.tile(np.arange(cosines.shape[1]) + start, (len(query_vectors), 1))], axis=1)
        top = np.argsort(-best, axis=1, kind="stable")[:, :TOP_K]
        best = np.take_along_axis(best, top, axis=1)
        places = np.take_along_axis(places, top, axis=1)
    return [set(row) for row in places.tolist()]


class KnownVectors:
    """An embedder that returns precomputed vectors. It uses the name of the model that later embeds the queries."""

    def __init__(self, name: str, folder: Path, texts: Sequence[str]) -> None:
        self.name = name
        self._rows = load_vectors(folder, len(texts))
        self._places = {text: place for place, text in enumerate(texts)}

    def embed(self, texts: Sequence[str], /) -> Any:
        """Return one row per text. An unknown text gets the first text's vector."""
        return self._rows[[self._places.get(text, 0) for text in texts]]


def fill(task: Task) -> list[Figure]:
    """Store facts and extract their entities, then time storing their vectors alone."""
    texts = [format_content(number, text) for number, text in enumerate(corpus.generate_facts(task.size))]
    with (
        fixture.open_with_embedder(_locate_database(task), KnownVectors(model_files.VERSION, task.path, texts)) as app,
        asyncio.Runner() as loop,
    ):
        spread = (
            corpus.Text(corpus.make_project_name(number % corpus.PROJECTS), text) for number, text in enumerate(texts)
        )
        loop.run(fixture.store(app, spread))
        while loop.run(app.context.semantic_index.extract()):
            pass
        with Lap() as lap:
            loop.run(app.call(EmbedFacts()))
    return [figures.make_figure(name_insert_figure(task.size), "ms", [lap.wall_ms / task.size])]


def probe(task: Task) -> list[Figure]:
    with fixture.open_with_embedder(_locate_database(task)) as app, asyncio.Runner() as loop:
        return loop.run(_measure_index(app, task, VectorIndex(model_files.VERSION)))


async def _measure_index(app: App, task: Task, index: VectorIndex) -> list[Figure]:
    filter_sql, filter_bindings = build_system_filters(None).to_sql()
    visible, bindings = TimeView(as_of=times.now()).to_sql()
    narrow = VectorFilter(
        sql=f"{filter_sql} AND {visible}", bindings={**filter_bindings, **bindings}, projects=None, believed=True
    )

    def measure(tx: Tx) -> list[Figure]:
        with Lap() as lap:
            index.catch_up(tx)
        results = [figures.make_figure(f"vectors of {task.size:,} facts: load from segments", "ms", [lap.wall_ms])]

        def find_nearest(query: NDArray[np.float32]) -> list[int]:
            return [near.revision_id for near in index.find_nearest(tx, query, PASSAGE, TOP_K, narrow)]

        def to_vector_numbers(rows: Sequence[int]) -> set[int]:
            return {
                _parse_number(str(query_value(tx, "SELECT content FROM revision WHERE id = ?", (row,)))) for row in rows
            }

        return results + measure_search(task.path, task.size, find_nearest, to_vector_numbers, judged=True)

    return await app.context.database.read(measure)


def format_content(number: int, text: corpus.Text) -> str:
    return f"{number}: {text.content}"


def _parse_number(text: str) -> int:
    return int(text.split(":", 1)[0])


def name_insert_figure(size: int) -> str:
    return f"vectors of {size:,} facts: insert, wall per vector"


def measure_search(
    folder: Path,
    size: int,
    nearest: Callable[[NDArray[np.float32]], Sequence[int]],
    places: Callable[[Sequence[int]], set[int]] = set,
    *,
    judged: bool = False,
) -> list[Figure]:
    """Measure top-ten search over `size` vectors. `places` converts the hits to vector numbers."""
    query_vectors = load_queries(folder)
    nearest(query_vectors[0])  # Warm up.
    walls = []
    answers = []
    for query in query_vectors:
        started = time.perf_counter()
        answers.append(nearest(query))
        walls.append((time.perf_counter() - started) * 1e3)
    # Read the memory use first, because computing the exact neighbours would inflate it.
    memory = _measure_memory(size)
    exact = find_exact_neighbours(folder, size)
    shares = [len(places(found) & wanted) / len(wanted) for found, wanted in zip(answers, exact, strict=True)]
    rounds = [walls[first::3] for first in range(3)]
    name = f"vectors of {size:,} facts"
    limit = _EXPECTED_MS.get(size) if judged else None
    mean = [sum(shares) / len(shares)]
    return [
        figures.make_figure(
            f"{name}: p50", "ms", _compute_percentiles(rounds, 50), None if limit is None else figures.below(limit)
        ),
        figures.make_figure(f"{name}: p95", "ms", _compute_percentiles(rounds, 95)),
        figures.make_figure(f"{name}: recall@10", "of 1", mean, _get_recall_target(size) if judged else None),
        memory,
    ]


def _measure_memory(size: int) -> Figure:
    return figures.build_memory_figure(f"vectors of {size:,} facts: memory of the process", [clock.read_resident_mib()])


def _locate_database(task: Task) -> Path:
    return fixture.locate_facts_db(task.path, task.size)


def _get_recall_target(size: int) -> Target | None:
    return figures.at_least(_EXPECTED_RECALL) if size in _EXPECTED_MS else None


def _compute_percentiles(rounds: list[list[float]], percent: int) -> list[float]:
    return [figures.percentile(round_, percent) for round_ in rounds]


def _locate_vectors_file(folder: Path) -> Path:
    return folder / "vectors.npy"


def _locate_queries_file(folder: Path) -> Path:
    return folder / "queries.npy"
