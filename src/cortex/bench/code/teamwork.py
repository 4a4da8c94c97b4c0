"""The cost of starting a work session, and of recording file versions while three agents edit for a day."""

import random
import statistics
from pathlib import Path

from cortex.bench import corpus
from cortex.bench.clock import Lap
from cortex.bench.code.fixture import SampledFunction, ScratchClone, open_clone
from cortex.bench.code.project import SEED
from cortex.bench.figures import Figure, Task, at_most, below, make_figure
from cortex.errors import Unavailable

_AGENTS = 3
_EDITS_PER_DAY = 900
_EDITS_QUICK = 3
_LINES_PER_EDIT = 3
_VIRTUAL_SESSIONS = 100
_FOLDER_SESSIONS = 7


def probe(task: Task) -> list[Figure]:
    """Measure an indexed clone through the Python API and the worker."""
    with open_clone(task) as clone:
        clone.memory.code_index()
        return [
            *_measure_day(clone, _EDITS_QUICK if task.quick else _EDITS_PER_DAY),
            *_measure_virtual_sessions(clone, 3 if task.quick else _VIRTUAL_SESSIONS),
            *_measure_folder_sessions(clone, 1 if task.quick else _FOLDER_SESSIONS),
        ]


def _measure_day(clone: ScratchClone, edits: int) -> list[Figure]:
    rng = random.Random(SEED)  # noqa: S311  # seeded for repeatable runs
    sentences = [fact.content for fact in corpus.generate_facts(edits * _LINES_PER_EDIT)]
    before_mb = clone.measure_disk_mb()
    versions_before_mb = clone.measure_disk_mb("work.db*")
    roots = [clone.add_worktree(f"agent-{number}") for number in range(_AGENTS)]
    costs = []
    for number in range(edits):
        root = roots[number % _AGENTS]
        function = rng.choice(clone.functions)
        old_version, unchanged_ms = _time_history(clone, root, function.path)
        _insert_comments(root, function, sentences[number::edits])
        new_version, changed_ms = _time_history(clone, root, function.path)
        if new_version <= old_version:
            raise Unavailable(f"an edit of {function.path} was not recorded")
        costs.append(changed_ms - unchanged_ms)
        clone.memory.code_outline(function.path, tree=str(root))  # Index the edit, as an agent's hook would.
    name = f"{clone.label}, a day of edits"
    note = "" if edits == _EDITS_PER_DAY else f"only {edits} edits"
    return [
        make_figure(f"{clone.label}, keeping an edit: p50", "ms", costs, below(10)),
        make_figure(
            f"{name}: versions", "MB", [clone.measure_disk_mb("work.db*") - versions_before_mb], below(20), note
        ),
        make_figure(f"{name}: versions and index", "MB", [clone.measure_disk_mb() - before_mb], None, note),
    ]


def _time_history(clone: ScratchClone, root: Path, path: str) -> tuple[int, float]:
    """Return a file's latest version and the query time in ms. The query also records any new change."""
    with Lap() as lap:
        history = clone.memory.vfs_history(path, tree=str(root), limit=1)
    return history.versions[0].version, lap.wall_ms


def _insert_comments(root: Path, function: SampledFunction, sentences: list[str]) -> None:
    file = root / function.path
    marker = "#" if function.language in ("python", "ruby") else "//"
    lines = file.read_bytes().split(b"\n")
    lines.insert(function.line - 1, "\n".join(f"{marker} {sentence}" for sentence in sentences).encode())
    file.write_bytes(b"\n".join(lines))


def _measure_virtual_sessions(clone: ScratchClone, count: int) -> list[Figure]:
    starts = []
    shows = []
    for number in range(count):
        with Lap() as start:
            clone.memory.session_start(f"virtual-{number}", virtual=True)
        with Lap() as show:
            clone.memory.session_show(f"virtual-{number}")
        starts.append(start.wall_ms)
        shows.append(show.wall_ms)
    name = f"{clone.label}, start a virtual session"
    beyond_ms = statistics.median(starts) - statistics.median(shows)
    return [
        make_figure(f"{name}: p50", "ms", starts, below(1)),
        make_figure(f"{name}: beyond a read", "ms", [beyond_ms]),
    ]


def _measure_folder_sessions(clone: ScratchClone, count: int) -> list[Figure]:
    starts = []
    ratios = []
    for number in range(count):
        with Lap() as git:
            clone.add_worktree(f"plain-{number}")
        clone.memory.vfs_history(tree=f"plain-{number}")  # Otherwise the worker's first scan would slow the next start.
        with Lap() as start:
            clone.memory.session_start(f"folder-{number}")
        clone.memory.vfs_history(tree=f"folder-{number}")
        starts.append(start.wall_ms)
        ratios.append(start.wall_ms / git.wall_ms)
    name = f"{clone.label}, start a session with a folder"
    return [
        make_figure(f"{name}: p50", "ms", starts),
        make_figure(f"{name}: against git worktree add", "times", ratios, at_most(1.2)),
    ]
