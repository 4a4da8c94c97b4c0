"""Benchmarks for durable stores: one by one, in batches, and concurrently."""

import asyncio
import os
import shutil
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from itertools import batched, islice
from pathlib import Path

import apsw

from cortex.app import App
from cortex.bench import corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.errors import Unavailable
from cortex.memory.changes.facts import SETTLED_TOGETHER
from cortex.memory.ops.facts.write import StoreFact, StoreFacts

BATCH = 100
AT_ONCE = 64

ADD_CPU = ("add one by one: CPU per fact", "ms")
ADD_WALL = ("add one by one: wall per fact", "ms")
COMPARED_CPU = ("add one and name the nearest facts by words: CPU", "ms")
BATCH_CPU = (f"add a batch of {BATCH}: CPU", "ms")
BATCH_WALL = (f"add a batch of {BATCH}: wall", "ms")

_WAVES = 5
_GROWTH_ROUNDS = 5
_GROWTH_MAX = 1.15


def probe(task: Task) -> list[Figure]:
    adds, rounds = choose_sizes(quick=task.quick)
    results = fixture.run(task.path / "stores.db", lambda app: _measure_sequential(app, adds, rounds))
    with (
        fixture.open_throwaway(task.path / "shared.db") as shared,
        fixture.open_throwaway(task.path / "each.db", batch_size=1) as each,
    ):
        return results + asyncio.run(measure_concurrent(shared, each, rounds, ""))


def choose_sizes(*, quick: bool) -> tuple[int, int]:
    """Return the number of stores per round, and the number of rounds."""
    return (20, 1) if quick else (200, 5)


def compare_sizes(task: Task) -> list[Figure]:
    """Compare the CPU time of a batch in the largest and the smallest database.

    Each round alternates between copies of the two. A round is long enough to include the periodic work that only some
    batches trigger: moving recent index entries, merging the full-text index, and checkpoints.
    """
    filled = {int(path.stem.rpartition("-")[2]): path for path in task.path.glob("facts-*.db")}
    if len(filled) < 2:
        raise Unavailable("fewer than two sizes were measured")
    small = min(filled)
    large = max(filled)
    batches, rounds = (2, 1) if task.quick else (2 * SETTLED_TOGETHER // BATCH, _GROWTH_ROUNDS)
    sources = (filled[small], filled[large])
    folder = task.path / "growth"
    costs = [_measure_batches(sources, folder, batches, f"growth {number}") for number in range(rounds)]
    name = f"add a batch of {BATCH} to"
    ratios = [in_large / (in_small or 1) for in_small, in_large in costs]
    return [
        figures.make_figure(f"{name} {small:,} facts: CPU, mean", "ms", [cost[0] for cost in costs]),
        figures.make_figure(f"{name} {large:,} facts: CPU, mean", "ms", [cost[1] for cost in costs]),
        figures.make_figure(f"{name} {large:,} against {small:,} facts", "times", ratios, figures.at_most(_GROWTH_MAX)),
    ]


def _measure_batches(sources: Sequence[Path], folder: Path, batches: int, label: str) -> list[float]:
    texts = corpus.generate_facts((batches + 1) * BATCH, label=label)
    totals = [0.0] * len(sources)
    with ExitStack() as stack:
        folder.mkdir()
        stack.callback(shutil.rmtree, folder)
        copies = [_copy_memory(source, folder) for source in sources]
        apps = [stack.enter_context(fixture.open_throwaway(copy)) for copy in copies]
        for app in apps:
            # Disable linking: a timer starts it, so its cost would fall on an arbitrary database.
            app.context.semantic_index.hindered = lambda: True
        loop = stack.enter_context(asyncio.Runner())
        for number in range(batches + 1):
            request = StoreFacts(facts=fixture.to_new_facts(islice(texts, BATCH)))
            for which in sorted(range(len(apps)), reverse=number % 2 == 1):
                with Lap() as lap:
                    loop.run(apps[which].call(request))
                    if number == batches:
                        _checkpoint_wal(copies[which])
                totals[which] += lap.cpu_ms if number else 0.0  # The first batch only opens the connections.
    return [total / batches for total in totals]


def _copy_memory(source: Path, folder: Path) -> Path:
    """Copy a closed database and its keys. Sync the copy to disk, so that the first checkpoint need not do so."""
    for path in source.parent.glob(f"{source.name}*"):
        if path.is_file():
            with Path(shutil.copy(path, folder)).open("rb+") as copy:
                os.fsync(copy.fileno())
    return folder / source.name


def _checkpoint_wal(path: Path) -> None:
    with closing(apsw.Connection(str(path))) as connection:
        connection.execute("PRAGMA wal_checkpoint").fetchall()


async def _measure_sequential(app: App, adds: int, rounds: int) -> list[Figure]:
    texts = corpus.generate_facts((adds + BATCH) * rounds + BATCH, label="adds")
    await fixture.store(app, islice(texts, BATCH))  # Open the connections and create the log.
    single_laps = []
    batches = []
    for _ in range(rounds):
        chosen = list(islice(texts, adds))
        with Lap() as lap:
            for text in chosen:
                await app.call(StoreFact(content=text.content, project=text.project))
        single_laps.append(lap)
        batch = fixture.to_new_facts(islice(texts, BATCH))
        with Lap() as lap:
            await app.call(StoreFacts(facts=batch))
        batches.append(lap)
    # In the burst above, only the first stores check for similar facts. An agent's stores always check.
    compared = []
    for text in corpus.generate_facts(adds, label="compared"):
        with Lap() as lap:
            await app.call(StoreFact(content=text.content, project=text.project, compare=True))
        compared.append(lap.cpu_ms)
    return [
        figures.make_figure(*ADD_CPU, [lap.cpu_ms / adds for lap in single_laps], figures.at_most(0.5)),
        figures.make_figure(*ADD_WALL, [lap.wall_ms / adds for lap in single_laps]),
        figures.make_figure(*COMPARED_CPU, compared),
        figures.make_figure(*BATCH_CPU, [lap.cpu_ms for lap in batches], figures.below(5)),
        figures.make_figure(*BATCH_WALL, [lap.wall_ms for lap in batches]),
    ]


async def measure_concurrent(shared: App, each: App, rounds: int, where: str) -> list[Figure]:
    """Compare group commit with one commit per store, alternating so that background load affects both equally.

    `where` is appended to the figure names.
    """
    count = min(rounds, _WAVES) * AT_ONCE
    texts = corpus.generate_facts((2 * rounds + 2) * count, label="at once")
    shared_rates = []
    separate_rates = []
    for number in range(rounds + 1):
        shared_rates.append(await _measure_throughput(shared, list(islice(texts, count))))
        separate_rates.append(await _measure_throughput(each, list(islice(texts, count))))
        if number == 0:
            shared_rates.clear()  # The first round only opens files and warms caches.
            separate_rates.clear()
    ratios = [one / other for one, other in zip(shared_rates, separate_rates, strict=True)]
    name = f"{AT_ONCE} stores at once{where}"
    return [
        figures.make_figure(name, "facts/s", shared_rates),
        figures.make_figure(f"{name}, one commit each", "facts/s", separate_rates),
        figures.make_figure(f"{name}: shared commits against one each", "times", ratios, figures.at_least(5)),
    ]


async def _measure_throughput(app: App, texts: list[corpus.Text]) -> float:
    started = time.perf_counter()
    for wave in batched(texts, AT_ONCE):
        await asyncio.gather(*(app.call(StoreFact(content=text.content, project=text.project)) for text in wave))
    return len(texts) / (time.perf_counter() - started)
