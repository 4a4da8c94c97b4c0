"""Benchmarks for loading facts, full-text search and recall."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import islice

from cortex.app import App
from cortex.bench import clock, corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Target, Task
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.ops.permissions import Permissions
from cortex.trust.ops.ledger.ledger import VerifyLedger

SCOPES = ("one project", "all projects")

# The target search time in ms, by number of facts.
_EXPECTED = {10_000: 5.0, 100_000: 15.0}
_SAMPLE = 2_000
_RECALLS = 20
# The numbers of projects that a limited API key may access, and the maximum slowdown of its searches.
_PROJECT_COUNTS = (1, corpus.PROJECTS // 2, corpus.PROJECTS)
_LIMITED_MAX = 1.3
# On Windows, a short round can take less than one tick of the CPU clock.
_CLOCK_STEP_MS = 1.0


def fill(task: Task) -> list[Figure]:
    """Create the database that the other probes for this size read."""

    async def store(app: App) -> None:
        await fixture.store(app, corpus.generate_facts(task.size))

    with Lap() as lap:
        fixture.run(fixture.locate_facts_db(task.path, task.size), store)
    return [figures.make_figure(name_load_figure(task.size), "ms", [lap.wall_ms / task.size])]


def probe(task: Task) -> list[Figure]:
    with fixture.open_throwaway(fixture.locate_facts_db(task.path, task.size)) as app, asyncio.Runner() as loop:
        return _measure_database(app, loop, task)


def name_load_figure(size: int) -> str:
    return f"load {size:,} facts in batches of 1,000: wall per fact"


def generate_query_rounds(size: int, *, quick: bool) -> list[list[str]]:
    known = [text.content for text in islice(corpus.generate_facts(size), _SAMPLE)]
    return _split_into_rounds(lambda count: corpus.generate_queries(count, known), quick=quick)


def _split_into_rounds(make: Callable[[int], list[str]], *, quick: bool) -> list[list[str]]:
    count, rounds = (10, 2) if quick else (100, 3)
    queries = make(count * rounds)
    return [queries[first : first + count] for first in range(0, len(queries), count)]


def measure_latencies(
    size: int, scope: str, rounds: list[list[str]], ask: Callable[[str], object], *, target: Target | None = None
) -> list[Figure]:
    walls = []
    cpus = []
    for queries in rounds:
        laps = []
        for query in queries:
            with Lap() as lap:
                ask(query)
            laps.append(lap)
        walls.append([lap.wall_ms for lap in laps])
        cpus.append(sum(lap.cpu_ms for lap in laps) / len(laps))
    name = f"search {size:,} facts, {scope}"
    p50 = [figures.percentile(round_, 50) for round_ in walls]
    p95 = [figures.percentile(round_, 95) for round_ in walls]
    return [
        figures.make_figure(f"{name}: p50", "ms", p50, target),
        figures.make_figure(f"{name}: p95", "ms", p95),
        figures.make_figure(f"{name}: CPU, mean", "ms", cpus),
    ]


def measure_memory(size: int) -> Figure:
    return figures.build_memory_figure(
        f"memory of the process that searched {size:,} facts", [clock.read_resident_mib()]
    )


def _measure_database(app: App, loop: asyncio.Runner, task: Task) -> list[Figure]:
    rounds = generate_query_rounds(task.size, quick=task.quick)
    results: list[Figure] = []
    for scope in SCOPES:
        ask = _make_searcher(app, loop, everywhere=scope == "all projects")
        ask(rounds[0][0])
        results += measure_latencies(task.size, scope, rounds, ask, target=_get_target(task.size))
    frequent = _split_into_rounds(corpus.generate_frequent_queries, quick=task.quick)
    everywhere = _make_searcher(app, loop, everywhere=True)
    results += measure_latencies(
        task.size, "all projects, frequent words", frequent, everywhere, target=_get_target(task.size)
    )
    results.append(measure_memory(task.size))
    results += [_compare_limited(app, loop, task.size, rounds, project_count) for project_count in _PROJECT_COUNTS]
    name = f"recall from {task.size:,} facts"
    results.append(_time_recall(app, loop, f"{name}, by a query", rounds[0][:_RECALLS]))
    results.append(_time_recall(app, loop, f"{name}, without a query", [None] * (_RECALLS // 2)))
    with Lap() as lap:
        report = loop.run(app.call(VerifyLedger(text=True)))
    note = "" if report.ok else f"{len(report.findings)} findings"
    results.append(
        figures.make_figure(f"verify {task.size:,} facts, text included: CPU", "ms", [lap.cpu_ms], note=note)
    )
    return results


def _make_searcher(app: App, loop: asyncio.Runner, *, everywhere: bool) -> Callable[[str], object]:
    return lambda query: loop.run(app.call(SearchFacts(query=query, all_projects=everywhere)))


def _compare_limited(app: App, loop: asyncio.Runner, size: int, rounds: list[list[str]], project_count: int) -> Figure:
    """Compare the CPU time of a search under a project-limited API key and under an unlimited key."""
    own = app.current_context()
    access = ProjectAccess(tuple(map(corpus.make_project_name, range(project_count))))
    contexts = own, replace(own, caller=replace(own.caller, grant=Permissions(reach=access)))
    ratios = []
    for queries in rounds:
        totals = [0.0, 0.0]
        for number, query in enumerate(queries):
            request = SearchFacts(query=query, all_projects=project_count > 1, use_cache=False)
            # Alternate the order, because the second search benefits from the page cache.
            for which in (number % 2, 1 - number % 2):
                with Lap() as lap:
                    loop.run(app.call(request, context=contexts[which]))
                totals[which] += lap.cpu_ms
        ratios.append(totals[1] / max(totals[0], _CLOCK_STEP_MS))
    name = f"search {size:,} facts, API key for {project_count} of {corpus.PROJECTS} projects against no limit: CPU"
    return figures.make_figure(name, "times", ratios, figures.at_most(_LIMITED_MAX))


def _time_recall(app: App, loop: asyncio.Runner, name: str, queries: Sequence[str | None]) -> Figure:
    walls = []
    for query in queries:
        with Lap() as lap:
            loop.run(app.call(Recall(query=query)))
        walls.append(lap.wall_ms)
    return figures.make_figure(name, "ms", walls)


def _get_target(size: int) -> Target | None:
    expected = _EXPECTED.get(size)
    return None if expected is None else figures.below(expected)
