"""Hybrid search benchmarks: start-up time, latency and memory, including the time to embed the query."""

import asyncio
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from cortex.app import App
from cortex.base.system.python_command import build_python_command
from cortex.bench import corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Target, Task
from cortex.bench.memory import search, startup
from cortex.errors import Unavailable
from cortex.memory.embed import choose
from cortex.memory.ops.facts.write import StoreFacts
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.search import SearchFacts, SearchResult

_BATCH = 100

_HYBRID_MS = {10_000: 6.0, 100_000: 12.0}
_FIRST_MS = {100_000: 250.0}
_MCP_MIB = {100_000: (190.0, 100.0)}
_REPEATED_MS = 0.05
_BATCH_MS = 250.0
_DEEP_MS = 150.0
_DEEP_QUESTIONS = 20
_REPEATS = 200


def probe(task: Task) -> list[Figure]:
    """Measure new queries, a repeated query, deep search, and the time until stored facts are searchable."""
    with _open_with_local_model(task) as app, asyncio.Runner() as loop:
        rounds = search.generate_query_rounds(task.size, quick=task.quick)
        results = measure_by_scope(app, loop, task.size, rounds)
        results.append(_time_repeated_query(app, loop, rounds[0][0]))
        results.append(search.measure_memory(task.size))
        results += _measure_deep_search(app, loop, task.size, rounds[0][: 1 if task.quick else _DEEP_QUESTIONS])
    return [*results, _time_store_and_embed(task)]


def _measure_deep_search(app: App, loop: asyncio.Runner, size: int, questions: list[str]) -> list[Figure]:
    def ask(query: str) -> SearchResult:
        return loop.run(app.call(SearchFacts(query=query, all_projects=True, mode="deep")))

    scope = "all projects, deep"
    target = figures.below(_DEEP_MS)
    loaded = ask("a question to load the reranker")
    if loaded.mode != "deep":
        return [figures.skip_figure(f"search {size:,} facts, {scope}: p50", "ms", " ".join(loaded.notes), target)]
    app.context.semantic_index.embedder.forget_queries()
    return search.measure_latencies(size, scope, [questions], ask, target=target)


def measure_by_scope(app: App, loop: asyncio.Runner, size: int, rounds: list[list[str]]) -> list[Figure]:
    """Time the same queries on one project and on all projects. Both times include embedding the query."""
    results: list[Figure] = []
    for scope in search.SCOPES:
        ask = _make_searcher(app, loop, everywhere=scope == "all projects")
        ask("a question to open the files and to load the model")
        # Clear the cached query vectors, or this scope's times would omit embedding.
        app.context.semantic_index.embedder.forget_queries()
        results += _measure_hybrid(size, scope, rounds, ask)
    return results


def measure_first_result(task: Task) -> list[Figure]:
    """Time a new process up to its first search result, with and without the time to load the model."""
    path = fixture.locate_facts_db(task.path, task.size)
    with _open_with_local_model(task):
        pass
    totals = []
    loads = []
    for _ in range(1 if task.quick else 5):
        total, load = _time_first_result(path)
        totals.append(total)
        loads.append(load)
    name = f"first answer from {task.size:,} facts"
    without = [total - load for total, load in zip(totals, loads, strict=True)]
    return [
        figures.make_figure(f"{name}: from the start of the process", "ms", totals),
        figures.make_figure(f"{name}: loading the model", "ms", loads),
        figures.make_figure(f"{name}: less loading the model", "ms", without, _make_target(_FIRST_MS.get(task.size))),
    ]


def measure_mcp_memory(task: Task) -> list[Figure]:
    expected = _MCP_MIB.get(task.size, (None, None))
    with _open_with_local_model(task):
        pass
    results = []
    for embedding, limit_mib in zip((True, False), expected, strict=True):
        name = f"MCP server on {task.size:,} facts, {'with' if embedding else 'without'} the embedder: memory"
        results.append(startup.measure_mcp_memory(task, name, _make_target(limit_mib), embedding=embedding))
    return results


def _time_first_result(path: Path) -> tuple[float, float]:
    """Run one process. Return the ms until its result, and the part of that spent loading the model."""
    with Lap() as lap:
        process = subprocess.Popen(  # noqa: S603 - our own process
            build_python_command("-m", "cortex.bench.memory.first_answer", str(path)), stdout=subprocess.PIPE
        )
        assert process.stdout is not None
        line = process.stdout.readline()
    with process:
        process.communicate()
    if process.returncode or not line:
        raise Unavailable(f"the process exited with code {process.returncode}")
    return lap.wall_ms, float(line)


@contextmanager
def _open_with_local_model(task: Task) -> Iterator[App]:
    """Open the database that has the vectors. Raises Unavailable without the local embedding model."""
    path = fixture.locate_facts_db(task.path, task.size)
    settings = fixture.load_settings(path, {})
    why = (
        choose.explain_unavailable(settings)
        if settings.embedder_kind == "local"
        else "this benchmark needs the local embedding model"
    )
    if why is not None:
        raise Unavailable(why)
    with fixture.open_with_embedder(path) as app:
        yield app


def _measure_hybrid(size: int, scope: str, rounds: list[list[str]], ask: Callable[[str], object]) -> list[Figure]:
    expected = _HYBRID_MS.get(size) if scope == "all projects" else None
    return search.measure_latencies(size, f"{scope}, hybrid", rounds, ask, target=_make_target(expected))


def _make_searcher(app: App, loop: asyncio.Runner, *, everywhere: bool) -> Callable[[str], object]:
    def ask(query: str) -> None:
        result = loop.run(app.call(SearchFacts(query=query, all_projects=everywhere)))
        if result.mode != "hybrid" or result.pending:
            raise Unavailable(
                f"the search was incomplete (mode {result.mode}, {result.pending} facts pending): "
                f"{' '.join(result.notes)}"
            )

    return ask


def _time_repeated_query(app: App, loop: asyncio.Runner, query: str) -> Figure:
    request = SearchFacts(query=query, all_projects=True)

    async def repeat_query() -> list[float]:
        await app.call(request)
        walls = []
        for _ in range(_REPEATS):
            with Lap() as lap:
                await app.call(request)
            walls.append(lap.wall_ms)
        return walls

    return figures.make_figure("the same question again", "ms", loop.run(repeat_query()), figures.below(_REPEATED_MS))


def _time_store_and_embed(task: Task) -> Figure:
    """Time storing and embedding a batch of short facts in a new database, with the model already loaded."""
    walls = []
    with fixture.open_with_embedder(task.path / f"batches-{task.size}.db") as app, asyncio.Runner() as loop:
        loop.run(app.call(StoreFacts(facts=fixture.to_new_facts(corpus.generate_facts(1, label="opening")))))
        loop.run(app.call(EmbedFacts()))
        for number in range(1 if task.quick else 5):
            batch = fixture.to_new_facts(corpus.generate_facts(_BATCH, label=f"batch {number}"))
            with Lap() as lap:
                loop.run(app.call(StoreFacts(facts=batch)))
                pending = loop.run(app.call(EmbedFacts())).pending
            if pending:
                raise Unavailable(f"{pending} facts were not embedded")
            walls.append(lap.wall_ms)
    return figures.make_figure(
        f"{_BATCH} facts stored and to be found by meaning", "ms", walls, figures.below(_BATCH_MS)
    )


def _make_target(value: float | None) -> Target | None:
    return None if value is None else figures.below(value)
