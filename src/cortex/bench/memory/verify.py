"""Benchmarks for full and incremental ledger verification."""

from cortex.app import App
from cortex.bench import clock, corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.trust.ops.ledger.ledger import VerifyLedger

_MORE = 1_000
_MILLION = 1_000_000
_EXPECTED_CPU_MS = {10_000: 100.0, _MILLION: 6_000.0}
_EXPECTED_PEAK_MIB = {_MILLION: 150.0}


def probe(task: Task) -> list[Figure]:
    """Time the integrity pass over `task.size` facts, which have one ledger entry each."""
    return fixture.run(fixture.locate_facts_db(task.path, task.size), lambda app: _measure_integrity(app, task))


async def _measure_integrity(app: App, task: Task) -> list[Figure]:
    rounds = 1 if task.size >= _MILLION else 2 if task.quick else 3
    name = f"integrity of {task.size:,} entries"
    full_ms = [await _time_verification(app, incremental=False) for _ in range(rounds)]
    peak = clock.read_peak_mib()
    incremental_ms = []
    for number in range(rounds):
        await fixture.store(app, corpus.generate_facts(_MORE, label=f"more {number}"))
        incremental_ms.append(await _time_verification(app, incremental=True))
    return [
        figures.make_figure(f"{name}: CPU", "ms", full_ms, figures.choose_target(_EXPECTED_CPU_MS, task.size)),
        figures.build_memory_figure(
            f"{name}: peak memory", [peak], figures.choose_target(_EXPECTED_PEAK_MIB, task.size)
        ),
        figures.make_figure(f"{name}, {_MORE:,} entries later, incremental: CPU", "ms", incremental_ms),
    ]


async def _time_verification(app: App, *, incremental: bool) -> float:
    with Lap() as lap:
        report = await app.call(VerifyLedger(text=False, incremental=incremental))
    assert report.ok, f"the benchmark's ledger must verify, but found {report.findings[:1]}"
    return lap.cpu_ms
