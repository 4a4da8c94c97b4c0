"""The runner of the `notes` suite. It reads the history once, and each probe scores it in a temporary home."""

import time
from pathlib import Path

import msgspec
from msgspec import structs

from cortex.base import limits, times
from cortex.base.progress import Progress
from cortex.bench import figures, machine
from cortex.bench.figures import Benchmark, Figure, Target
from cortex.bench.notes.history import NoteHistory, read_history
from cortex.bench.probe_process import measure
from cortex.bench.steps import Options, StepCounter, make_temporary_folder
from cortex.bench.task import Task
from cortex.errors import Invalid, Unavailable

BENCH_NOTES_SECONDS = 3_600

_HISTORY_FILE = "history.json"
# Each probe gets the clone's path as its `mode`.
_PROBES = ("note links", "note flags")


def run(options: Options, progress: Progress) -> Benchmark:
    """Score the clone `options.data`. Raises Invalid if it cannot be scored, and Unavailable if a probe fails."""
    if not options.data:
        raise Invalid("the notes suite needs a repository", "pass a clone that has agent notes with --data")
    started_at = times.now()
    started = time.monotonic()
    clone = Path(options.data).resolve()
    history = read_history(clone)
    counter = StepCounter(progress, len(_PROBES))
    results = []
    with make_temporary_folder(limits.BENCH_FACT_BYTES * len(history.notes)) as folder:
        described = machine.describe(folder, quick=True)
        (folder / _HISTORY_FILE).write_bytes(msgspec.json.encode(history))
        for probe in _PROBES:
            answer = measure(
                Task(probe=probe, folder=str(folder), quick=options.quick, mode=str(clone), seconds=BENCH_NOTES_SECONDS)
            )
            if answer.failed:
                raise Unavailable(f"cannot score the notes: {answer.failed}")
            results += answer.figures
            counter.step()
    seconds = round(time.monotonic() - started, 1)
    return Benchmark(
        suite=options.suite, started_at=started_at, seconds=seconds, machine=described, figures=results, peers=[]
    )


def load_history(task: Task) -> NoteHistory:
    return msgspec.json.decode((task.path / _HISTORY_FILE).read_bytes(), type=NoteHistory)


def make_share(name: str, count: int, total: int, target: Target | None = None, unit: str = "%") -> Figure:
    """Return a count per 100. The figure keeps both numbers, so that several repositories can be added up."""
    if not total:
        return structs.replace(figures.skip_figure(name, unit, "", target), count=0)
    figure = figures.make_figure(name, unit, [100 * count / total], target)
    return structs.replace(figure, count=count, samples=total)
