"""The cost of one user's calls on PostgreSQL, as the user and the database grow."""

import gc
import random
import statistics
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from itertools import chain, cycle, groupby, islice, product

from cortex.base.user_projects import make_user_project
from cortex.bench import corpus, figures
from cortex.bench.applications import conversations, products, scale, scratch_server
from cortex.bench.applications.growth import CachedWordEmbedder
from cortex.bench.applications.products import ScratchDatabase
from cortex.bench.applications.suite import BENCH_APPLICATIONS_SECONDS, MESSAGES_PER_USER, read_plan
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure, Target, Task
from cortex.bench.process_tree import ServerLap
from cortex.client.api import SyncCortex
from cortex.errors import Unavailable
from cortex.memory.embed.embedder import Embedder, Vectors, embed_texts

# In this many rounds of adds, each user's image is renewed once.
_ROUNDS = 8
_CALLS = 16
_AFTER_IMAGE_MIN = 8
_AFTER_IMAGE_ONE_IN = 32
_THREAD_MESSAGES = 50
# The sentences of a user's message and of the reply.
_SENTENCES = (1, 4)
# Smaller users are repeated until they have this many messages together.
_MESSAGES_PER_SIZE = 5_000
# A round has fewer searches if they would load more messages than this.
_MESSAGES_PER_ROUND = 20_000
_TURN_USER_SIZES = (500, 5_000)
_TURN_TOKENS = 2_000
_CHAT_TURNS = 8
# Copies of each user, so that empty pages and replaced images hardly count in the size of the tables.
_TURN_USER_CLONES = 9
_SEARCH_TARGET = figures.at_most(2)
_SEARCH_TARGET_MESSAGES_MAX = 500
_GROWTH_TARGET = figures.at_most(1.3)
_OUTDATE_IMAGE = "UPDATE cortex.chain SET image_size = 0, stamp = ~stamp WHERE project = %s"
_USER_TABLES = """
SELECT table_name::text, string_agg(quote_ident(column_name), ', ') FILTER (WHERE column_name <> 'project')
FROM information_schema.columns WHERE table_schema = 'cortex' GROUP BY 1 HAVING bool_or(column_name = 'project')"""

# A user, and a query. An add generates its texts from the query, and an erasure takes it as the thread.
_Calls = Sequence[tuple[str, str]]


class _CostlyEmbedder(CachedWordEmbedder):
    """Word vectors that also cost a run of `model`, if it is set. The model is too slow to fill the databases."""

    model: Embedder | None = None

    def embed(self, texts: Sequence[str], /) -> Vectors:
        if self.model is not None:
            embed_texts(self.model, texts)
        return super().embed(texts)


class _PostgresHost:
    """A memory on a scratch database, which `stack` closes."""

    def __init__(self, stack: ExitStack, database: ScratchDatabase, embedder: Embedder) -> None:
        self.memory = products.open_postgres(stack, database, embedder)
        store = self.memory._lifetime.postgres  # noqa: SLF001
        assert store is not None, "the memory is on PostgreSQL"
        self._store = store
        self._server_pid = database.server_pid
        self._sql = stack.enter_context(scratch_server.connect(database.url))
        self._tables: dict[str, str] = dict(self._sql.execute(_USER_TABLES).fetchall())

    def fill(self, texts: dict[str, list[str]], clones: int = 0) -> None:
        """Add users through the API, and then copies of their rows. The copies' chains would not verify."""
        for user, messages in texts.items():
            self._add_user(user, messages)
        for table, columns in self._tables.items():
            self._sql.cursor().executemany(
                f"INSERT INTO cortex.{table} (project, {columns}) SELECT %s, {columns} FROM cortex.{table}"
                " WHERE project = %s",
                (
                    (make_user_project(f"clone {number}"), make_user_project(user))
                    for number, user in enumerate(islice(cycle(texts), clones))
                ),
            )
        # Otherwise the server would do this work during the measurements.
        self._sql.execute("VACUUM ANALYZE")
        self._sql.execute("CHECKPOINT")

    def time_calls(self, operation: str, calls: _Calls, *, is_cold: bool) -> ServerLap:
        """Time calls and their background work. A cold call also pays for discarding a copy, as in a full cache."""
        copies = self._store.transactions.copies
        self._store.embedder.forget_queries()
        if is_cold:
            copies.discard_idle(0)
        exchanges = [scale.to_messages(_generate_texts(query, 2)) for _, query in calls]
        with ServerLap(self._server_pid) as lap:
            for (user, query), exchange in zip(calls, exchanges, strict=True):
                if operation == "search":
                    _search(self.memory, user, query)
                elif operation == "add":
                    self.memory.for_user(user).add(exchange, thread="0")
                elif operation == "erase a thread":
                    self.memory.for_user(user).erase(thread=query)
                    self.memory.for_user(user).recall(_generate_texts(query, 1)[0], max_tokens=_TURN_TOKENS)
                else:
                    self.memory.for_user(user).erase()
                self._wait_for_indexer()
                if is_cold:
                    copies.discard_idle(0)
        return lap

    def time_chat(self, user: str, exchanges: Sequence[list[str]]) -> dict[tuple[str, str], float]:
        """Return the mean cost of a turn by name and unit. The chat starts on a cold host, after a checkpoint."""
        view = self.memory.for_user(user)
        self._store.transactions.copies.discard_idle(0)
        self._store.embedder.forget_queries()
        self._sql.execute("CHECKPOINT")
        wal_before = self.read_wal_bytes()
        recalls_ms = []
        with ServerLap(self._server_pid) as total:
            for exchange in exchanges:
                with Lap() as lap:
                    view.recall(exchange[0], max_tokens=_TURN_TOKENS)
                recalls_ms.append(lap.cpu_ms)
                view.add(scale.to_messages(exchange), thread=f"chat {wal_before}")
                self._wait_for_indexer()
        count = len(exchanges)
        return {
            ("host", "ms"): (total.cpu_ms - total.server_ms) / count,
            ("host, a warm recall", "ms"): statistics.fmean(recalls_ms[1:]),
            ("host, the cold recall", "ms"): recalls_ms[0],
            ("server", "ms"): total.server_ms / count,
            ("WAL", "KiB"): (self.read_wal_bytes() - wal_before) / 1_024 / count,
        }

    def measure_copy_bytes(self, user: str) -> int:
        _search(self.memory, user, "warm up")
        with self._store.transactions.copies.borrow(make_user_project(user)) as copy:
            return copy.measure_bytes()

    def measure_disk(self) -> Iterator[Figure]:
        messages = self._select_number("count(*) FROM cortex.revision")
        sizes = {table: self._select_number(f"pg_total_relation_size('cortex.{table}')") for table in self._tables}
        sizes["all tables"] = sum(sizes.values())
        for table, size in sizes.items():
            yield figures.make_figure(f"disk per message, {messages:,} messages: {table}", "bytes", [size / messages])

    def read_wal_bytes(self) -> int:
        return self._select_number("pg_current_wal_insert_lsn() - '0/0'")

    def _add_user(self, user: str, texts: list[str]) -> None:
        """Leave the user's image halfway between two renewals, as a typical cold call finds it."""
        size = len(texts)
        imaged = max(1, size - max(_AFTER_IMAGE_MIN, size // _AFTER_IMAGE_ONE_IN))
        _add_messages(self.memory, user, texts, range(imaged))
        self._wait_for_indexer()
        self._sql.execute(_OUTDATE_IMAGE, (make_user_project(user),))
        self._store.indexer.schedule(make_user_project(user))
        self._wait_for_indexer()
        _add_messages(self.memory, user, texts, range(imaged, size))
        self._wait_for_indexer()

    def _wait_for_indexer(self) -> None:
        self._store.indexer.wait_until_idle(BENCH_APPLICATIONS_SECONDS)  # the probe's time limit ends it first

    def _select_number(self, expression: str) -> int:
        return int(self._sql.execute(f"SELECT {expression}").fetchall()[0][0])


def compare_searches(task: Task) -> list[Figure]:
    """Search users of each size in SQLite and in PostgreSQL. Both have the same users."""
    plan = read_plan(task)
    total = 0 if task.quick else _MESSAGES_PER_SIZE
    users = {size: [f"{size}-{number}" for number in range(max(1, total // size))] for size in plan.users}
    texts = {user: _generate_texts(user, size) for size in users for user in users[size]}
    model = conversations.open_embedder(task)
    embedder = _CostlyEmbedder()
    results: list[Figure] = []
    with ExitStack() as stack:
        host = _PostgresHost(stack, plan.databases[task.probe], embedder)
        host.fill(texts)
        sqlite = stack.enter_context(scale.open_memory(task, 0, embedder, vectors_sidecar_from=0))
        with products.time_writes(products.FOR_USER, quick=task.quick):
            for user, messages in texts.items():
                _add_messages(sqlite, user, messages, range(len(messages)))
            sqlite.embed()
        gc.freeze()
        for size, names in users.items():
            count = min(_CALLS, max(1, _MESSAGES_PER_ROUND // size))
            for variant, used_model in (("search", model), ("search without the model", None)):
                embedder.model = used_model
                label = f"{variant}, user of {size:,} messages"
                target = _SEARCH_TARGET if used_model and size <= _SEARCH_TARGET_MESSAGES_MAX else None
                rounds = _plan_rounds(label, names, count, quick=task.quick)
                results += _time_searches(sqlite, host, rounds, label, target)
            size_kib = host.measure_copy_bytes(names[0]) / 1_024
            results.append(figures.make_figure(f"user of {size:,} messages: working copy", "KiB", [size_kib]))
            rounds = [[(names[0], str(thread))] for thread in range(max(1, min(_ROUNDS, size // _THREAD_MESSAGES)))]
            erasures = [host.time_calls("erase a thread", calls, is_cold=False).cpu_ms for calls in rounds]
            results.append(figures.make_figure(f"user of {size:,} messages: erase a thread and recall", "ms", erasures))
    return results


def _time_searches(
    sqlite: SyncCortex, host: _PostgresHost, rounds: list[_Calls], label: str, target: Target | None
) -> Iterator[Figure]:
    timings = defaultdict(list)
    for number, calls in enumerate(rounds):
        for user in dict(calls):
            _search(host.memory, user, f"{label} {number}")
            _search(sqlite, user, f"{label} {number}")
        with Lap() as lap:
            for user, query in calls:
                _search(sqlite, user, query)
        timings["SQLite"].append(lap.cpu_ms / len(calls))
        for state in ("warm", "cold"):
            lap = host.time_calls("search", calls, is_cold=state == "cold")
            timings[state].append(lap.cpu_ms / len(calls))
            timings[f"{state}, server only"].append(lap.server_ms / len(calls))
    for name, samples in timings.items():
        yield figures.make_figure(f"{label}: {name}", "ms", samples)
    for state in ("warm", "cold"):
        yield figures.make_ratio_figure(f"{label}: {state} against SQLite", timings[state], timings["SQLite"], target)


def measure_growth(task: Task) -> list[Figure]:
    """The databases take turns. Every call is cold, so that it reads the user's rows."""
    plan = read_plan(task)
    users = [f"u{number}" for number in range(1 if task.quick else _CALLS)]
    if plan.messages[0] < len(users) * MESSAGES_PER_USER:
        raise Unavailable(f"too few messages: pass --facts of at least {len(users) * MESSAGES_PER_USER}")
    with ExitStack() as stack:
        hosts = {size: _PostgresHost(stack, plan.databases[str(size)], CachedWordEmbedder()) for size in plan.messages}
        texts = {user: _generate_texts(user, MESSAGES_PER_USER) for user in users}
        for size, host in hosts.items():
            host.fill(texts, clones=size // MESSAGES_PER_USER - len(users))
        results = list(hosts[plan.messages[-1]].measure_disk())
        gc.freeze()
        for operation, count in (("search", _CALLS), ("add", _CALLS), ("erase", _CALLS // _ROUNDS)):
            timings: dict[int, list[float]] = defaultdict(list)
            wal_kib = defaultdict(list)
            for calls, (size, host) in product(_plan_rounds(operation, users, count, quick=task.quick), hosts.items()):
                before = host.read_wal_bytes()
                timings[size].append(host.time_calls(operation, calls, is_cold=True).cpu_ms / len(calls))
                wal_kib[size].append((host.read_wal_bytes() - before) / 1_024 / len(calls))
            results += scale.list_growth_figures(operation, timings, _GROWTH_TARGET)
            if operation != "search":
                results.append(figures.make_mean_figure(f"WAL per {operation}", "KiB", wal_kib[plan.messages[-1]]))
    return results


def measure_turns(task: Task) -> list[Figure]:
    """Measure chats with the data's messages. A turn recalls with the user's message, and adds it with the reply."""
    plan = read_plan(task)
    assert plan.conversations is not None, "this probe runs only with --data"
    chats = conversations.split_exchanges(plan.conversations).values()
    exchanges = [
        [turn.text for turn in exchange]
        for exchange in chain(*chats)
        if [turn.role for turn in exchange] == ["user", "assistant"]
    ]
    turns = 2 if task.quick else _CHAT_TURNS
    count = turns * (1 if task.quick else _ROUNDS)
    if len(exchanges) <= count:
        raise Unavailable(f"too few exchanges: the data has {len(exchanges)}, and needs more than {count}")
    random.Random(0).shuffle(exchanges)  # noqa: S311
    stored = list(chain(*exchanges[count:]))
    sizes = plan.users or (_TURN_USER_SIZES[:1] if task.quick else _TURN_USER_SIZES)
    texts = {f"user of {size:,} messages": list(islice(cycle(stored), size)) for size in sizes}
    results = [figures.make_mean_figure("length of a message", "characters", list(map(len, chain(*exchanges))))]
    embedder = _CostlyEmbedder()
    model = conversations.open_embedder(task)
    samples = defaultdict(list)
    with ExitStack() as stack:
        host = _PostgresHost(stack, plan.databases[task.probe], embedder)
        host.fill(texts, clones=0 if task.quick else _TURN_USER_CLONES * len(texts))
        results += host.measure_disk()
        embedder.model = model
        gc.freeze()
        for start, user in product(range(0, count, turns), texts):
            for (name, unit), value in host.time_chat(user, exchanges[start : start + turns]).items():
                samples[f"turn, {user}: {name}", unit].append(value)
    return results + [figures.make_mean_figure(name, unit, values) for (name, unit), values in samples.items()]


def _plan_rounds(label: str, users: list[str], count: int, *, quick: bool) -> list[_Calls]:
    """Return rounds of `count` calls, for which the users take turns. Each has a new query about the first thread."""
    calls = []
    for number, user in enumerate(islice(cycle(users), 1 if quick else _ROUNDS * count)):
        (query,) = corpus.generate_queries(1, _generate_texts(user, _THREAD_MESSAGES), label=f"{label} {number}")
        calls.append((user, query))
    return [calls[start : start + count] for start in range(0, len(calls), count)]


def _search(memory: SyncCortex, user: str, query: str) -> None:
    if not memory.for_user(user).search(query, top_k=10):
        raise Unavailable("a search returned nothing")


def _generate_texts(label: str, count: int) -> list[str]:
    sentences = (text.content for text in corpus.generate_facts(count * max(_SENTENCES), label=label))
    return [" ".join(islice(sentences, length)) for length in islice(cycle(_SENTENCES), count)]


def _add_messages(memory: SyncCortex, user: str, texts: list[str], numbers: range) -> None:
    messages = scale.to_messages(texts)
    for thread, batch in groupby(numbers, lambda number: number // _THREAD_MESSAGES):
        memory.for_user(user).add([messages[number] for number in batch], thread=str(thread))
