"""Measure what keeping versions costs, in a clone of a Python repository: `measure_versions.py REPOSITORY`."""

import random
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from cortex.code.jobs import CodeSettings
from cortex.code.storage import measure_database
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.versions import recording
from cortex.code.workspaces import locating, registry
from cortex.code.workspaces.workspace import Workspace

AGENTS = 3
EDITS_PER_AGENT = 1_000
FILES_PER_AGENT = 150
FORKS = 2_000


def run_git(*words: str | Path) -> None:
    subprocess.run(["git", *words], check=True, capture_output=True)


def print_times(label: str, seconds: list[float]) -> None:
    cuts = statistics.quantiles(seconds, n=20)
    print(f"{label}: median {cuts[9] * 1e3:.2f} ms, p95 {cuts[18] * 1e3:.2f} ms")


def edit_worktree(workspace: Workspace, root: Path) -> list[float]:
    """Each edit replaces 5 lines with 15 from another file. Returns how long keeping each took."""
    rng, tree = random.Random(root.name), workspace.tree(start=root)
    assert isinstance(tree, DiskTree)
    workspace.refresh(tree)
    row = recording.record_tree(workspace.store, tree)
    sources, seconds = sorted(path for path in tree.files if path.endswith(".py")), []
    for path in rng.choices(rng.choices(sources, k=FILES_PER_AGENT), k=EDITS_PER_AGENT):
        lines, other = ((root / name).read_bytes().splitlines(keepends=True) for name in (path, rng.choice(sources)))
        place = rng.randint(0, len(lines))
        lines[place : place + 5] = other[len(other) // 2 :][:15]
        (root / path).write_bytes(b"".join(lines))
        started = time.perf_counter()
        recording.record_paths(workspace.store, tree, row, [path])
        recording.claim_changes(workspace.store, row, [path], root.name)
        seconds.append(time.perf_counter() - started)
    return seconds


def measure(repository: str, scratch: Path) -> None:
    run_git("clone", "--shared", repository, scratch / "main")
    settings = CodeSettings(folder=scratch / "code", idle_seconds=0, memory_mb=0, file_kb=0, deadline_ms=0)
    record = registry.adopt_workspace(settings.folder, locating.locate_root(scratch / "main"), "measured")
    with closing(Workspace(record, settings, watch=False)) as workspace:
        edits, forks = [], []
        for root in (scratch / f"agent-{number}" for number in range(AGENTS)):
            run_git("-C", record.root, "worktree", "add", root)
            edits += edit_worktree(workspace, root)
        print_times("keeping an edit with its author", edits)
        tree = workspace.tree()
        workspace.refresh(tree)
        size = measure_database(Path(workspace.work_db.filename))
        print(f"{len(tree.files):,} files, {len(edits):,} edits: {size / 1e6:.1f} MB")
        for number in range(FORKS):
            started = time.perf_counter()
            workspace.store.fork_tree(tree, f"fork-{number}", "measured")
            forks.append(time.perf_counter() - started)
        print_times("a fork", forks)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        measure(sys.argv[1], Path(folder).resolve())
