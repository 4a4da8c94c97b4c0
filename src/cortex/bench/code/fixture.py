"""The repository for the `code` suite, a sample of its functions, and fresh clones of it.

A task's `size` is the number of files to generate. If its `mode` is set, it is the path of a repository to use instead.
"""

import os
import random
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import chdir, closing, contextmanager
from pathlib import Path
from typing import NamedTuple

import apsw
import msgspec

from cortex.base.system import git_runner
from cortex.base.system.python_command import build_python_command
from cortex.bench.code.project import SEED, generate_project
from cortex.bench.figures import Figure, Task
from cortex.client import api
from cortex.client.api import SyncCortex
from cortex.code.languages.registry import WITH_EDGES, lower_file
from cortex.code.storage import BUSY_TIMEOUT_MS
from cortex.code.syntax.detection import detect_language
from cortex.errors import Unavailable

CORTEX = build_python_command("-m", "cortex")

_SAMPLE_SIZE = 100
_SAMPLE_SIZE_QUICK = 4
_SAMPLED_FILE_BYTES_MAX = 256 << 10
_SAMPLED_LINE_BYTES_MEAN_MAX = 200
_GIT_SECONDS_MAX = 1800
_GIT_OPTIONS = ("-c", "user.name=Benchmark", "-c", "user.email=benchmark@example.org", "-c", "maintenance.auto=false")


class SampledFunction(NamedTuple):
    """A function or method to query."""

    path: str
    language: str
    qualified_name: str
    line: int

    @property
    def address(self) -> str:
        return f"{self.path}:{self.qualified_name}"


class ScratchClone(NamedTuple):
    """A fresh clone with an empty Cortex home. Each of `functions` is in a different file."""

    label: str
    root: Path
    home: Path
    memory: SyncCortex
    functions: list[SampledFunction]

    @property
    def environ(self) -> dict[str, str]:
        return {**os.environ, "CORTEX_HOME": str(self.home)}

    def run_cortex(self, *words: str) -> bytes:
        return _run_command([*CORTEX, *words], self.root, self.environ)

    def add_worktree(self, name: str) -> Path:
        folder = self.root.parent / name
        run_git(self.root, "worktree", "add", "-q", "-b", f"benchmark-{name}", str(folder))
        return folder

    def measure_databases_mb(self) -> float:
        """Return the size that code memory's databases have after a checkpoint, without stopping the worker."""
        size = 0
        for path in (self.home / "code").rglob("*.db"):
            with closing(apsw.Connection(str(path), apsw.SQLITE_OPEN_READONLY)) as db:
                db.set_busy_timeout(BUSY_TIMEOUT_MS)
                size += db.pragma("page_count") * db.pragma("page_size")
        return size / 1e6

    def measure_disk_mb(self, pattern: str = "*") -> float:
        """Return the size of code memory's files, after stopping the worker so that SQLite checkpoints its WALs."""
        self.memory.code_stop()
        return sum(path.stat().st_size for path in (self.home / "code").rglob(pattern) if path.is_file()) / 1e6


def prepare(task: Task) -> list[Figure]:
    """Generate or clone the repository, and sample its functions without Cortex's index."""
    origin = _locate_origin(task)
    if task.mode:
        run_git(task.path, "clone", "-q", "--no-hardlinks", "--", task.mode, str(origin))
    else:
        for name, text in generate_project(task.size):
            (origin / name).parent.mkdir(parents=True, exist_ok=True)
            (origin / name).write_bytes(text.encode())
        run_git(origin, "init", "-q")
        run_git(origin, "-c", "core.bigFileThreshold=1", "add", "-A")  # Write a single packfile, like a clone has.
        run_git(origin, "commit", "-q", "-m", "Generate the project")
    functions = _sample_functions(origin, _SAMPLE_SIZE_QUICK if task.quick else _SAMPLE_SIZE)
    origin.with_suffix(".json").write_bytes(msgspec.json.encode(functions))
    return []


@contextmanager
def open_clone(task: Task) -> Iterator[ScratchClone]:
    """Open a fresh clone, and delete it afterwards."""
    with (
        tempfile.TemporaryDirectory(dir=task.path, ignore_cleanup_errors=True) as folder,
        open_clone_in(task, Path(folder)) as clone,
    ):
        yield clone


@contextmanager
def open_clone_in(task: Task, folder: Path) -> Iterator[ScratchClone]:
    """Open the clone in a folder, creating it if needed. It keeps its index for later steps."""
    origin = _locate_origin(task)
    if not origin.with_suffix(".json").exists():
        raise Unavailable("no project has been prepared for this benchmark")
    functions = msgspec.json.decode(origin.with_suffix(".json").read_bytes(), type=list[SampledFunction])
    label = Path(task.mode).name if task.mode else f"{task.size:,} files"
    root = folder / "project"
    home = folder / "home"
    if not root.exists():
        run_git(task.path, "clone", "-q", str(origin), str(root))
    with chdir(root), api.open(home=home, embedder_kind="none") as memory:
        try:
            yield ScratchClone(label, root, home, memory, functions)
        finally:
            memory.code_stop()


def run_git(folder: Path, *words: str) -> bytes:
    environ = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    environ |= {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
    return git_runner.run_git(folder, *_GIT_OPTIONS, *words, env=environ, timeout_seconds=_GIT_SECONDS_MAX).stdout


def _run_command(command: list[str], folder: Path, environ: dict[str, str]) -> bytes:
    """Run a command and return its output. Raises Unavailable with its error message if it fails."""
    done = subprocess.run(  # noqa: S603  # fixed commands
        command, cwd=folder, env=environ, stdin=subprocess.DEVNULL, capture_output=True, check=False
    )
    if done.returncode:
        raise Unavailable(
            " ".join((done.stderr or done.stdout).decode(errors="replace").split()) or f"{command[0]} failed"
        )
    return done.stdout


def _locate_origin(task: Task) -> Path:
    return task.path / f"origin-{task.size}"


def _sample_functions(root: Path, count: int) -> list[SampledFunction]:
    rng = random.Random(SEED)  # noqa: S311  # seeded for repeatable runs
    paths = os.fsdecode(run_git(root, "ls-files", "-z")).split("\0")
    rng.shuffle(paths)
    sample = []
    for path in paths:
        if functions := _list_functions(root, path):
            sample.append(rng.choice(functions))
        if len(sample) == count:
            break
    if not sample:
        raise Unavailable("the repository has no functions in a language with call graph support")
    return sample


def _list_functions(root: Path, path: str) -> list[SampledFunction]:
    """Return the functions in an ordinary source file. Skip tests: they have no callers, so they are too easy."""
    file = root / path
    language = detect_language(path) or ""
    if language not in WITH_EDGES or not path.isprintable() or file.is_symlink() or not file.is_file():
        return []
    if file.stat().st_size > _SAMPLED_FILE_BYTES_MAX:
        return []
    content = file.read_bytes()
    if len(content) > _SAMPLED_LINE_BYTES_MEAN_MAX * (content.count(b"\n") + 1):
        return []
    return [
        SampledFunction(path, language, unit.qualified_name, unit.line)
        for unit in lower_file(content, language).units
        if unit.kind in ("function", "method")
        and all(part.isidentifier() for part in unit.qualified_name.split("."))
        and not unit.name.lower().startswith("test")
    ]
