"""Entity graph benchmarks: three-hop neighbourhoods, paths between two entities, and entity extraction."""

import asyncio
import itertools
import random
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

from cortex.app import App
from cortex.bench import corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.db.connect import Tx
from cortex.memory.graph import tables
from cortex.memory.ops.facts.graph import FindPath, ListEntities, ShowGraph
from cortex.ops.operation import Request

# Half of all facts mention this entity.
HUB = "Acme"

_SEED = "cortex benchmark: graph"
_VERBS = ("uses", "depends on", "replaces", "calls", "is part of", "came after", "is slower than", "and")
_HOPS = 3
_BATCH = 100
_FACTS_PER_NAME = 5
_EXPECTED_MS = 5.0
_EXPECTED_DERIVING_MS = 15.0


def generate_facts(count: int) -> Iterator[corpus.Text]:
    """Yield `count` facts in one project. A few entity names appear in many facts, and most appear in only a few."""
    source = random.Random(_SEED)  # noqa: S311  # seeded for repeatable runs
    known = generate_names(count)
    weights = list(itertools.accumulate(1 / place for place in range(3, len(known) + 3)))
    for _ in range(count):
        chosen = source.choices(range(len(known)), cum_weights=weights, k=3)
        one, two, three = (known[number] for number in chosen)
        # A given pair of names usually has the same relation.
        verb = _VERBS[(chosen[0] + 3 * chosen[1]) % len(_VERBS)]
        hub = f" at {HUB}" if source.random() < 0.5 else ""
        text = f"We said that {one} {verb} {two} since {three} was moved{hub}, see src/{one.lower()}.py"
        yield corpus.Text(corpus.make_project_name(0), text)


def generate_names(count: int) -> list[str]:
    """Return the entity names for `count` facts, most frequent first."""
    source = random.Random(f"{_SEED}: names")  # noqa: S311  # seeded for repeatable runs
    unique_names: dict[str, None] = {}
    while len(unique_names) < max(_BATCH, count // _FACTS_PER_NAME):
        syllables = (source.choice("bdfgklmnprstvz") + source.choice("aeiou") for _ in range(source.randint(2, 4)))
        unique_names["".join(syllables).capitalize()] = None
    return list(unique_names)


def probe(task: Task) -> list[Figure]:
    with fixture.open_throwaway(task.path / f"graph-{task.size}.db") as app, asyncio.Runner() as loop:
        loop.run(fixture.store(app, generate_facts(task.size)))
        while loop.run(app.call(ListEntities(limit=1))).pending:
            pass
        return _measure_graph(app, loop, task)


def _measure_graph(app: App, loop: asyncio.Runner, task: Task) -> list[Figure]:
    all_names = generate_names(task.size)
    # Query the hub entity, the most frequent names and some rare ones.
    entities = [HUB, *all_names[:10], *all_names[_BATCH // 2 : _BATCH // 2 + 20]][: 5 if task.quick else None]
    around = [ShowGraph(entity=name, depth=_HOPS) for name in entities]
    paths = [FindPath(start=one, end=two) for one, two in itertools.pairwise(entities)]
    rounds = 2 if task.quick else 5
    name = f"graph of {task.size:,} facts"
    size = min(_BATCH, task.size)
    deriving = [loop.run(app.context.database.write(partial(_time_extraction, size))) for _ in range(rounds)]
    return [
        figures.make_figure(
            f"{name}, {_HOPS} hops: p50", "ms", _time_requests(app, loop, around, rounds, 50),
            figures.below(_EXPECTED_MS) if task.size == 10_000 else None,
        ),
        figures.make_figure(f"{name}, {_HOPS} hops: p95", "ms", _time_requests(app, loop, around, rounds, 95)),
        figures.make_figure(f"{name}, path between two: p50", "ms", _time_requests(app, loop, paths, rounds, 50)),
        figures.make_figure(
            f"find the entities of {size} facts: CPU", "ms", deriving,
            figures.below(_EXPECTED_DERIVING_MS) if size == _BATCH else None,
        ),
    ]  # fmt: skip


def _time_requests(
    app: App, loop: asyncio.Runner, requests: Sequence[Request[Any]], rounds: int, percent: int
) -> list[float]:
    percentiles = []
    for _ in range(rounds):
        laps = []
        for request in requests:
            with Lap() as lap:
                loop.run(app.call(request))
            laps.append(lap.wall_ms)
        percentiles.append(figures.percentile(laps, percent))
    return percentiles


def _time_extraction(count: int, tx: Tx) -> float:
    """Remove the entities of the last `count` facts, and return the CPU milliseconds to extract them again."""
    last = [row[0] for row in tx.execute("SELECT id FROM revision ORDER BY id DESC LIMIT ?", (count,))]
    for row_id in last:
        tables.remove(tx, row_id)
    with Lap() as lap:
        tables.derive(tx, last)
    return lap.cpu_ms
