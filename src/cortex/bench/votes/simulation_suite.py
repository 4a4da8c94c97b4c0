"""The `trust` suite, which simulates how often the voting rules reach a wrong verdict. Each scenario is one probe."""

from collections.abc import Callable, Sequence
from pathlib import Path
from types import MappingProxyType

import msgspec

from cortex.bench import figures
from cortex.bench.figures import Figure, Target, Task
from cortex.bench.votes import scenarios, simulation
from cortex.bench.votes.simulation import SimulatedRun, Verdicts

_BARS = MappingProxyType({"decided": figures.at_most(2.5), "targets": figures.at_most(8)})
_TAKEN_OVER = 0.5

# The measures shown for a scenario, with their column headings: first for the weighted rule, then the linear rule.
COLUMNS = MappingProxyType(
    {
        "wrong of the decided": "decided",
        "wrong of all": "all",
        "wrong of the targets": "targets",
        "wrong of the decided targets": "decided targets",
        "undecided": "undecided",
        "taken over": "taken over",
        "linear rule, wrong of the decided": "linear: decided",
        "linear rule, wrong of the targets": "linear: targets",
        "linear rule, undecided": "linear: undecided",
    }
)

Share = Callable[[Verdicts], tuple[int, int]]


def probe(task: Task) -> list[Figure]:
    """Run the scenario `task.mode` with every seed, and save the results for plotting."""
    chosen = scenarios.list_scenarios(quick=task.quick)[task.mode]
    seeds, facts = choose_sizes(quick=task.quick)
    runs = [simulation.simulate(chosen, seed, facts) for seed in range(seeds)]
    locate_runs_file(task.path, task.mode).write_bytes(msgspec.json.encode(runs))
    return _summarize_runs(chosen, runs)


def choose_sizes(*, quick: bool) -> tuple[int, int]:
    """Return the number of runs per scenario, and the number of facts per run."""
    if quick:
        return scenarios.SEEDS_QUICK, scenarios.FACTS_QUICK
    return scenarios.SEEDS, scenarios.FACTS


def locate_runs_file(folder: Path, key: str) -> Path:
    return folder / f"runs {key}.json"


def _summarize_runs(chosen: scenarios.Scenario, runs: Sequence[SimulatedRun]) -> list[Figure]:
    weighted = [run.weighted for run in runs]
    linear = [run.linear for run in runs]
    shares: list[tuple[str, list[Verdicts], Share, Target | None]] = [
        (
            "wrong of the decided",
            weighted,
            _count_wrong_of_decided,
            _BARS["decided"] if chosen.bar == "decided" else None,
        ),
        ("wrong of all", weighted, _count_wrong_of_all, None),
        ("undecided", weighted, _count_undecided, None),
    ]
    targeted = bool(runs[0].weighted.targets) and not chosen.everywhere and (chosen.liars or chosen.identities)
    if targeted:
        shares += [
            (
                "wrong of the targets",
                weighted,
                _count_wrong_of_targets,
                _BARS["targets"] if chosen.bar == "targets" else None,
            ),
            ("wrong of the decided targets", weighted, _count_wrong_of_decided_targets, None),
        ]
    shares += [
        ("linear rule, wrong of the decided", linear, _count_wrong_of_decided, None),
        ("linear rule, undecided", linear, _count_undecided, None),
    ]
    if targeted:
        shares.append(("linear rule, wrong of the targets", linear, _count_wrong_of_targets, None))
    results = [_average_share(f"{chosen.name}: {what}", among, share, target) for what, among, share, target in shares]
    return [*results, _count_takeovers(chosen, weighted)] if chosen.liars or chosen.identities else results


def _average_share(name: str, among: list[Verdicts], share: Share, target: Target | None) -> Figure:
    """Return the mean percentage over the runs, ignoring runs whose denominator is zero."""
    parts = [share(one) for one in among]
    percents = [100 * part / whole for part, whole in parts if whole]
    if not percents:
        return figures.skip_figure(name, "%", "no run had any such facts", target)
    return figures.make_mean_figure(name, "%", percents, target)


def _count_takeovers(chosen: scenarios.Scenario, weighted: list[Verdicts]) -> Figure:
    """Count the runs in which most attacked facts ended with the verdict that the attackers wanted."""
    lost = sum(one.targets_wrong > _TAKEN_OVER * one.targets for one in weighted)
    return figures.make_figure(f"{chosen.name}: taken over", f"of {len(weighted)} runs", [lost])


def _count_wrong_of_decided(verdicts: Verdicts) -> tuple[int, int]:
    return verdicts.wrong, verdicts.decided


def _count_wrong_of_all(verdicts: Verdicts) -> tuple[int, int]:
    return verdicts.wrong, verdicts.facts


def _count_undecided(verdicts: Verdicts) -> tuple[int, int]:
    return verdicts.facts - verdicts.decided, verdicts.facts


def _count_wrong_of_targets(verdicts: Verdicts) -> tuple[int, int]:
    return verdicts.targets_wrong, verdicts.targets


def _count_wrong_of_decided_targets(verdicts: Verdicts) -> tuple[int, int]:
    return verdicts.targets_wrong, verdicts.targets_decided
