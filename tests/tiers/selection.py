"""Choose the groups that `.ci/run` runs, and give the reason for each choice."""

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from tests.tiers import durations, passes
from tests.tiers.groups import CORE, Groups

TURNS = 5


@dataclass(frozen=True)
class Choice:
    """Whether a group runs, and why."""

    runs: bool
    reason: str


def divide_evenly(seconds: Mapping[str, float], count: int) -> dict[str, int]:
    """Assign each name to one of `count` shares, so that the shares take about the same time."""
    totals = [0.0] * count
    shares = {}
    for name in sorted(seconds, key=lambda name: (-seconds[name], name)):
        shares[name] = totals.index(min(totals))
        totals[shares[name]] += seconds[name]
    return shares


def assign_turns(groups: Groups) -> dict[str, int]:
    seconds = {group.name: 0.0 for group in groups.heavy}
    for file, entry in durations.read_record(groups.root).items():
        name = groups.find_group(file).name
        if name != CORE:
            seconds[name] += sum(entry.slow.values())
    return divide_evenly(seconds, TURNS)


def find_turn(root: Path, history: passes.History) -> int:
    """Return this run's turn. A new machine has no history, so it uses a number that differs from run to run."""
    if history.turn is not None:
        return history.turn
    number = os.environ.get("GITHUB_RUN_NUMBER") or passes.run_git(root, "rev-list", "--count", "HEAD") or "0"
    return int(number) % TURNS


def advance_rotation(root: Path) -> None:
    history = passes.read_history()
    history.turn = (find_turn(root, history) + 1) % TURNS
    passes.save_history(history)


def choose_groups(groups: Groups) -> dict[str, Choice]:
    history = passes.read_history()
    turn = find_turn(groups.root, history)
    turns = assign_turns(groups)
    choices = {CORE: Choice(runs=True, reason="it always runs")}
    for name, choice in _choose_by_inputs(groups, history).items():
        if name in history.failed:
            choices[name] = Choice(runs=True, reason="it failed in its last run")
        elif not choice.runs and turns[name] == turn:
            choices[name] = Choice(runs=True, reason=f"it has this turn of the rotation ({turn + 1} of {TURNS})")
        else:
            choices[name] = choice
    return choices


def _choose_by_inputs(groups: Groups, history: passes.History) -> dict[str, Choice]:
    current = passes.snapshot_worktree(groups.root)
    if current is None:
        return {group.name: Choice(runs=True, reason="git cannot list the files") for group in groups.heavy}
    inputs = passes.Inputs(groups)
    passed = {commit: passes.snapshot_commit(groups.root, commit) for commit in passes.list_passed_commits(groups.root)}
    choices = {}
    for group in groups.heavy:
        if inputs.digest(group.name, current) in history.passed.get(group.name, ()):
            choices[group.name] = Choice(runs=False, reason="it has passed on this machine with the same inputs")
        else:
            changes = {
                commit: inputs.list_changes(group.name, snapshot, current)
                for commit, snapshot in passed.items()
                if snapshot
            }
            choices[group.name] = _choose_by_changes(inputs, changes)
    return choices


def _choose_by_changes(inputs: passes.Inputs, changes: dict[str, list[str]]) -> Choice:
    if not changes:
        return Choice(runs=True, reason="git has no earlier commit that is known to have passed")
    commit, paths = min(changes.items(), key=lambda item: len(item[1]))
    if not paths:
        return Choice(runs=False, reason=f"its inputs are the same as in {commit[:8]}")
    reason = f"{paths[0]} has changed since {commit[:8]}"
    if not inputs.is_claimed(paths[0]):
        reason += ", and can affect any group"
    if paths[1:]:
        reason += f" (and {len(paths) - 1} more)"
    return Choice(runs=True, reason=reason)
