"""Code query latency by project size: in a fresh clone, when warm, after an edit, and in a second worktree."""

import statistics
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from cortex.bench import figures
from cortex.bench.clock import Lap
from cortex.bench.code.fixture import SampledFunction, ScratchClone, open_clone, run_git
from cortex.bench.figures import Figure, Target, at_most, make_figure
from cortex.bench.task import Task
from cortex.code.answers.results import CallReport
from cortex.errors import Unavailable

_PROMISED_FILES = 1_500
_CHANGED_FILES = 20
_IMPACT_QUESTIONS = 40
_GREP_QUESTIONS = 20
_COMMAND_RUNS = 5
_MILLION = 1_000_000
# The time budget for the first query in a second worktree: a multiple of `git status`, plus a fixed time.
_STATUS_FACTOR, _SECOND_WORKTREE_EXTRA_MS = 1.5, 1_000

_NEW_CALLER = "added_by_benchmark"
_CALLER_SOURCES = {
    "python": "\n\ndef {caller}():\n    return {callee}()\n",
    "typescript": "\nfunction {caller}() {{ return {callee}(); }}\n",
    "javascript": "\nfunction {caller}() {{ return {callee}(); }}\n",
}

_FIRST_ANSWER, _UNITS, _DISK = "first answer in a fresh clone", "units", "index on disk"
_ANSWER_SIZE = "callers, edges in an answer: p95"


def probe(task: Task) -> list[Figure]:
    """Measure one project, through the command line and the Python interface."""
    with open_clone(task) as clone:
        results = [
            *_measure_first_answer(clone),
            *_measure_queries("callers", clone.memory.code_callers, clone.functions, at_most(100), at_most(100)),
            *_measure_queries(
                "impact", clone.memory.code_impact, clone.functions[:_IMPACT_QUESTIONS], None, at_most(300)
            ),
            *_measure_commands(clone, 1 if task.quick else _COMMAND_RUNS),
            *_measure_edits(clone),
            *_measure_second_worktree(clone),
        ]
    values = {figure.name: figure.value for figure in results}
    (task.path / f"answers-{task.size}.json").write_bytes(msgspec.json.encode(values))
    return [msgspec.structs.replace(figure, name=f"{clone.label}, {figure.name}") for figure in results]


def compare_sizes(task: Task) -> list[Figure]:
    """Compare the largest measured project with the smallest, and extrapolate linearly to a million symbols."""
    runs = {
        int(path.stem.removeprefix("answers-")): msgspec.json.decode(path.read_bytes(), type=dict[str, float])
        for path in task.path.glob("answers-*.json")
    }
    if len(runs) < 2:
        raise Unavailable("fewer than two sizes were measured")
    small, large = runs[min(runs)], runs[max(runs)]
    targets = {
        _FIRST_ANSWER: at_most(max(runs) / min(runs)),
        **{f"callers, {state}: {rank}": at_most(2) for state in ("first asked", "warm") for rank in ("p50", "p95")},
        "edit to answer: p50": at_most(2),
    }
    label, scale = f"{max(runs):,} against {min(runs):,} files", _MILLION / large[_UNITS]
    return [
        *(make_figure(f"{label}, {name}", "times", [large[name] / small[name]], aim) for name, aim in targets.items()),
        # Larger results explain part of the slowdown, because a common name has more possible callers.
        make_figure(f"{label}, {_ANSWER_SIZE}", "times", [large[_ANSWER_SIZE] / max(small[_ANSWER_SIZE], 1)]),
        make_figure(f"a million units, extrapolated: {_FIRST_ANSWER}", "s", [large[_FIRST_ANSWER] * scale]),
        make_figure(f"a million units, extrapolated: {_DISK}", "MB", [large[_DISK] * scale]),
    ]


def _measure_first_answer(clone: ScratchClone) -> list[Figure]:
    with Lap() as lap:
        output = clone.run_cortex("code", "callers", clone.functions[-1].qualified_name, "--json")
    if msgspec.json.decode(output, type=CallReport).tree.pending:
        raise Unavailable("the first query returned before the index was complete")
    status = clone.memory.code_status()
    if not status.in_worker:
        raise Unavailable("the code worker could not be started")
    target = at_most(20) if status.source_files <= _PROMISED_FILES else None
    return [
        make_figure("source", "lines", [status.lines]),
        make_figure(_UNITS, "", [status.units]),
        make_figure(_FIRST_ANSWER, "s", [lap.wall_ms / 1e3], target),
    ]


def _measure_queries(
    name: str,
    ask: Callable[[str], CallReport],
    functions: Sequence[SampledFunction],
    first_target: Target | None,
    warm_target: Target,
) -> list[Figure]:
    """Query every function twice: once cold and once warm."""
    results, partial = [], 0
    for state, target in (("first asked", first_target), ("warm", warm_target)):
        walls, edges = [], []
        for function in functions:
            with Lap() as lap:
                report = ask(function.address)
            partial += report.partial
            walls.append(lap.wall_ms)
            edges.append(sum(msgspec.structs.astuple(report.edges)))
        results.append(make_figure(f"{name}, {state}: p50", "ms", walls))
        results.append(make_figure(f"{name}, {state}: p95", "ms", [figures.percentile(walls, 95)], target))
    return [
        *results,
        make_figure(f"{name}, edges in an answer: p95", "", [figures.percentile(edges, 95)]),
        make_figure(f"{name}: partial", "answers", [partial], at_most(0)),
    ]


def _measure_commands(clone: ScratchClone, runs: int) -> list[Figure]:
    """Time the whole command, including process start-up, and the `git grep` that an agent would run instead."""
    ours, grep = [], []
    for function in clone.functions[:runs]:
        with Lap() as lap:
            clone.run_cortex("code", "callers", function.address)
        ours.append(lap.wall_ms)
    for function in clone.functions[:_GREP_QUESTIONS]:
        with Lap() as lap:
            run_git(clone.root, "grep", "-nwF", "-e", function.qualified_name.rpartition(".")[2])
        grep.append(lap.wall_ms)
    return [make_figure("callers as a command: p50", "ms", ours), make_figure("git grep of the name: p50", "ms", grep)]


def _measure_edits(clone: ScratchClone) -> list[Figure]:
    walls = []
    for function in clone.functions[:_CHANGED_FILES]:
        _edit_function(clone.root, function)
        walls.append(_time_answer_after_edit(clone, clone.root, function))
    return [
        make_figure("edit to answer: p50", "ms", walls, at_most(100)),
        make_figure("edit to answer: p95", "ms", [figures.percentile(walls, 95)]),
    ]


def _measure_second_worktree(clone: ScratchClone) -> list[Figure]:
    """Time the first command in a new worktree with edits, and compare it with `git status` there."""
    before_mb = clone.measure_disk_mb()
    clone.memory.code_callers(clone.functions[0].address)  # Restart the worker.
    worktree, changed = clone.add_worktree("second"), clone.functions[-_CHANGED_FILES:]
    for function in changed:
        _edit_function(worktree, function)
    with Lap() as lap:
        output = clone.run_cortex("code", "callers", changed[0].address, "--tree", str(worktree), "--json")
    _check_edit_is_shown(msgspec.json.decode(output, type=CallReport), changed[0])
    more_mb = clone.measure_disk_mb() - before_mb
    status_ms = _time_git_status(worktree)
    target = at_most(round(_STATUS_FACTOR * statistics.median(status_ms) + _SECOND_WORKTREE_EXTRA_MS))
    return [
        make_figure(_DISK, "MB", [before_mb]),
        make_figure("second worktree: first answer", "ms", [lap.wall_ms], target),
        make_figure("second worktree: git status", "ms", status_ms),
        make_figure("second worktree: more on disk", "MB", [more_mb], at_most(2)),
    ]


def _time_git_status(root: Path) -> list[float]:
    """Time `git status`. Skip its first run, which rereads the checked-out files and would favour Cortex."""
    walls = []
    for _ in range(1 + _COMMAND_RUNS):
        with Lap() as lap:
            run_git(root, "status", "--porcelain")
        walls.append(lap.wall_ms)
    return walls[1:]


def _write_new_caller(function: SampledFunction) -> str:
    """Return source code that calls a top-level function, or "" for a method or an unsupported language."""
    template = "" if "." in function.qualified_name else _CALLER_SOURCES.get(function.language, "")
    return template.format(caller=_NEW_CALLER, callee=function.qualified_name)


def _edit_function(root: Path, function: SampledFunction) -> None:
    """Move a function down by one line, and add a caller if possible."""
    file = root / function.path
    lines = file.read_bytes().split(b"\n")
    lines.insert(function.line - 1, b"")
    file.write_bytes(b"\n".join(lines) + _write_new_caller(function).encode())


def _time_answer_after_edit(clone: ScratchClone, root: Path, function: SampledFunction) -> float:
    """Time a callers query for an edited function, in ms. Raises Unavailable if the result misses the edit."""
    with Lap() as lap:
        report: CallReport = clone.memory.code_callers(function.address, tree=str(root))
    _check_edit_is_shown(report, function)
    return lap.wall_ms


def _check_edit_is_shown(report: CallReport, function: SampledFunction) -> None:
    has_moved = any(unit.line == function.line + 1 for unit in report.units)
    has_caller = report.omitted or any(caller.name == _NEW_CALLER for caller in report.callers or ())
    if not has_moved or (_write_new_caller(function) and not has_caller):
        raise Unavailable(f"the result for {function.address} does not reflect its edit")
