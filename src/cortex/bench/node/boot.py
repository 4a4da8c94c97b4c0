"""The time from a server's start to its first search result, and its memory use at that point."""

import time

from cortex.bench import figures, fixture
from cortex.bench.figures import Figure, Target, Task
from cortex.bench.node import node_process, rest

_BOOTS = 7
_BOOTS_QUICK = 1


def measure_full_text_boot(task: Task) -> list[Figure]:
    return _measure_boots(task, "start to first search", embedding=False, expected=figures.below(1_000))


def measure_hybrid_boot(task: Task) -> list[Figure]:
    return _measure_boots(task, "start to first search by meaning", embedding=True, expected=figures.below(1_500))


def _measure_boots(task: Task, name: str, *, embedding: bool, expected: Target) -> list[Figure]:
    path = fixture.locate_facts_db(task.path, task.size)
    walls = []
    cpus = []
    weights = []
    for number in range(_BOOTS_QUICK if task.quick else _BOOTS):
        started = time.perf_counter()
        with node_process.run_server(path, embedding=embedding) as served:
            reply = node_process.send_request(served, rest.build_search(served, f"server deploy {number}"))
            walls.append((time.perf_counter() - started) * 1e3)
            rest.require_search_mode(reply, "hybrid" if embedding else "text")
            cpus.append(served.read_cpu_ms())
            weights.append(served.read_resident_mib())
    results = [figures.make_figure(name, "ms", walls, expected)]
    for what, unit, samples in (("processor time till then", "ms", cpus), ("memory then", "MiB", weights)):
        known = [sample for sample in samples if sample is not None]
        if known:
            results.append(figures.make_figure(f"{name}: {what}", unit, known))
    return results
