"""The runner of the `notes` suite. It scores the history of the notes, or their delivery for a file of questions."""

import time
from pathlib import Path

import msgspec

from cortex.base import limits, times
from cortex.base.progress import Progress
from cortex.bench import machine
from cortex.bench.figures import Benchmark, Figure
from cortex.bench.notes import delivery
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
    if options.results and not options.questions:
        raise Invalid("the notes suite accepts --results only with --questions", "pass a file of questions")
    started_at = times.now()
    started = time.monotonic()
    history = None if options.questions else read_history(Path(options.data).resolve())
    with make_temporary_folder(limits.BENCH_FACT_BYTES * len(history.notes) if history else 0) as folder:
        described = machine.describe(folder, quick=True)
        if history is None:
            results = delivery.score_delivery(options, folder.resolve(), progress)
        else:
            results = _score_history(history, options, folder, progress)
    seconds = round(time.monotonic() - started, 1)
    return Benchmark(
        suite=options.suite, started_at=started_at, seconds=seconds, machine=described, figures=results, peers=[]
    )


def _score_history(history: NoteHistory, options: Options, folder: Path, progress: Progress) -> list[Figure]:
    clone = Path(options.data).resolve()
    counter = StepCounter(progress, len(_PROBES))
    (folder / _HISTORY_FILE).write_bytes(msgspec.json.encode(history))
    results = []
    for probe in _PROBES:
        answer = measure(
            Task(probe=probe, folder=str(folder), quick=options.quick, mode=str(clone), seconds=BENCH_NOTES_SECONDS)
        )
        if answer.failed:
            raise Unavailable(f"cannot score the notes: {answer.failed}")
        results += answer.figures
        counter.step()
    return results


def load_history(task: Task) -> NoteHistory:
    return msgspec.json.decode((task.path / _HISTORY_FILE).read_bytes(), type=NoteHistory)
