"""The cost of one user's calls as the number of users grows.

All databases are open at once and take turns, so that a change in the machine's speed cancels out of the ratios.
"""

import gc
import random
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import cache
from itertools import islice, pairwise, product

import numpy as np

from cortex.bench import corpus, figures
from cortex.bench.applications import products
from cortex.bench.applications.products import CORTEX_STORE, SQLITE_STORE, BenchTurn, StoreProduct, ViewProduct
from cortex.bench.applications.suite import GROWTH_TARGET, ITEMS_PER_USER, read_plan
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Task
from cortex.errors import Unavailable
from cortex.memory.embed.embedder import Vectors
from cortex.memory.embed.model_files import DIMENSION
from cortex.memory.embed.stub import WordEmbedder

# The rounds of each operation. Puts come last, because they add to the users' items.
_ROUNDS = (("get", 21), ("filter", 21), ("search", 11), ("put", 5))
_CALLS = 100
_CALLS_QUICK = 3
_HITS = 5
_SEARCH_TARGET = figures.at_most(10)

# The CPU milliseconds of one call in each round, by product and number of users.
_Timings = dict[tuple[str, int], list[float]]


class CachedWordEmbedder:
    """An embedder that costs almost nothing, so that the figures compare the databases."""

    name = "cached-words"

    def __init__(self) -> None:
        words = WordEmbedder(DIMENSION)
        self._embed_word = cache(lambda word: words.embed([word])[0])

    def embed(self, texts: Sequence[str], /) -> Vectors:
        return np.array([sum(map(self._embed_word, text.lower().split())) for text in texts])


class _UserWorkload:
    """One database, and a seeded sequence of calls to it that is the same for every product."""

    def __init__(self, name: str, store: ViewProduct | StoreProduct, users: int, *, quick: bool) -> None:
        self._name = name
        self._store = store
        self._users = [f"u{number}" for number in range(users)]
        self._quick = quick
        self._random = random.Random(users)  # noqa: S311  # seeded for repeatable runs
        self._turns = _generate_turns(users * ITEMS_PER_USER + _CALLS * dict(_ROUNDS)["put"])
        self._first_turns: dict[str, BenchTurn] = {}

    def fill(self) -> None:
        with products.time_writes(self._name, quick=self._quick):
            for user in self._users:
                turns = list(islice(self._turns, ITEMS_PER_USER))
                self._store.add(user, turns)
                self._first_turns[user] = turns[0]
            self._store.search(self._users[0], "warm up", _HITS)

    def time_round(self, operation: str) -> float:
        """Return the mean CPU milliseconds of an operation for random users."""
        users = self._random.choices(self._users, k=_CALLS_QUICK if self._quick else _CALLS)
        lap = self._time_puts(users) if operation == "put" else self._time_reads(operation, users)
        return lap.cpu_ms / len(users)

    def _time_puts(self, users: list[str]) -> Lap:
        turns = list(islice(self._turns, len(users)))
        with products.time_writes(self._name, quick=self._quick) as lap:
            for user, turn in zip(users, turns, strict=True):
                self._store.add(user, [turn])
        return lap

    def _time_reads(self, operation: str, users: list[str]) -> Lap:
        queries = [" ".join(self._random.sample(self._first_turns[user].text.split(), 4)) for user in users]
        with Lap() as lap:
            for user, query in zip(users, queries, strict=True):
                if not self._read(operation, user, query):
                    raise Unavailable(f"a {operation} in {self._name} returned nothing")
        return lap

    def _read(self, operation: str, user: str, query: str) -> object:
        if operation == "get":
            return self._store.get(user, self._first_turns[user].id)
        if operation == "filter":
            return self._store.filter(user, _HITS)
        return self._store.search(user, query, _HITS)


def probe(task: Task) -> list[Figure]:
    plan = read_plan(task)
    names = [name for name in plan.products if name in (*products.OWN, SQLITE_STORE)]
    embedder = CachedWordEmbedder()
    results: list[Figure] = []
    with ExitStack() as stack:
        workloads = {}
        for name, users in product(names, plan.users):
            store = products.open_product(stack, name, task.path / f"{name}-{users}.db", embedder)
            workloads[name, users] = _UserWorkload(name, store, users, quick=task.quick)
            workloads[name, users].fill()
        gc.freeze()  # Otherwise one call would pay for a collection of all products' objects.
        for operation, rounds in _ROUNDS:
            timings: _Timings = defaultdict(list)
            for _ in range(1 if task.quick else rounds):
                for key, workload in workloads.items():
                    timings[key].append(workload.time_round(operation))
            results += _list_figures(operation, timings, names, plan.users)
    return results


def _generate_turns(count: int) -> Iterator[BenchTurn]:
    for number, text in enumerate(corpus.generate_facts(count)):
        yield BenchTurn(id=f"k{number}", role="assistant" if number % 2 else "user", text=text.content)


def _list_figures(operation: str, timings: _Timings, names: list[str], sizes: Sequence[int]) -> Iterator[Figure]:
    for (name, users), samples in timings.items():
        yield figures.make_figure(f"{operation}, {users:,} users: {name}", "ms", samples)
    for name, (fewer, more) in product(names, pairwise(sizes)):
        label = f"{operation}, {more:,} against {fewer:,} users: {name}"
        target = GROWTH_TARGET if name in products.OWN else None
        yield figures.make_ratio_figure(label, timings[name, more], timings[name, fewer], target)
    for (name, users), samples in timings.items():
        if name in products.OWN and SQLITE_STORE in names and users == sizes[-1]:
            label = f"{operation}, {users:,} users, against {SQLITE_STORE}: {name}"
            target = _SEARCH_TARGET if (operation, name) == ("search", CORTEX_STORE) else None
            yield figures.make_ratio_figure(label, samples, timings[SQLITE_STORE, users], target)
