"""Measure the cost of saving file versions, and how many are missed, in a clone of a Python repository.

Usage: measure_versions.py REPOSITORY [STEPS]
"""

import random
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir, closing, suppress
from pathlib import Path
from typing import NamedTuple

import cortex
from cortex.client.api import SyncCortex
from cortex.code.jobs import CodeSettings
from cortex.code.storage import measure_database
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.versions import recording
from cortex.code.versions.watcher import DELAY_SECONDS
from cortex.code.worker.launch import stop_workers
from cortex.code.workspaces import locating, registry
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import NotFound
from cortex.git.blobs import hash_blob

AGENTS = 3
EDITS_PER_AGENT = 1_000
FILES_PER_AGENT = 150
FORKS = 2_000
# One hour of an agent that takes a step every ten seconds. Here the steps are only the watcher's delay apart.
STEPS = 360


class WrittenVersion(NamedTuple):
    root: Path
    path: str
    content: bytes
    is_first_in_worktree: bool


def run_git(*words: str | Path) -> None:
    subprocess.run(["git", *words], check=True, capture_output=True)


def print_times(label: str, seconds: list[float]) -> None:
    cuts = statistics.quantiles(seconds, n=20)
    print(f"{label}: median {cuts[9] * 1e3:.2f} ms, p95 {cuts[18] * 1e3:.2f} ms")


def edit_worktree(workspace: Workspace, root: Path) -> list[float]:
    """Make edits that each replace 5 lines with 15 from another file. Return the time taken to save each version."""
    rng = random.Random(root.name)
    tree = workspace.tree(start=root)
    assert isinstance(tree, DiskTree)
    workspace.refresh(tree)
    row = recording.record_tree(workspace.store, tree)
    sources = sorted(path for path in tree.files if path.endswith(".py"))
    seconds = []
    for path in rng.choices(rng.choices(sources, k=FILES_PER_AGENT), k=EDITS_PER_AGENT):
        lines, other = ((root / name).read_bytes().splitlines(keepends=True) for name in (path, rng.choice(sources)))
        place = rng.randint(0, len(lines))
        lines[place : place + 5] = other[len(other) // 2 :][:15]
        (root / path).write_bytes(b"".join(lines))
        started = time.perf_counter()
        recording.record_paths(workspace.store, tree, row, {path: True})
        recording.claim_changes(workspace.store, row, [path], root.name)
        seconds.append(time.perf_counter() - started)
    return seconds


def measure_costs(repository: str, scratch: Path) -> None:
    run_git("clone", "--shared", repository, scratch / "main")
    settings = CodeSettings(folder=scratch / "code", idle_seconds=0, memory_mb=0, file_kb=0, deadline_ms=0)
    record = registry.adopt_workspace(settings.folder, locating.locate_root(scratch / "main"), "measured")
    with closing(Workspace(record, settings, watch=False)) as workspace:
        edits = []
        forks = []
        for root in (scratch / f"agent-{number}" for number in range(AGENTS)):
            run_git("-C", record.root, "worktree", "add", root)
            edits += edit_worktree(workspace, root)
        print_times("saving an edit with its author", edits)
        tree = workspace.tree()
        workspace.refresh(tree)
        size = measure_database(Path(workspace.work_db.filename))
        print(f"{len(tree.files):,} files, {len(edits):,} edits: {size / 1e6:.1f} MB")
        for number in range(FORKS):
            started = time.perf_counter()
            workspace.store.fork_tree(tree, f"fork-{number}", "measured")
            forks.append(time.perf_counter() - started)
        print_times("a fork", forks)


def work_carelessly(main: Path, agent: int, steps: int) -> list[WrittenVersion]:
    """Repeatedly write a file, wait for the watcher's delay, and destroy the file, without ever calling Cortex."""
    rng = random.Random(agent)
    written = []
    tracked = rng.choices(sorted(path.relative_to(main).as_posix() for path in main.rglob("*.py")), k=2)
    root = main.with_name(f"careless-{agent}")
    for step in range(steps):
        if is_new := not root.exists():
            root = rng.choice([root, main.with_name(f"careless-{agent}-{step}")])
            run_git("-C", main, "worktree", "add", "--detach", root)
        version = WrittenVersion(root, rng.choice([*tracked, "draft.py", "drafts/a.py"]), rng.randbytes(2_000), is_new)
        file = root / version.path
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(version.content)
        written.append(version)
        time.sleep(DELAY_SECONDS)  # each version exists for exactly the promised delay
        act = rng.choices(["overwrite", "delete", "git", "remove"], [8, 4, 7, 1])[0]
        if act == "overwrite":
            file.write_bytes(b"overwritten")
        elif act == "delete":
            file.unlink()
        elif act == "git":
            run_git("-C", root, *(("checkout", ".") if version.path in tracked else ("clean", "-fd")))
        else:
            run_git("-C", main, "worktree", "remove", "--force", root)
    return written


def can_restore(memory: SyncCortex, version: WrittenVersion, folder: Path) -> bool:
    root = str(version.root)
    blob = hash_blob(version.content, "sha1")
    with suppress(NotFound):
        for saved in memory.vfs_history(version.path, tree=root, limit=10_000).versions:
            if saved.blob == blob:
                memory.vfs_restore(version.path, source=root, version=saved.version, folder=str(folder))
                return (folder / version.path).read_bytes() == version.content
    return False


def measure_losses(scratch: Path, steps: int) -> None:
    """Run two careless agents under a real worker's watcher, and count the versions that can be restored."""
    main = scratch / "main"
    home = scratch / "home"
    try:
        with chdir(main), cortex.open(home / "cortex.db", home=home, code_worker="on", embedder_kind="none") as memory:
            memory.vfs_status()
            with ThreadPoolExecutor(2) as agents:
                one, other = agents.map(lambda agent: work_carelessly(main, agent, steps), range(2))
            written = one + other
            lost = [each for place, each in enumerate(written) if not can_restore(memory, each, scratch / str(place))]
    finally:
        stop_workers(home / "code")
    first, first_lost = (sum(each.is_first_in_worktree for each in versions) for versions in (written, lost))
    print(f"versions that existed for {DELAY_SECONDS} s: {len(written) - len(lost)} of {len(written)} restored")
    print(f"of those, written right after `git worktree add`: {first - first_lost} of {first}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        measure_costs(sys.argv[1], Path(folder).resolve())
        measure_losses(Path(folder).resolve(), int(sys.argv[2]) if sys.argv[2:] else STEPS)
