"""Shared parts of the suites: the options, the temporary folder, and running probes in order with progress."""

import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import MappingProxyType

from msgspec import Struct

from cortex.base import limits
from cortex.base.progress import Progress
from cortex.bench import figures
from cortex.bench.figures import Figure, PeerProduct, Task
from cortex.bench.probe_process import measure
from cortex.errors import Invalid, Unavailable

BENCH_SPARE_BYTES = 256 << 20

# Targets for the ratio of a peer's result to Cortex's.
_EXPECTED_TIMES = MappingProxyType({("chromadb", "vectors of 10,000 facts: p50"): figures.at_least(4)})


class Options(Struct, frozen=True, kw_only=True):
    """The benchmark options. Empty size lists use the suite's defaults."""

    suite: str = "memory"
    against: tuple[str, ...] = ()
    baseline: str = ""
    facts: tuple[int, ...] = ()
    entries: tuple[int, ...] = ()
    files: tuple[int, ...] = ()
    users: tuple[int, ...] = ()
    postgres: str = ""
    repository: str = ""
    data: str = ""
    questions: str = ""
    results: str = ""
    conversations: tuple[int, ...] = ()
    sample: int | None = None
    seed: int = 0
    budgets: tuple[int, ...] = ()
    learn: bool = False
    first: int = 0
    labels: str = ""
    agent: str = ""
    plot: str = ""
    only: tuple[str, ...] = ()
    quick: bool = False


class Step(Struct, frozen=True, kw_only=True):
    """One probe to run. `name` labels it in the results if it fails, and `prepares` says that later steps need it."""

    name: str
    probe: str
    size: int = 0
    peer: str = ""
    mode: str = ""
    seconds: int = limits.BENCH_PROBE_SECONDS
    prepares: bool = False


class StepCounter:
    """A progress reporter that counts steps."""

    def __init__(self, progress: Progress, total: int) -> None:
        self._progress = progress
        self._total = total
        self._done = 0

    def step(self) -> None:
        self._done += 1
        self._progress(self._done, self._total, "measurements")


@contextmanager
def make_temporary_folder(needed: int) -> Iterator[Path]:
    """Yield a folder that is deleted afterwards, even on Ctrl-C. Raises Unavailable without `needed` free bytes."""
    needed += BENCH_SPARE_BYTES
    place = tempfile.gettempdir()
    free = shutil.disk_usage(place).free
    if free < needed:
        raise Unavailable(
            f"not enough disk space in {place}: {free >> 20} MiB free, up to {needed >> 20} MiB needed",
            "set TMPDIR to a folder with more space, or measure fewer facts",
        )
    folder = Path(tempfile.mkdtemp(prefix="cortex-benchmark-"))
    try:
        yield folder
    finally:
        # A killed process may take a moment to exit, and can create files until then.
        ends = time.monotonic() + limits.BENCH_STOP_SECONDS
        shutil.rmtree(folder, ignore_errors=True)
        while folder.exists() and time.monotonic() < ends:
            time.sleep(0.05)
            shutil.rmtree(folder, ignore_errors=True)


def select_steps(plan: list[Step], only: tuple[str, ...]) -> list[Step]:
    """Return the steps whose name contains one of the texts, and the steps before them that prepare data."""
    if not only:
        return plan
    chosen: set[int] = set()
    for text in only:
        matches = {index for index, step in enumerate(plan) if text.casefold() in step.name.casefold()}
        if not matches:
            raise Invalid(f"no step matches --only {text!r}", f"the steps are: {'; '.join(step.name for step in plan)}")
        chosen |= matches
    return [step for index, step in enumerate(plan[: max(chosen) + 1]) if index in chosen or step.prepares]


def run_steps(steps: list[Step], folder: Path, counter: StepCounter, *, quick: bool) -> list[Figure]:
    """Run the steps and return their figures. A failed step yields a placeholder with the reason."""
    results: list[Figure] = []
    for step in steps:
        answer = measure(
            Task(
                probe=step.probe,
                folder=str(folder),
                quick=quick,
                size=step.size,
                peer=step.peer,
                mode=step.mode,
                seconds=step.seconds,
            )
        )
        results += [figures.report_failure(step.name, answer.failed)] if answer.failed else answer.figures
        counter.step()
    return results


def run_in_own_folder(steps: list[Step], folder: Path, counter: StepCounter, *, quick: bool) -> list[Figure]:
    """Run the steps in a folder that is then deleted, to free the space for the next peer."""
    folder.mkdir()
    try:
        return run_steps(steps, folder, counter, quick=quick)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def compare_peer(name: str, version: str | None, found: list[Figure], own: list[Figure]) -> PeerProduct:
    if version is None:
        return PeerProduct(name=name, version=None, figures=[], ratios=[], note="not installed")
    known = {figure.name: figure for figure in own}
    ratios = [_compute_ratio(name, figure, known[figure.name]) for figure in found if figure.name in known]
    return PeerProduct(
        name=name, version=version, figures=found, ratios=[ratio for ratio in ratios if ratio is not None]
    )


def _compute_ratio(name: str, theirs: Figure, ours: Figure) -> Figure | None:
    """Return the peer's figure divided by Cortex's, with a range that combines both ranges."""
    if not theirs.value or not theirs.low or not theirs.high or not ours.value or not ours.low or not ours.high:
        return None
    value, *spread = (
        float(f"{a / b:.3g}") for a, b in ((theirs.value, ours.value), (theirs.low, ours.high), (theirs.high, ours.low))
    )
    target = _EXPECTED_TIMES.get((name, theirs.name))
    return Figure(
        name=theirs.name,
        unit="times",
        value=value,
        low=spread[0],
        high=spread[1],
        samples=min(theirs.samples, ours.samples),
        target=target,
        verdict="" if target is None else "met" if target.is_met_by(value) else "missed",
    )
