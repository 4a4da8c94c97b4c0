"""The runner of the `applications` suite. It measures growth with the number of users, and recall on conversations."""

import time
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base import times
from cortex.base.progress import Progress
from cortex.bench import figures, machine, steps
from cortex.bench.applications import products
from cortex.bench.applications.products import ScratchDatabase
from cortex.bench.figures import Benchmark, Figure, PeerProduct, Task
from cortex.bench.memory.peers import find_version
from cortex.bench.retrieval import datasets, locomo, longmemeval
from cortex.bench.retrieval.collection import Collection
from cortex.bench.retrieval.suite import shorten_collection
from cortex.bench.steps import Options, Step, StepCounter
from cortex.errors import Invalid, Unavailable, advise_extra

ITEMS_PER_USER = 20
MESSAGES_PER_USER = 200
GROWTH_TARGET = figures.at_most(1.5)
BENCH_APPLICATIONS_SECONDS = 3 * 3_600
# The disk space for one item in all products together.
BENCH_ITEM_BYTES = 16 << 10
BENCH_MESSAGE_BYTES = 4 << 10

_USERS = (100, 1_000, 10_000)
_USERS_QUICK = (2, 4)
_USER_SIZES = (50, 500, 5_000, 50_000)
_POSTGRES_SEARCHES = "searches on PostgreSQL"
_POSTGRES_TURNS = "turns on PostgreSQL"
_PLAN_FILE = "plan.json"


class ApplicationsPlan(Struct, frozen=True):
    """The probes' input: the products that can run, the numbers of users and messages, and the conversations.

    With `--postgres`, `users` has the users' sizes, and `databases` is keyed by product, probe or number of messages.
    """

    products: list[str]
    users: list[int]
    messages: list[int]
    conversations: Collection | None
    databases: dict[str, ScratchDatabase] = {}


def run(options: Options, progress: Progress) -> Benchmark:
    started_at = times.now()
    started = time.monotonic()
    own = (products.FOR_USER, products.POSTGRES) if options.postgres else products.OWN
    reasons = {name: _explain_skipped(name, options) for name in (*own, *options.against)}
    names = [name for name, why in reasons.items() if why is None]
    plan = ApplicationsPlan(names, _choose_users(options), sorted(set(options.facts)), read_conversations(options))
    items = ITEMS_PER_USER * sum(plan.users)
    if options.postgres:
        items = sum(plan.users)
    if plan.conversations is not None:
        items += len(plan.conversations.documents)
    probes = _choose_probes(plan, on_postgres=bool(options.postgres))
    planned = [Step(name=probe, probe=probe, seconds=BENCH_APPLICATIONS_SECONDS) for probe in probes]
    needed_bytes = BENCH_ITEM_BYTES * items + BENCH_MESSAGE_BYTES * sum(plan.messages)
    with ExitStack() as databases, steps.make_temporary_folder(needed_bytes) as folder:
        if options.postgres:
            _create_databases(databases, options.postgres, plan, probes)
        else:
            planned += _plan_message_steps(plan.messages)
        described = machine.describe(folder, quick=options.quick)
        (folder / _PLAN_FILE).write_bytes(msgspec.json.encode(plan))
        results = steps.run_steps(planned, folder, StepCounter(progress, len(planned)), quick=options.quick)
    results += _compare_memory(results, plan.messages)
    results += [figures.skip_figure(name, "", why) for name in own if (why := reasons[name])]
    return Benchmark(
        suite=options.suite,
        started_at=started_at,
        seconds=round(time.monotonic() - started, 1),
        machine=described,
        figures=results,
        peers=[_describe_peer(name, why) for name, why in reasons.items() if name in products.PEERS],
    )


def read_plan(task: Task) -> ApplicationsPlan:
    return msgspec.json.decode((task.path / _PLAN_FILE).read_bytes(), type=ApplicationsPlan)


def name_peak_memory(messages: int) -> str:
    return f"peak memory, {messages:,} messages"


def _choose_probes(plan: ApplicationsPlan, *, on_postgres: bool) -> list[str]:
    form = plan.conversations.form if plan.conversations else None
    probes = []
    if on_postgres and form == longmemeval.FORM:
        probes.append(_POSTGRES_TURNS)
    elif plan.users:
        probes.append(_POSTGRES_SEARCHES if on_postgres else "many users")
    if form == locomo.FORM:
        probes.append("conversations")
    elif form == longmemeval.FORM and not on_postgres:
        probes.append("recalled text")
    if on_postgres and plan.messages:
        probes.append("growth on PostgreSQL")
    return probes


def _create_databases(stack: ExitStack, url: str, plan: ApplicationsPlan, probes: list[str]) -> None:
    """Add the databases to the plan. This process drops them, because a probe may be killed."""
    try:
        from cortex.bench.applications import scratch_server  # it needs an extra
    except ImportError as error:
        raise Unavailable(f"cannot use PostgreSQL: {error}", advise_extra("postgres")) from None
    keys = [str(size) for size in plan.messages]
    keys += [probe for probe in probes if probe in (_POSTGRES_SEARCHES, _POSTGRES_TURNS)]
    if "conversations" in probes:
        keys += [name for name in plan.products if name in (products.POSTGRES, products.MEM0_PGVECTOR)]
    for key in keys:
        plan.databases[key] = stack.enter_context(scratch_server.create_database(url))


def _plan_message_steps(sizes: list[int]) -> list[Step]:
    if not sizes:
        return []
    if sizes[0] < 2 * MESSAGES_PER_USER:
        raise Invalid(f"too few messages: {sizes[0]}", f"pass --facts of at least {2 * MESSAGES_PER_USER}")
    probes = [
        ("load messages", 0),
        *(("memory among messages", size) for size in sizes),
        ("calls among messages", 0),
        ("sweep", sizes[-1]),
    ]
    return [Step(name=probe, probe=probe, size=size, seconds=BENCH_APPLICATIONS_SECONDS) for probe, size in probes]


def _compare_memory(results: list[Figure], sizes: list[int]) -> list[Figure]:
    values = {figure.name: figure.value for figure in results}
    peaks = {size: [peak] for size in sizes if (peak := values.get(name_peak_memory(size)))}
    return [
        figures.make_ratio_figure(
            f"peak memory, {more:,} against {fewer:,} messages", peaks[more], peaks[fewer], GROWTH_TARGET
        )
        for fewer, more in pairwise(peaks)
    ]


def _explain_skipped(name: str, options: Options) -> str | None:
    if name == products.MEM0_PGVECTOR and not options.postgres:
        return "it is compared only with --postgres"
    needing_data = products.PEERS if options.postgres else products.MEM0_STORES
    if name in needing_data and not options.data:
        return "it is compared only with --data"
    return products.explain_missing(name)


def _choose_users(options: Options) -> list[int]:
    if options.users or options.data or options.facts:
        return sorted(set(options.users))
    if options.postgres:
        return list(_USER_SIZES[:1] if options.quick else _USER_SIZES)
    return list(_USERS_QUICK if options.quick else _USERS)


def read_conversations(options: Options) -> Collection | None:
    if not options.data:
        return None
    path = Path(options.data)
    collection = longmemeval.pool_answer_sessions(path) if longmemeval.has_format(path) else datasets.read(path)
    if collection.form not in (locomo.FORM, longmemeval.FORM):
        raise Invalid(f"{options.data} has no conversations", "pass a file in the format of LoCoMo or LongMemEval")
    if collection.form == longmemeval.FORM and options.against:
        raise Invalid("cannot compare other products on LongMemEval", "omit --against, or pass LoCoMo")
    return shorten_collection(collection) if options.quick else collection


def _describe_peer(name: str, why_skipped: str | None) -> PeerProduct:
    """Return a peer's version or the reason to skip it. Its figures are listed with Cortex's."""
    if why_skipped is not None:
        return PeerProduct(name=name, version=None, figures=[], ratios=[], note=f"skipped, because {why_skipped}")
    return PeerProduct(name=name, version=find_version(products.PACKAGES[name][0]), figures=[], ratios=[])
