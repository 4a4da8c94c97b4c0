"""The cost of subscribing to a project, against importing the same facts from a file, and of a refresh."""

import asyncio
import json
from pathlib import Path
from tempfile import TemporaryDirectory

from cortex.bench import corpus, figures, fixture, process_tree
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.bench.node import node_process
from cortex.documents.imports.import_files import ImportFiles
from cortex.errors import Unavailable
from cortex.sync.ops.subscriptions.operations import Subscribe
from cortex.trust.ops.people.api_keys import CreateKey

ROUNDS = 3
TARGET_RATIO = 3
_PROJECT = "handbook"
_IDLE_SECONDS = 0.2


def probe(task: Task) -> list[Figure]:
    """Measure without an embedder. The CPU time of a subscription includes that of its publisher."""
    rounds = []
    for _ in range(1 if task.quick else ROUNDS):
        with TemporaryDirectory(dir=task.path) as folder:
            rounds.append(_run_round(Path(folder), task.size))
    imports, subscriptions, refreshes = zip(*rounds, strict=True)
    name = f"subscribe to {task.size:,} facts"
    target = figures.at_most(TARGET_RATIO)
    results = []
    for clock, field in (("CPU", "cpu_ms"), ("wall", "wall_ms")):
        imported_ms = [getattr(lap, field) for lap in imports]
        subscribed_ms = [getattr(lap, field) for lap in subscriptions]
        refreshed_ms = [getattr(lap, field) for lap in refreshes]
        results += [
            figures.make_figure(f"{name}: {clock}", "ms", subscribed_ms),
            figures.make_ratio_figure(f"{name}, against their import: {clock}", subscribed_ms, imported_ms, target),
            figures.make_figure(f"refresh {task.size:,} unchanged facts: {clock}", "ms", refreshed_ms),
        ]
    return results


def _run_round(folder: Path, count: int) -> tuple[Lap, Lap, Lap]:
    """Import the facts into a new publisher, subscribe to it from a new database, and refresh the copy."""
    source = folder / "facts.jsonl"
    lines = (json.dumps({"content": text.content}) for text in corpus.generate_facts(count))
    source.write_text("\n".join(lines), encoding="utf-8")
    publisher = folder / "publisher.db"
    with fixture.open_throwaway(publisher) as app:
        key = asyncio.run(app.call(CreateKey(name="subscriber", projects=[_PROJECT]))).secret
        with Lap() as imported:
            stored = asyncio.run(app.call(ImportFiles(paths=[str(source)], project=_PROJECT))).stored
    with (
        node_process.run_command(publisher, "serve", "--port", "0", embedding=False, is_pinned=False) as process,
        fixture.open_throwaway(folder / "subscriber.db") as app,
    ):
        assert process.stdout is not None
        request = Subscribe(url=process.stdout.readline().decode().strip(), name=_PROJECT, key=key, yes=True)
        process_tree.wait_until_idle(_IDLE_SECONDS)  # A new server verifies its ledger.
        with process_tree.ServerLap(process.pid) as subscribed:
            asyncio.run(app.call(request))
        with process_tree.ServerLap(process.pid) as refreshed:
            result = asyncio.run(app.call(request))
    if result.subscription.facts != stored or result.changes.added:
        raise Unavailable(f"the subscription did not copy all {stored:,} facts at once: {result.subscription.error}")
    return imported, subscribed, refreshed
