"""Code query latency by project size: in a fresh clone, when warm, after an edit, and in a second worktree."""

import statistics
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, chdir
from itertools import pairwise
from pathlib import Path

import msgspec

from cortex import settings
from cortex.base.system.daemon import launch
from cortex.bench import clock, figures
from cortex.bench.clock import Lap
from cortex.bench.code.fixture import SampledFunction, ScratchClone, open_clone_in, run_git
from cortex.bench.figures import Figure, Target, Task, at_most, build_memory_figure, make_figure
from cortex.code.answers.results import CallReport
from cortex.code.worker.files import WorkerFiles
from cortex.errors import Unavailable

_PROMISED_FILES = 1_500
_CHANGED_FILES = 20
_IMPACT_QUESTIONS = 40
_GREP_QUESTIONS = 20
_COMMAND_RUNS = 5
_COMPARED_ROUNDS = 3
# How much slower the p95 of a first page of callers may be in the larger project.
_P95_RATIO_MAX = 5
_SEARCHES = ("validate an invoice", "send the refund to a customer", "return the total amount", "load", "parse a token")
# The time budget for the first query in a second worktree: a multiple of `git status`, plus a fixed time.
_STATUS_FACTOR = 1.5
_SECOND_WORKTREE_EXTRA_MS = 1_000

_NEW_CALLER = "added_by_benchmark"
_CALLER_SOURCES = {
    "python": "\n\ndef {caller}():\n    return {callee}()\n",
    "typescript": "\nfunction {caller}() {{ return {callee}(); }}\n",
    "javascript": "\nfunction {caller}() {{ return {callee}(); }}\n",
}

_FIRST_ANSWER = "first answer in a fresh clone"
_UNITS = "units"
_DISK = "index on disk"
_ANSWER_SIZE = "callers, edges in an answer: p95"


def probe(task: Task) -> list[Figure]:
    """Measure one project, through the command line and the Python interface."""
    with _open_kept_clone(task, task.size) as clone:
        gauge = WorkerGauge(clone)
        results = [
            *_measure_first_answer(clone),
            gauge.read_peak("indexing"),
            *_measure_queries("callers", clone.memory.code_callers, clone.functions, at_most(100), at_most(100)),
            *_measure_queries(
                "impact", clone.memory.code_impact, clone.functions[:_IMPACT_QUESTIONS], None, at_most(300)
            ),
            *_measure_commands(clone, 1 if task.quick else _COMMAND_RUNS),
            *_measure_edits(clone),
            gauge.read_peak("queries and edits"),
            *_measure_second_worktree(clone),
            gauge.read_peak("a second worktree"),
            *_measure_searches(clone),
            gauge.read_peak("searches"),
            gauge.count_restarts(),
        ]
    values = {figure.name: figure.value for figure in results if figure.value is not None}
    (task.path / f"answers-{task.size}.json").write_bytes(msgspec.json.encode(values))
    return [msgspec.structs.replace(figure, name=f"{clone.label}, {figure.name}") for figure in results]


def compare_sizes(task: Task) -> list[Figure]:
    """Compare each measured project with the next smaller one."""
    runs = {
        int(path.stem.removeprefix("answers-")): msgspec.json.decode(path.read_bytes(), type=dict[str, float])
        for path in task.path.glob("answers-*.json")
    }
    if len(runs) < 2:
        raise Unavailable("fewer than two sizes were measured")
    results = []
    for fewer, more in pairwise(sorted(runs)):
        targets = {
            _FIRST_ANSWER: at_most(round(more / fewer, 2)),
            "callers, first asked: p50": at_most(2),
            "callers, first asked: p95": at_most(_P95_RATIO_MAX),
            "edit to answer: p50": at_most(2),
        }
        small = runs[fewer]
        large = runs[more]
        ratios = [
            *(make_figure(name, "times", [large[name] / small[name]], target) for name, target in targets.items()),
            *_compare_warm_callers(task, fewer, more),
            # Larger results explain part of the slowdown, because a common name has more possible callers.
            make_figure(_ANSWER_SIZE, "times", [large[_ANSWER_SIZE] / max(small[_ANSWER_SIZE], 1)]),
        ]
        label = f"{more:,} against {fewer:,} files"
        results += [msgspec.structs.replace(figure, name=f"{label}, {figure.name}") for figure in ratios]
    return results


def _open_kept_clone(task: Task, size: int) -> AbstractContextManager[ScratchClone]:
    return open_clone_in(msgspec.structs.replace(task, size=size), task.path / f"clone-{size}")


def _compare_warm_callers(task: Task, fewer: int, more: int) -> list[Figure]:
    """Query two projects in turn, so that a change in the machine's speed affects both alike."""
    with _open_kept_clone(task, fewer) as small, _open_kept_clone(task, more) as large:
        _time_in_turn(small, large)  # Fill the caches.
        rounds = [_time_in_turn(small, large) for _ in range(_COMPARED_ROUNDS)]
    return [
        figures.make_ratio_figure(
            f"callers, warm: p{percent}",
            [figures.percentile(walls, percent) for _, walls in rounds],
            [figures.percentile(walls, percent) for walls, _ in rounds],
            at_most(ratio_max),
        )
        for percent, ratio_max in ((50, 2), (95, _P95_RATIO_MAX))
    ]


def _time_in_turn(*clones: ScratchClone) -> list[list[float]]:
    """Query the callers of each clone's functions, and return each clone's times in ms."""
    walls: list[list[float]] = [[] for _ in clones]
    for functions in zip(*(clone.functions for clone in clones), strict=False):
        for clone, function, own_walls in zip(clones, functions, walls, strict=True):
            with chdir(clone.root), Lap() as lap:
                clone.memory.code_callers(function.address)
            own_walls.append(lap.wall_ms)
    return walls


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
    results = []
    partial = 0
    for state, target in (("first asked", first_target), ("warm", warm_target)):
        walls = []
        edges = []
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
    ours = []
    grep = []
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
    before_mb = clone.measure_databases_mb()
    worktree = clone.add_worktree("second")
    changed = clone.functions[-_CHANGED_FILES:]
    for function in changed:
        _edit_function(worktree, function)
    with Lap() as lap:
        output = clone.run_cortex("code", "callers", changed[0].address, "--tree", str(worktree), "--json")
    _check_edit_is_shown(msgspec.json.decode(output, type=CallReport), changed[0])
    more_mb = clone.measure_databases_mb() - before_mb
    status_ms = _time_git_status(worktree)
    target = at_most(round(_STATUS_FACTOR * statistics.median(status_ms) + _SECOND_WORKTREE_EXTRA_MS))
    return [
        make_figure(_DISK, "MB", [before_mb]),
        make_figure("second worktree: first answer", "ms", [lap.wall_ms], target),
        make_figure("second worktree: git status", "ms", status_ms),
        make_figure("second worktree: more on disk", "MB", [more_mb], at_most(2)),
    ]


def _measure_searches(clone: ScratchClone) -> list[Figure]:
    """Time full-text searches. The first one loads the tree's search data."""
    walls: list[float] = []
    for query in (clone.functions[0].qualified_name, *_SEARCHES):
        with Lap() as lap:
            hits = clone.memory.code_search(query, mode="words")
        if not (walls or hits.results):
            raise Unavailable(f"the search for {query} found nothing")
        walls.append(lap.wall_ms)
    return [
        make_figure("full-text search: first", "ms", walls[:1]),
        make_figure("full-text search: p50", "ms", walls[1:]),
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


class WorkerGauge:
    """Readings of one clone's worker. A peak covers the worker's whole life so far, unless it was restarted."""

    def __init__(self, clone: ScratchClone) -> None:
        self._files = WorkerFiles(clone.home / "code")
        self._limit = at_most(settings.load(environ=clone.environ, cwd=clone.root).code_memory_mb)
        self._pids: set[int] = set()

    def read_peak(self, after: str) -> Figure:
        greeted = launch.await_greeting(self._files.address, launch.limit_wait(self._files))
        if greeted is None:
            raise Unavailable(f"the code worker is not running after {after}")
        connection, greeting = greeted
        connection.close()
        self._pids.add(greeting.pid)
        peak_mib = clock.read_peak_mib(greeting.pid)
        return build_memory_figure(f"worker's peak memory: after {after}", [peak_mib], self._limit)

    def count_restarts(self) -> Figure:
        return make_figure("worker restarts", "", [len(self._pids) - 1], at_most(0))
