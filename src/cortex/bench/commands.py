"""The `commands` suite: command times relative to a bare Python start, with and without the resident process."""

import asyncio
import itertools
import json
import os
import re
import shutil
import subprocess
import sysconfig
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from msgspec import structs

from cortex.app import App
from cortex.base.system.git_runner import build_git_command
from cortex.base.system.python_command import build_python_command
from cortex.bench import clock, corpus, figures, fixture, process_tree
from cortex.bench.clock import Lap
from cortex.bench.code import fixture as code_fixture
from cortex.bench.code.fixture import CORTEX, SampledFunction
from cortex.bench.figures import Figure, Task
from cortex.bench.mcp_client import run_server, send_request
from cortex.errors import Unavailable
from cortex.hooks import error_log
from cortex.memory.embed import choose
from cortex.memory.ops.search.embed import EmbedFacts

_FILES = 1_500
_FILES_QUICK = 6
_ROUNDS = 20
_ROUNDS_QUICK = 1
# The code worker starts its deferred work after a second without requests.
_IDLE_SECONDS = 2.0
_IDLE_SECONDS_QUICK = 0.05
START_SECONDS_MAX = 60
_COMMAND_SECONDS_MAX = 300
_MCP_MB_MAX = 110
_RESIDENT_MB_MAX = 160
_FOLLOWED_FILES = 1_000
_FOLLOWED_FILES_QUICK = 3
_FOLLOWING_RATIO_MAX = 1.1
_MB_PER_MIB = 1.048576
# A command that imports one of these modules ran locally instead of in the resident process.
LOCAL_IMPORT = re.compile(rb"\| +(apsw|click)$", re.MULTILINE)
_MERGED_FILES = {
    "ours.py": "import os\nimport re\n\n\ndef total():\n    return 1\n",
    "base.py": "import os\n\n\ndef total():\n    return 1\n",
    "theirs.py": "import os\nimport sys\n\n\ndef total():\n    return 2\n",
}


@dataclass(frozen=True)
class _Row:
    """A command to measure. Its arguments and input vary with the run number, to avoid cache hits."""

    name: str
    build_words: Callable[[int], Sequence[str]]
    # The maximum cost as a multiple of a bare Python start, with and without the resident process.
    targets: tuple[float, float] | None = None
    is_forwarded: bool = True
    needs_model: bool = False
    # The output of the first run must contain this.
    expected: bytes = b""
    build_input: Callable[[int], bytes] = lambda _: b""


@dataclass(frozen=True)
class BenchUser:
    """A Cortex home, used from the root of a repository."""

    root: Path
    home: Path
    has_resident: bool

    @property
    def environ(self) -> dict[str, str]:
        # If an editor or git hook runs the benchmark, its variables would point to its own repository.
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("GIT_", "CLAUDE_"))}
        return inherited | {"CORTEX_HOME": str(self.home), "CORTEX_RESIDENT": "on" if self.has_resident else "off"}

    def run(self, words: Sequence[str], data: bytes = b"", **variables: str) -> subprocess.CompletedProcess[bytes]:
        """Run a command. Raises Unavailable if it fails."""
        try:
            done = subprocess.run(  # noqa: S603  # fixed commands
                words, input=data, cwd=self.root, env=self.environ | variables, capture_output=True, check=False,
                timeout=_COMMAND_SECONDS_MAX,
            )  # fmt: skip
        except subprocess.TimeoutExpired:
            raise Unavailable(f"the command took longer than {_COMMAND_SECONDS_MAX} s") from None
        if done.returncode:
            message = (done.stderr or done.stdout).decode(errors="replace").strip().rpartition("\n")[2]
            raise Unavailable(f"the command exited with {done.returncode}: {message}")
        return done

    def read_json(self, *words: str) -> Any:
        return json.loads(self.run([*CORTEX, *words, "--json"]).stdout)


def probe(task: Task) -> list[Figure]:
    """Measure every command on `task.size` facts, first without the resident process and then with it."""
    process_tree.adopt_orphans()
    folder = task.path / f"commands-{task.size}"
    folder.mkdir()
    repository = structs.replace(task, folder=str(folder), size=_FILES_QUICK if task.quick else _FILES)
    code_fixture.prepare(repository)
    for name, text in _MERGED_FILES.items():
        (folder / name).write_text(text, encoding="utf-8")
    with code_fixture.open_clone(repository) as clone:
        template = BenchUser(clone.root, folder / "template", has_resident=False)
        no_model = _fill_memory(template, task.size)
        rounds = _ROUNDS_QUICK if task.quick else _ROUNDS
        rows = _list_rows(task.size, rounds + 2, clone.root, clone.functions, folder)
        results = []
        for has_resident in (False, True):
            label = f"{task.size:,} facts, {'with' if has_resident else 'without'} resident"
            with _copy_user(template, folder / f"home-{has_resident:d}", has_resident=has_resident) as user:
                results += _measure_user(user, rows, label, rounds, no_model)
                start_hook = next(row for row in rows if row.name == "start hook")
                results.append(_measure_following(user, start_hook, label, rounds))
    return results


def _fill_memory(user: BenchUser, size: int) -> str | None:
    """Store and embed facts, with a tenth of them in the repository's project.

    Return None, or the reason why the embedding model is unavailable.
    """
    user.run([*CORTEX, "init"])
    status = user.read_json("status")
    path = Path(status["path"])
    projects = {corpus.make_project_name(0): status["project"]}
    texts = [replace(text, project=projects.get(text.project, text.project)) for text in corpus.generate_facts(size)]

    async def store(app: App) -> None:
        await fixture.store(app, texts)
        while await app.context.semantic_index.extract():
            pass

    fixture.run(path, store, home=user.home)
    settings = fixture.load_settings(path, {})
    no_model = choose.explain_unavailable(settings) if settings.embedder_kind == "local" else "it needs the local model"
    if no_model is None:
        with fixture.open_with_embedder(path) as app:
            fixture.run_in_loop(app, lambda app: app.call(EmbedFacts()))
    return no_model


@contextmanager
def _copy_user(template: BenchUser, home: Path, *, has_resident: bool) -> Iterator[BenchUser]:
    """Yield a user with a copy of the template's home, and stop its background processes afterwards."""
    shutil.copytree(template.home, home)
    user = BenchUser(template.root, home, has_resident)
    try:
        yield user
    finally:
        user.run([*CORTEX, "stop"])


def _list_rows(size: int, count: int, root: Path, functions: list[SampledFunction], folder: Path) -> list[_Row]:
    script = shutil.which("cortex", path=sysconfig.get_path("scripts"))
    cortex = [script] if script else CORTEX
    known = [text.content for text in corpus.generate_facts(size) if text.project == corpus.make_project_name(0)] or [
        "deploy"
    ]
    new = [text.content for text in corpus.generate_facts(count, label="stored by a command")]
    text, recall, hybrid, prompts = (
        corpus.generate_queries(count, known, label=label) for label in ("text", "recall", "hybrid", "prompts")
    )
    prompts[0] = known[0]  # The hook shows only close matches.

    def pick_function(number: int) -> SampledFunction:
        return functions[number % len(functions)]

    def build_hook_row(name: str, event: str) -> _Row:
        def build_input(number: int) -> bytes:
            session = {"session_id": f"{event}-{number}", "cwd": str(root), "transcript_path": ""}
            return json.dumps(session | {"prompt": prompts[number % count]}).encode()

        words = [*CORTEX, "hook", "claude-code", event]  # The command that `cortex install` writes.
        return _Row(name, lambda _: words, (4.5, 8), expected=b"Recalled facts", build_input=build_input)

    merge = [*cortex, "merge-file", "-p", *(str(folder / name) for name in _MERGED_FILES)]
    return [
        _Row("cortex --help", lambda _: [*cortex, "--help"], (2.5, 2.5), is_forwarded=False),
        _Row("cortex list", lambda _: [*cortex, "list"], (4, 26)),
        _Row("cortex store", lambda n: [*cortex, "store", new[n]], (4, 26)),
        _Row("cortex search --mode text", lambda n: [*cortex, "search", "--mode", "text", text[n]], (4, 26)),
        _Row("cortex recall", lambda _: [*cortex, "recall"], (4, 26), expected=b"Recalled facts"),
        _Row("cortex recall QUERY", lambda n: [*cortex, "recall", recall[n]], (5, 48), needs_model=True),
        _Row("cortex status", lambda _: [*cortex, "status"], (4, 36)),
        _Row("cortex search", lambda n: [*cortex, "search", hybrid[n]], (5, 48), needs_model=True),
        _Row("cortex code callers", lambda n: [*cortex, "code", "callers", pick_function(n).address], (4, 26)),
        build_hook_row("start hook", "SessionStart"),
        build_hook_row("prompt hook", "UserPromptSubmit"),
        _Row("cortex merge-file", lambda _: merge, (11, 11), is_forwarded=False, expected=b"import re\nimport sys"),
        _Row("git status", lambda _: build_git_command("status"), is_forwarded=False),
        _Row(
            "git grep",
            lambda n: build_git_command("grep", "-nwF", "-e", pick_function(n).qualified_name.rpartition(".")[2]),
            is_forwarded=False,
        ),
        _Row("python -c pass", lambda _: build_python_command("-c", "pass"), is_forwarded=False),
    ]


def _measure_user(user: BenchUser, rows: list[_Row], label: str, rounds: int, no_model: str | None) -> list[Figure]:
    """Measure all commands, then memory use. A failure skips only the measurements that depend on it."""
    try:
        resident = _start_resident(user) if user.has_resident else None
    except Unavailable as error:
        return [figures.skip_figure(label, "", error.message)]
    results = []
    for row in rows:
        name = f"{row.name}, {label}"
        try:
            if row.needs_model:
                _require_hybrid_search(user, no_model)
            results += _measure_row(user, row, name, rounds, resident)
        except Unavailable as error:
            results.append(figures.skip_figure(f"{name}: CPU", "times", error.message))
    name = f"MCP server, {label}: memory"
    try:
        _require_hybrid_search(user, no_model)
        target = figures.at_most(_MCP_MB_MAX) if resident else None
        results.append(figures.make_figure(name, "MB", [asyncio.run(_measure_mcp_server_mb(user))], target))
        if resident:
            name, target = f"resident process, {label}: memory", figures.at_most(_RESIDENT_MB_MAX)
            results.append(figures.make_figure(name, "MB", [_read_memory_mb(resident)], target))
    except Unavailable as error:
        results.append(figures.skip_figure(name, "MB", error.message))
    return results


def _measure_following(user: BenchUser, hook: _Row, label: str, rounds: int) -> Figure:
    """Measure the start hook with unchanged followed files, as a multiple of its time if they are only imported."""
    name = f"start hook following 1000 files, {label}: CPU"
    target = figures.at_most(_FOLLOWING_RATIO_MAX)
    is_quick = rounds == _ROUNDS_QUICK
    notes = user.home.with_name(f"{user.home.name}-notes")
    for number, text in enumerate(corpus.generate_facts(_FOLLOWED_FILES_QUICK if is_quick else _FOLLOWED_FILES)):
        path = notes / f"topic-{number % 20}" / f"note-{number}.md"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"# Note {number}\n\n{text.content}\n", encoding="utf-8")
    sessions = itertools.count(rounds + 2)

    def time_hook() -> float:
        before_ms = process_tree.read_background_cpu_ms()
        client_ms = _time_command(user, hook.build_words(0), hook.build_input(next(sessions)))[0]
        return client_ms + process_tree.read_background_cpu_ms() - before_ms

    try:
        user.run([*CORTEX, "import", "--follow", "--yes", str(notes)])
        if not user.read_json("document", "list")["followed"]:
            raise Unavailable("the files are not followed")
        followed = Path(f"{user.read_json('status')['path']}.followed")
        ratios = []
        process_tree.wait_until_idle(_IDLE_SECONDS_QUICK if is_quick else _IDLE_SECONDS)
        for _ in range(3 * rounds):  # the difference is small, so it needs more samples
            with_ms = time_hook()
            hidden = followed.rename(followed.with_suffix(".hidden"))
            ratios.append(with_ms / time_hook())
            hidden.rename(followed)
        if errors := error_log.read_lines(user.home):
            raise Unavailable(f"the hook failed: {errors[-1]}")
    except Unavailable as error:
        return figures.skip_figure(name, "times", error.message, target)
    return figures.make_figure(name, "times", ratios, target)


def _start_resident(user: BenchUser) -> int:
    """Wait until the resident process is ready, and return its pid. The first command starts it."""
    deadline = time.monotonic() + START_SECONDS_MAX
    while (pid := user.read_json("status")["resident_pid"]) is None:
        if time.monotonic() > deadline:
            raise Unavailable(f"the resident process did not start within {START_SECONDS_MAX} s")
        time.sleep(0.2)
    return int(pid)


def _require_hybrid_search(user: BenchUser, no_model: str | None) -> None:
    """Fail unless hybrid search works. Its silent fallback to full-text search would look misleadingly fast."""
    if no_model:
        raise Unavailable(no_model)
    result = user.read_json("search", "is the model loaded")
    if result["mode"] != "hybrid":
        raise Unavailable(f"the search ran as {result['mode']}: {' '.join(result['notes'])}")


def _measure_row(user: BenchUser, row: _Row, name: str, rounds: int, resident: int | None) -> list[Figure]:
    """Time the command, alternating with a bare Python start. Untimed runs before and after check that it works."""
    if row.expected not in _run_checked(user, row, 0, resident):
        raise Unavailable(f"the output lacks {row.expected.decode()!r}")

    def read_background_ms() -> float:
        if row.targets is None:  # background CPU time does not count against git or the bare Python start
            return 0.0
        return process_tree.wait_until_idle(_IDLE_SECONDS_QUICK if rounds == _ROUNDS_QUICK else _IDLE_SECONDS)

    background_before_ms = read_background_ms()
    bare_ms = []
    client_ms = []
    walls_ms = []
    for number in range(1, rounds + 1):
        bare_ms.append(_time_command(user, build_python_command("-c", "pass"), b"")[0])
        cpu_ms, wall_ms = _time_command(user, row.build_words(number), row.build_input(number))
        client_ms.append(cpu_ms)
        walls_ms.append(wall_ms)
    # Use the mean, because a background process may defer work and then do it for several commands at once.
    background_ms = (read_background_ms() - background_before_ms) / rounds
    _run_checked(user, row, rounds + 1, resident)
    multiples = [(client + background_ms) / bare for client, bare in zip(client_ms, bare_ms, strict=True)]
    target = None if row.targets is None else figures.at_most(row.targets[0 if resident else 1])
    return [
        figures.make_figure(f"{name}: CPU", "times", multiples, target),
        figures.make_figure(f"{name}: wall", "ms", walls_ms),
    ]


def _run_checked(user: BenchUser, row: _Row, number: int, resident: int | None) -> bytes:
    """Run the command and return its output. Raises Unavailable if the wrong process handled it."""
    done = user.run(row.build_words(number), row.build_input(number), PYTHONPROFILEIMPORTTIME="1")
    if errors := error_log.read_lines(user.home):  # hooks fail silently
        error_log.locate_log(user.home).unlink()
        raise Unavailable(f"the hook failed: {errors[-1]}")
    if row.is_forwarded and bool(LOCAL_IMPORT.search(done.stderr)) == user.has_resident:
        raise Unavailable(
            f"the resident process {'did not handle' if user.has_resident else 'unexpectedly handled'} the command"
        )
    if resident and row.is_forwarded and user.read_json("status")["resident_pid"] != resident:
        raise Unavailable("the resident process has exited")
    return done.stdout


def _time_command(user: BenchUser, words: Sequence[str], data: bytes) -> tuple[float, float]:
    """Return a command's CPU time and wall time in ms, including the children that it waits for."""
    before_ms = clock.read_children_cpu_ms() or 0.0
    with Lap() as lap:
        user.run(words, data)
    return (clock.read_children_cpu_ms() or 0.0) - before_ms, lap.wall_ms


async def _measure_mcp_server_mb(user: BenchUser) -> float:
    async with run_server([*CORTEX, "mcp", "start"], user.environ, seconds=START_SECONDS_MAX, cwd=user.root) as server:
        await send_request(server, "tools/list", {})
        search = {"name": "cortex_search", "arguments": {"query": "when do we deploy the server"}}
        mode = (await send_request(server, "tools/call", search))["structuredContent"]["mode"]
        if mode != "hybrid":
            raise Unavailable(f"the MCP server's search ran as {mode}")
        if user.has_resident and _has_loaded_model(server.pid):
            raise Unavailable("the MCP server loaded the model instead of using the resident process")
        return _read_memory_mb(server.pid)


def _has_loaded_model(pid: int) -> bool:
    return b"/onnxruntime/" in Path(f"/proc/{pid}/maps").read_bytes()


def _read_memory_mb(pid: int) -> float:
    if (mib := clock.read_resident_mib(pid)) is None:
        raise Unavailable("the process has exited")
    return mib * _MB_PER_MIB
