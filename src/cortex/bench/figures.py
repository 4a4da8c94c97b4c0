"""The exchange with a benchmark worker: its task, and the figures that it measures, each with an optional target."""

import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Literal

from msgspec import Meta, Struct, structs

from cortex.base import limits

Verdict = Literal["met", "missed", "not measured", ""]


class Target(Struct, frozen=True, kw_only=True):
    """A bound that a measurement is expected to meet."""

    bound: Literal["at most", "below", "at least"]
    value: float

    def is_met_by(self, value: float) -> bool:
        match self.bound:
            case "at most":
                return value <= self.value
            case "below":
                return value < self.value
            case "at least":
                return value >= self.value


class Figure(Struct, frozen=True, kw_only=True):
    """One measurement, or the reason why it was skipped."""

    name: str
    unit: str
    value: Annotated[float | None, Meta(description="The median of the samples (the mean in the trust suite).")]
    low: float | None
    high: float | None
    samples: int
    count: Annotated[int | None, Meta(description="For a share, the number counted among the samples.")] = None
    target: Target | None = None
    verdict: Annotated[Verdict, Meta(description="Whether the target is met; empty if there is no target.")] = ""
    note: str = ""
    failed: Annotated[bool, Meta(description="Whether this stands for a step that failed; `note` says why.")] = False


class Machine(Struct, frozen=True, kw_only=True):
    """The machine that ran the benchmark.

    `sync` is the time of one durable 4 KiB write to the benchmark's disk. `loop` is the time of a plain Python loop,
    for comparing runs: the speed of a virtual machine can halve from one hour to the next.
    """

    cortex: str
    python: str
    sqlite: str
    system: str
    cpus: int
    sync: Figure
    loop: Figure


class PeerProduct(Struct, frozen=True, kw_only=True):
    """Another product's results for the same work in the same run. `ratios` divides them by Cortex's results."""

    name: str
    version: Annotated[str | None, Meta(description="The product's version; null if it is not installed.")]
    figures: list[Figure]
    ratios: list[Figure]
    note: str = ""


class AttackRow(Struct, frozen=True, kw_only=True):
    """The findings for one attack on a vote ledger, at one level and with one kind of saved evidence (`memory`).

    `row` is the attack's row in the design's table of attacks. `owner` holds the finding codes of `cortex vote-ledger
    verify`, `facts` those of `cortex ledger verify`, and `outsider` those of `verify.py`, run on the exported bundle
    with a trust file. "-" means that nothing could be exported or that no log was left to check. `outsider` is null for
    saved verification state, which only the owner has.
    """

    row: str
    attack: str
    level: str
    memory: str
    owner: list[str]
    facts: list[str]
    outsider: list[str] | None


class Benchmark(Struct, frozen=True, kw_only=True):
    """The result of one suite."""

    suite: str
    started_at: str
    seconds: float
    machine: Machine
    figures: list[Figure]
    peers: list[PeerProduct]
    attacks: list[AttackRow] = []


def at_most(value: float) -> Target:
    return Target(bound="at most", value=value)


def below(value: float) -> Target:
    return Target(bound="below", value=value)


def choose_target(limit_by_size: Mapping[int, float], size: int) -> Target | None:
    return below(limit_by_size[size]) if size in limit_by_size else None


def at_least(value: float) -> Target:
    return Target(bound="at least", value=value)


def make_figure(name: str, unit: str, samples: Sequence[float], target: Target | None = None, note: str = "") -> Figure:
    return _build_figure(name, unit, statistics.median(samples), samples, target, note)


def make_mean_figure(
    name: str, unit: str, samples: Sequence[float], target: Target | None = None, note: str = ""
) -> Figure:
    if not samples:
        return skip_figure(name, unit, "", target)
    return _build_figure(name, unit, statistics.fmean(samples), samples, target, note)


def make_share(name: str, count: int, total: int, target: Target | None = None, unit: str = "%") -> Figure:
    """Return a count per 100. The figure keeps both numbers, so that several repositories can be added up."""
    if not total:
        return structs.replace(skip_figure(name, unit, "", target), count=0)
    figure = make_figure(name, unit, [100 * count / total], target)
    return structs.replace(figure, count=count, samples=total)


def make_ratio_figure(
    name: str, samples: Sequence[float], baselines: Sequence[float], target: Target | None = None
) -> Figure:
    """Return the median ratio of each round's sample to the baseline of the same round."""
    if not all(baselines):  # Windows counts CPU time in steps of 16 ms.
        return skip_figure(name, "times", "too fast for this system's clock", target)
    ratios = [sample / baseline for sample, baseline in zip(samples, baselines, strict=True)]
    return make_figure(name, "times", ratios, target)


def build_memory_figure(name: str, samples_mib: Sequence[float | None], target: Target | None = None) -> Figure:
    """Return the median memory use. A sample is None if the system does not report memory."""
    reported = [sample for sample in samples_mib if sample is not None]
    if not reported:
        return skip_figure(name, "MiB", "this system does not report it", target)
    return make_figure(name, "MiB", reported, target)


def _build_figure(
    name: str, unit: str, value: float, samples: Sequence[float], target: Target | None, note: str
) -> Figure:
    return Figure(
        name=name,
        unit=unit,
        value=_round_value(value),
        low=_round_value(min(samples)),
        high=_round_value(max(samples)),
        samples=len(samples),
        target=target,
        verdict="" if target is None else "met" if target.is_met_by(value) else "missed",
        note=note,
    )


def skip_figure(name: str, unit: str, why: str, target: Target | None = None) -> Figure:
    return Figure(
        name=name,
        unit=unit,
        value=None,
        low=None,
        high=None,
        samples=0,
        target=target,
        verdict="not measured",
        note=why,
    )


def report_failure(step: str, why: str) -> Figure:
    return structs.replace(skip_figure(step, "", why), failed=True)


def percentile(samples: Sequence[float], percent: int) -> float:
    """Return the nearest-rank percentile."""
    ordered = sorted(samples)
    return ordered[max(0, -(-len(ordered) * percent // 100) - 1)]


def _round_value(value: float) -> float:
    """Round to four significant digits, because more would overstate the precision."""
    return float(f"{value:.4g}")


class Task(Struct, frozen=True, kw_only=True):
    """A probe to run, and its time limit.

    `size` is the number of facts or entries, `peer` is another product's name or the folder of another Cortex, and
    `mode` is the search mode or scenario. Unused fields are empty.
    """

    probe: str
    folder: str
    quick: bool
    size: int = 0
    peer: str = ""
    mode: str = ""
    seconds: int = limits.BENCH_PROBE_SECONDS

    @property
    def path(self) -> Path:
        return Path(self.folder)


class Answer(Struct, frozen=True, kw_only=True):
    """A probe's figures, or a one-sentence reason why it failed."""

    figures: list[Figure] = []
    failed: str = ""
