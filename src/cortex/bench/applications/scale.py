"""The cost of one user's calls among up to a million messages, and how long a sweep delays other users."""

import asyncio
import gc
import shutil
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from itertools import islice, pairwise
from pathlib import Path
from typing import Any

from cortex.bench import clock, corpus, figures
from cortex.bench.applications import products
from cortex.bench.applications.growth import CachedWordEmbedder
from cortex.bench.applications.suite import GROWTH_TARGET, MESSAGES_PER_USER, name_peak_memory, read_plan
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Target, Task
from cortex.client import api
from cortex.client.api import SyncCortex
from cortex.client.user_memory import SyncUserMemory
from cortex.db.database import Database
from cortex.errors import CortexError
from cortex.memory.background import index_merge
from cortex.memory.erasure import erasure
from cortex.memory.ops.erasure import sweeper

# The calls in each round. Erasures come last, because they leave fewer users.
_CALLS = (("search", 30), ("recall", 20), ("add", 40), ("forget", 5), ("erase", 1))
_ROUNDS = 7
_USERS_EMBEDDED_TOGETHER = 25
# This leaves the full-text index about halfway between two of its scheduled merges.
_USERS_AFTER_MERGE = 35
_MARK = "qzxjvk"
_PRIME = 7_919


def load(task: Task) -> list[Figure]:
    """Fill the largest database. The smaller ones are copies of it from along the way."""
    sizes = read_plan(task).messages
    texts = (text.content for text in corpus.generate_facts(sizes[-1]))
    for fewer, more in pairwise([0, *sizes]):
        if fewer:
            for suffix in ("", ".key"):
                shutil.copy(f"{_locate(task, fewer)}{suffix}", f"{_locate(task, more)}{suffix}")
        users = range(fewer // MESSAGES_PER_USER, more // MESSAGES_PER_USER)
        _add_users(task, more, users[:-_USERS_AFTER_MERGE], texts)
        with closing(Database.open(_locate(task, more))) as database:
            asyncio.run(index_merge.merge_if_due(database))
        _add_users(task, more, users[-_USERS_AFTER_MERGE:], texts)
    return []


def _add_users(task: Task, size: int, users: range, texts: Iterator[str]) -> None:
    with open_memory(task, size, vectors_sidecar_from=0) as memory:  # a user's search needs no graph
        for user in users:
            memory.for_user(f"u{user}").add(to_messages(list(islice(texts, MESSAGES_PER_USER))))
            if user % _USERS_EMBEDDED_TOGETHER == 0:
                memory.embed()
        memory.embed()


def measure_memory(task: Task) -> list[Figure]:
    with open_memory(task, task.size) as memory:
        for operation, calls in _CALLS:
            _time_round(memory, task.size, operation, range(1 if task.quick else calls), quick=task.quick)
    return [figures.build_memory_figure(name_peak_memory(task.size), [clock.read_peak_mib()])]


def measure_calls(task: Task) -> list[Figure]:
    """The databases take turns, so that a change in the machine's speed cancels out of the ratios."""
    results = []
    with ExitStack() as stack:
        memories = {size: stack.enter_context(open_memory(task, size)) for size in read_plan(task).messages}
        gc.freeze()
        for operation, calls in _CALLS:
            timings: dict[int, list[float]] = {size: [] for size in memories}
            rounds = [range(first, first + calls) for first in range(1, 1 + _ROUNDS * calls, calls)]
            for numbers in [range(1, 2)] if task.quick else rounds:
                for size, memory in memories.items():
                    timings[size].append(_time_round(memory, size, operation, numbers, quick=task.quick))
            results += list_growth_figures(operation, timings, GROWTH_TARGET)
    return results


def list_growth_figures(operation: str, timings: dict[int, list[float]], target: Target) -> list[Figure]:
    results = [figures.make_figure(f"{operation}, {size:,} messages", "ms", timings[size]) for size in timings]
    for fewer, more in pairwise(timings):
        label = f"{operation}, {more:,} against {fewer:,} messages"
        results.append(figures.make_ratio_figure(label, timings[more], timings[fewer], target))
    return results


def measure_sweep(task: Task) -> list[Figure]:
    """Erase a user and sweep, while another user writes through other connections. Then search the files."""
    with open_memory(task, task.size) as memory, open_memory(task, task.size) as other:
        leaving = memory.for_user("leaving")
        staying = other.for_user("staying")
        for number, text in enumerate(corpus.generate_facts(2 if task.quick else MESSAGES_PER_USER)):
            leaving.add(f"{text.content} {number}{_MARK}", thread=_MARK)
            staying.add(text.content)
        results = [
            *_write_during(f"erasure among {task.size:,} messages", lambda: leaving.erase(wait=False), staying),
            *_write_during(f"sweep of {task.size:,} messages", leaving.erase, staying),
        ]
        files = [path for path in task.path.rglob("*") if path.is_file() and path.suffix != ".pyc"]
        samples = [erasure.Sample(_MARK.encode(), "text")]
        # The -shm files have no text, and closing one would release SQLite's locks.
        holders = [path for path in files if not path.name.endswith("-shm") and erasure.scan(path, samples)]
    return [*results, figures.make_figure("files with erased text", "files", [len(holders)], figures.at_most(0))]


def _write_during(name: str, work: Callable[[], object], view: SyncUserMemory) -> Iterator[Figure]:
    waits: list[float] = []
    failures = 0
    with ThreadPoolExecutor(1) as pool, Lap() as total:
        running = pool.submit(work)
        while not (waits and running.done()):
            with Lap() as lap:
                try:
                    view.add(f"Message {len(waits)}")
                except CortexError:
                    failures += 1
            waits.append(lap.wall_ms)
        running.result()
    yield figures.make_figure(f"{name}: duration", "s", [total.wall_ms / 1_000])
    yield figures.make_figure(f"{name}: longest write", "ms", [max(waits)], note=f"of {len(waits):,} writes")
    yield figures.make_figure(f"{name}: failed writes", "writes", [failures], figures.at_most(0))


def _time_round(memory: SyncCortex, size: int, operation: str, numbers: range, *, quick: bool) -> float:
    """Return the mean CPU milliseconds of an operation. The numbers select users from all over the database."""
    users = size // MESSAGES_PER_USER
    views = [memory.for_user(f"u{number * _PRIME % users}") for number in numbers]
    calls = [_prepare_call(view, operation, number) for view, number in zip(views, numbers, strict=True)]
    is_read = operation in ("search", "recall")
    with Lap() if is_read else products.time_writes(products.FOR_USER, quick=quick) as lap:
        for call in calls:
            call()
    return lap.cpu_ms / len(calls)


def _prepare_call(view: SyncUserMemory, operation: str, number: int) -> Callable[[], object]:
    texts = [text.content for text in corpus.generate_facts(2, label=f"{operation} {number}")]
    facts = view.list_facts() or view.add(texts).facts  # with few users, an erased one has another turn
    (query,) = corpus.generate_queries(1, texts)
    calls: dict[str, Callable[[], object]] = {
        "search": lambda: view.search(query),
        "recall": lambda: view.recall(query),
        "add": lambda: view.add(to_messages(texts)),
        "forget": lambda: view.forget(facts[number % len(facts)].id, wait=False),
        "erase": lambda: view.erase(wait=False),
    }
    return calls[operation]


def to_messages(texts: Sequence[str]) -> list[dict[str, str]]:
    return [{"role": "assistant" if number % 2 else "user", "content": text} for number, text in enumerate(texts)]


def _locate(task: Task, size: int) -> Path:
    return task.path / f"messages-{size}.db"


def open_memory(task: Task, size: int, embedder: CachedWordEmbedder | None = None, **settings: Any) -> SyncCortex:
    """Open a database without scheduled sweeps, merges and verification, whose time a random call would pay for."""
    sweeper.SWEEP_AFTER_SECONDS = task.seconds
    embedder = embedder or CachedWordEmbedder()
    return api.open(_locate(task, size), embedder=embedder, verify_every_seconds=0, verify_full_seconds=0, **settings)
