"""The matplotlib plot for the `trust` suite, which shows reputations over time and wrong verdicts."""

import importlib
import os
from collections.abc import Sequence
from pathlib import Path
from types import MappingProxyType
from typing import Any

import msgspec

from cortex.bench.figures import Figure, Task
from cortex.bench.memory import peers
from cortex.bench.votes import scenarios, simulation_suite
from cortex.bench.votes.simulation import SimulatedRun
from cortex.errors import Invalid, Unavailable, advise_extra

FORMATS = ("svg", "png")

_GROUPS = MappingProxyType(
    {
        "honest": ("honest agents", "tab:green"),
        "liar": ("liars", "tab:red"),
        "identity": ("identities", "tab:purple"),
    }
)
_OVER_TIME = ("liars on each target, mixed", "many camouflaged", "truthful")
_DOTS_PER_INCH = 120


def choose_format(target: Path) -> str:
    """Return the format for a file name. Raises Invalid if it is unsupported, Unavailable without matplotlib."""
    extension = target.suffix.removeprefix(".").lower()
    if extension not in FORMATS:
        raise Invalid(f"unsupported plot format: {target.name}", "use a name that ends in .svg or .png")
    if peers.find_version("matplotlib") is None:
        raise Unavailable("cannot plot: matplotlib is not installed", advise_extra("plots"))
    return extension


def locate_plot_file(folder: Path) -> Path:
    return folder / "plot"


def probe(task: Task) -> list[Figure]:
    # Put matplotlib's font cache in the temporary folder, so that it is deleted too.
    os.environ["MPLCONFIGDIR"] = str(task.path)
    matplotlib = importlib.import_module("matplotlib")
    drawing = importlib.import_module("matplotlib.figure")
    # With a fixed salt for SVG element ids and no date, the same runs give identical bytes.
    matplotlib.rcParams["svg.hashsalt"] = "cortex"
    page = drawing.Figure(figsize=(14, 11), layout="constrained")
    above, below = page.subfigures(2, 1, height_ratios=(1, 1.4))
    chosen = scenarios.list_scenarios(quick=task.quick)
    paths = {key: simulation_suite.locate_runs_file(task.path, key) for key in chosen}
    runs = {
        key: msgspec.json.decode(path.read_bytes(), type=list[SimulatedRun])
        for key, path in paths.items()
        if path.exists()
    }
    panels = above.subplots(1, len(_OVER_TIME), sharey=True)
    for panel, key in zip(panels, _OVER_TIME, strict=True):
        _plot_reputations(panel, chosen[key].name, runs.get(key, []))
    panels[0].set_ylabel("reputation, mean of a group")
    _plot_wrong_verdicts(below.subplots(), runs)
    options = {"metadata": {"Date": None}} if task.mode == "svg" else {"metadata": {"Software": None}}
    page.savefig(locate_plot_file(task.path), format=task.mode, dpi=_DOTS_PER_INCH, **options)
    return []


def _plot_reputations(panel: Any, name: str, runs: Sequence[SimulatedRun]) -> None:
    """Draw each group's mean reputation over the runs, in a band from the lowest to the highest."""
    panel.set_title(name.replace(", ", ",\n"), fontsize=9)
    panel.set_xlabel("day")
    panel.set_ylim(0, 1)
    groups = runs[0].history[0].means if runs else {}
    for group in groups:
        label, colour = _GROUPS[group]
        snapshots = list(zip(*(run.history for run in runs), strict=False))
        days = [each[0].day for each in snapshots]
        values = [[look.means[group] for look in each] for each in snapshots]
        low = [min(each) for each in values]
        high = [max(each) for each in values]
        panel.plot(days, [sum(each) / len(each) for each in values], color=colour, label=label)
        panel.fill_between(days, low, high, color=colour, alpha=0.2)
    if groups:
        panel.legend(loc="best", fontsize=8)


def _plot_wrong_verdicts(panel: Any, runs: dict[str, list[SimulatedRun]]) -> None:
    """Draw a pair of bars for each scenario, with whiskers from the lowest run to the highest."""
    shown = {key: scenario_runs for key, scenario_runs in runs.items() if scenario_runs}
    for offset, rule, colour in ((-0.2, "weighted", "tab:blue"), (0.2, "linear", "tab:orange")):
        places = []
        means = []
        whiskers = []
        for place, scenario_runs in enumerate(shown.values()):
            verdicts = [getattr(run, rule) for run in scenario_runs]
            percents = [100 * one.wrong / one.decided for one in verdicts if one.decided]
            if percents:
                mean = sum(percents) / len(percents)
                places.append(place + offset)
                means.append(mean)
                whiskers.append((mean - min(percents), max(percents) - mean))
        low, high = ([each[side] for each in whiskers] for side in (0, 1))
        panel.barh(places, means, height=0.38, xerr=(low, high), color=colour, label=f"{rule} rule", capsize=2)
    panel.set_yticks(range(len(shown)), [scenario_runs[0].scenario for scenario_runs in shown.values()], fontsize=8)
    panel.invert_yaxis()
    panel.set_xlabel("wrong verdicts, % of the decided facts")
    panel.legend(loc="upper right", fontsize=8)
