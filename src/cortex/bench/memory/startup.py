"""The start-up time of commands, hooks and the MCP server, and the MCP server's memory use."""

import asyncio
import json
import os
import subprocess
import time
from typing import Any

from cortex.app import App
from cortex.base.system.python_command import build_python_command
from cortex.bench import clock, corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Target, Task
from cortex.bench.mcp_client import run_server, send_request
from cortex.errors import Unavailable
from cortex.hooks import error_log
from cortex.memory.ops.facts.write import StoreFact

_PASTED_LINES = 500
_ANSWER_SECONDS = 20

_CALLS: tuple[tuple[str, dict[str, Any]], ...] = (
    ("cortex_recall", {}),
    ("cortex_search", {"query": "when do we deploy the server"}),
    ("cortex_store", {"content": "The benchmark stores one fact through the MCP server."}),
    ("cortex_search", {"query": "what does the benchmark store"}),
    ("cortex_recall", {"query": "server errors after a release"}),
)


def measure_version(task: Task) -> list[Figure]:
    walls = []
    for _ in range(1 if task.quick else 10):
        with Lap() as lap:
            subprocess.run(build_python_command("-m", "cortex", "--version"), check=True, capture_output=True)  # noqa: S603
        walls.append(lap.wall_ms)
    return [figures.make_figure("cortex --version: wall", "ms", walls, figures.below(150))]


def measure_start_hook(task: Task) -> list[Figure]:
    return _time_hook(task, "hook at the start of a session", "SessionStart", [""] * (1 if task.quick else 50))


def measure_prompt_hook(task: Task) -> list[Figure]:
    """Time the prompt hook with three kinds of prompt: questions, frequent words and long pasted text."""
    count = 1 if task.quick else 40
    known = [
        text.content
        for text in corpus.generate_facts(min(task.size, 2_000))
        if text.project == corpus.make_project_name(0)
    ]
    if not known:
        return [figures.skip_figure(f"prompt hook, {task.size:,} facts: p95", "ms", "too few facts", None)]
    pasted = [text.content for text in corpus.generate_facts(count + _PASTED_LINES, label="pasted")]
    frequent = corpus.generate_frequent_queries(count + 10)
    kinds = {
        "questions": [known[0], *corpus.generate_queries(count - 1, known)],
        "frequent words": [". ".join(frequent[n : n + 1 + n % 10]) for n in range(count)],
        "pasted text": ["\n".join(pasted[n : n + _PASTED_LINES]) for n in range(count)],
    }
    return [
        figure
        for kind, prompts in kinds.items()
        for figure in _time_hook(task, f"prompt hook, {kind}", "UserPromptSubmit", prompts, answers=kind == "questions")
    ]


def _time_hook(task: Task, name: str, event: str, prompts: list[str], *, answers: bool = True) -> list[Figure]:
    """Run a hook once per prompt, each time in a new session. Check its error log, because hooks fail silently."""
    name = f"{name}, {task.size:,} facts"
    home = task.path / name
    words = build_python_command("-m", "cortex", "hook", "claude-code", event, "--project=project-0")
    words += [f"--db={fixture.locate_facts_db(task.path, task.size)}", f"--home={home}"]
    runs = _CommandRuns()
    for number, prompt in enumerate(prompts):
        hook_input = json.dumps(
            {"session_id": str(number), "cwd": task.folder, "transcript_path": "", "prompt": prompt}
        )
        runs.run(words, hook_input.encode())
    if errors := error_log.read_lines(home):
        raise Unavailable(f"the hook failed: {errors[-1]}")
    if answers and b"Recalled facts" not in runs.output:
        raise Unavailable("the hook recalled nothing")
    p95 = figures.percentile(runs.walls_ms, 95)
    return [*runs.summarize(name), figures.make_figure(f"{name}: p95", "ms", [p95], figures.below(150))]


def measure_store(task: Task) -> list[Figure]:
    """Time `cortex store` on `task.size` facts, and the same store in a process that has the database open."""
    path = fixture.locate_facts_db(task.path, task.size)
    count = 1 if task.quick else 20
    runs = _CommandRuns()
    for text in corpus.generate_facts(count, label="stored by a command"):
        words = ["store", text.content, f"--project={text.project}", f"--db={path}"]
        runs.run(build_python_command("-m", "cortex", *words), env={"CORTEX_EMBEDDER_KIND": "none"})

    async def store_each(app: App) -> list[float]:
        cpus_ms = []
        for text in corpus.generate_facts(1 + count, label="stored in a process"):
            with Lap() as lap:
                await app.call(StoreFact(content=text.content, project=text.project, compare=True))
            cpus_ms.append(lap.cpu_ms)
        return cpus_ms[1:]  # Skip the first store, which opens the connections.

    return [
        *runs.summarize(f"cortex store, {task.size:,} facts"),
        figures.make_figure(
            f"store in a running process, {task.size:,} facts: CPU", "ms", fixture.run(path, store_each)
        ),
    ]


class _CommandRuns:
    """The times and the output of several runs of a command."""

    def __init__(self) -> None:
        self.walls_ms: list[float] = []
        self._cpus_ms: list[float] = []
        self.output = b""

    def run(self, words: list[str], data: bytes = b"", env: dict[str, str] | None = None) -> None:
        before_ms = clock.read_children_cpu_ms()
        with Lap() as lap:
            done = subprocess.run(words, input=data, env=os.environ | (env or {}), check=True, capture_output=True)  # noqa: S603
        self.output += done.stdout
        self.walls_ms.append(lap.wall_ms)
        if before_ms is not None and (after_ms := clock.read_children_cpu_ms()) is not None:
            self._cpus_ms.append(after_ms - before_ms)

    def summarize(self, name: str) -> list[Figure]:
        wall = figures.make_figure(f"{name}: wall", "ms", self.walls_ms)
        if not self._cpus_ms:
            return [wall, figures.skip_figure(f"{name}: CPU", "ms", "this system does not report it")]
        return [wall, figures.make_figure(f"{name}: CPU", "ms", self._cpus_ms)]


def measure_mcp_server(task: Task) -> list[Figure]:
    spawns = 1 if task.quick else 5
    sessions = [asyncio.run(_run_mcp_session(task, embedding=False)) for _ in range(spawns)]
    name = f"MCP server on {task.size:,} facts, after {len(_CALLS)} calls: memory"
    weight = figures.build_memory_figure(name, [weight for _, _, weight in sessions], figures.below(90))
    return [
        figures.make_figure(
            "MCP server: initialize answered after", "ms", [s[0] for s in sessions], figures.below(300)
        ),
        figures.make_figure(
            "MCP server: tools/list answered after", "ms", [s[1] for s in sessions], figures.below(1_000)
        ),
        weight,
    ]


def measure_mcp_memory(task: Task, name: str, target: Target | None, *, embedding: bool) -> Figure:
    """Measure the MCP server's memory after some calls, with or without the configured embedder."""
    spawns = 1 if task.quick else 3
    weights = [asyncio.run(_run_mcp_session(task, embedding=embedding))[2] for _ in range(spawns)]
    return figures.build_memory_figure(name, weights, target)


async def _run_mcp_session(task: Task, *, embedding: bool) -> tuple[float, float, float | None]:
    """Start one server. Return the ms until it initializes, the ms until it lists its tools, and its final MiB."""
    path = fixture.locate_facts_db(task.path, task.size)
    command = build_python_command("-m", "cortex", "mcp", "start", "--project", "project-0", "--db", str(path))
    environ = os.environ | ({} if embedding else {"CORTEX_EMBEDDER_KIND": "none"})
    started = time.perf_counter()
    async with run_server(command, environ, seconds=_ANSWER_SECONDS) as server:
        first_ms = (time.perf_counter() - started) * 1e3
        await send_request(server, "tools/list", {})
        listed_ms = (time.perf_counter() - started) * 1e3
        for tool, arguments in _CALLS:
            await send_request(server, "tools/call", {"name": tool, "arguments": arguments})
        return first_ms, listed_ms, clock.read_resident_mib(server.pid)
