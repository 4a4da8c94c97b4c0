"""The benchmark suites: their options, their steps, and the runner that collects the results."""

import time
from collections.abc import Callable
from itertools import chain
from pathlib import Path
from types import MappingProxyType

import msgspec
from msgspec import structs

from cortex.base import limits, times
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system import files
from cortex.bench import figures, machine, steps
from cortex.bench.applications import jobs as applications
from cortex.bench.applications import products
from cortex.bench.applications.verdicts import AnswerScore
from cortex.bench.attacks import matrix
from cortex.bench.figures import AttackRow, Benchmark, Figure
from cortex.bench.memory import peers
from cortex.bench.month import suite as month
from cortex.bench.month.suite import MonthResult
from cortex.bench.notes import suite as notes
from cortex.bench.retrieval import suite
from cortex.bench.retrieval.suite import Retrieval, RetrievalSets
from cortex.bench.sessions import suite as sessions
from cortex.bench.sessions.suite import LabelScore, SessionsResult
from cortex.bench.steps import Options, Step, StepCounter
from cortex.bench.votes import plots, scenarios
from cortex.errors import CortexError, Invalid

BENCH_SIZES_MAX = 4
BENCH_SIMULATION_SECONDS = 3_600
BENCH_ATTACKS_SECONDS = 3_600
BENCH_LINKING_SECONDS = 3_600
BENCH_COMMANDS_SECONDS = 3_600
# The disk space needed per item, in Cortex's database and in each peer's.
BENCH_VECTOR_BYTES = 4 << 10
BENCH_VOTE_BYTES = 2 << 10
BENCH_PEER_FACT_BYTES = 16 << 10
# Three clusters of three, and each etcd reserves 128 MB for its log.
BENCH_CLUSTER_BYTES = 1_536 << 20
# The faults take 20 minutes, or longer if nodes recover slowly.
BENCH_AVAILABILITY_SECONDS = 3_600
BENCH_CODE_SECONDS = 3_600
# A verification has a low priority, so it is slow while searches keep its core busy.
BENCH_VERIFICATION_SECONDS = 3_600
# The disk space for one generated file, across several checkouts and the index.
BENCH_CODE_FILE_BYTES = 64 << 10

_FACTS = (10_000, 100_000)
_FACTS_QUICK = (200,)
_FILES = (1_500, 15_000)
_FILES_QUICK = (60,)
# Some suites override the default numbers of facts to search and of entries to verify.
_FACTS_OF = MappingProxyType({"commands": (5_000,), "edge": (10_000,)})
_ENTRIES = (10_000, 100_000)
_ENTRIES_QUICK = (200,)
_ENTRIES_OF = MappingProxyType({"ledger": (10_000, 1_000_000), "edge": (100_000,)})
# Appends are timed at these log sizes and at the verified sizes, to check that they do not slow down.
_APPENDED = (1, 1_000, 100_000)
_APPENDED_QUICK = (1,)
_PEERS = MappingProxyType({"memory": peers.PEERS, "vectors": peers.VECTOR_PEERS, "applications": products.PEERS})
# The options that each suite accepts. All suites accept `suite` and `quick`.
_SUITE_OPTIONS = MappingProxyType(
    {
        "memory": {"against", "facts", "entries", "only"},
        "commands": {"facts"},
        "vectors": {"against", "facts"},
        "retrieval": {"data", "results"},
        "applications": applications.OPTIONS,
        "month": {"data", "results", "agent"},
        "sessions": {"data", "results", "first", "labels"},
        "notes": {"data", "questions", "results"},
        "trust": {"plot"},
        "ledger": {"entries", "only"},
        "edge": {"baseline", "facts", "entries", "only"},
        "cluster": {"only"},
        "code": {"files", "repository", "only"},
    }
)

SUITES = tuple(_SUITE_OPTIONS)


def run(
    options: Options, progress: Progress = ignore_progress
) -> Benchmark | Retrieval | RetrievalSets | MonthResult | SessionsResult | LabelScore | AnswerScore:
    """Run a suite in a temporary folder. This blocks for minutes unless `quick` is set.

    Raises Invalid for unknown values or options that the suite does not accept, Unavailable if disk space or matplotlib
    is missing, and Conflict if the plot file exists.
    """
    _check_options(options)
    _check_plot(options)
    _check_repository(options)
    _check_baseline(options)
    if options.suite == "applications":
        return applications.run(options, progress)
    if options.suite == "sessions":
        return sessions.run(options, progress)
    if options.suite == "notes":
        return notes.run(options, progress)
    if options.suite == "month":
        return month.run(options, progress)
    return (
        suite.run(options, progress)
        if options.suite == "retrieval"
        else _run_suite(_apply_default_sizes(options), progress)
    )


def _run_suite(options: Options, progress: Progress) -> Benchmark:
    started_at = times.now()
    started = time.monotonic()
    versions = {name: peers.find_version(name) for name in options.against}
    cortex_steps = steps.select_steps(_STEP_LISTERS[options.suite](options), options.only)
    peer_steps = {
        name: _PEER_STEP_LISTERS[options.suite](options, name) for name, installed in versions.items() if installed
    }
    counter = StepCounter(progress, len(cortex_steps) + sum(map(len, peer_steps.values())))
    with steps.make_temporary_folder(_estimate_disk_bytes(options)) as folder:
        described = machine.describe(folder, quick=options.quick)
        results = steps.run_steps(cortex_steps, folder, counter, quick=options.quick)
        peer_results = {
            name: steps.run_in_own_folder(each, folder / name, counter, quick=options.quick)
            for name, each in peer_steps.items()
        }
        results += _save_plot(options, folder)
        attack_rows = _read_attack_rows(folder)
    return Benchmark(
        suite=options.suite,
        started_at=started_at,
        seconds=round(time.monotonic() - started, 1),
        machine=described,
        figures=results,
        peers=[
            steps.compare_peer(name, installed, peer_results.get(name, []), results)
            for name, installed in versions.items()
        ],
        attacks=attack_rows,
    )


def _check_options(options: Options) -> None:
    if options.suite not in SUITES:
        raise Invalid(f"unknown suite {options.suite!r}", f"choose one of {', '.join(SUITES)}")
    for name in sorted(set(chain(*_SUITE_OPTIONS.values()))):
        if getattr(options, name) and name not in _SUITE_OPTIONS[options.suite]:
            owners = [suite for suite, owned in _SUITE_OPTIONS.items() if name in owned]
            raise Invalid(
                f"the {options.suite} suite does not accept --{name}", f"use it with --suite {' or '.join(owners)}"
            )
    for name in options.against:
        if name not in _PEERS[options.suite]:
            raise Invalid(f"cannot compare with {name!r}", f"choose from {', '.join(_PEERS[options.suite])}")
    for name in ("facts", "entries", "files", "users"):
        sizes = getattr(options, name)
        if len(sizes) > BENCH_SIZES_MAX or not all(0 < size <= limits.BENCH_FACTS_MAX for size in sizes):
            raise Invalid(
                f"invalid --{name}: {', '.join(map(str, sizes))}",
                f"pass at most {BENCH_SIZES_MAX} sizes, each from 1 to {limits.BENCH_FACTS_MAX}",
            )


def _check_plot(options: Options) -> None:
    """Check that the plot can be drawn before spending minutes on the simulation."""
    if not options.plot:
        return
    target = Path(options.plot)
    plots.choose_format(target)
    files.refuse_existing(target)
    if not target.parent.is_dir():
        raise Invalid(f"the folder {target.parent} does not exist", "create it, or pass another --plot path")


def _check_repository(options: Options) -> None:
    if options.repository and options.files:
        raise Invalid("cannot use both --files and --repository", "--files is for generated projects; choose one")
    if options.repository and not any(Path(options.repository, name).exists() for name in (".git", "HEAD")):
        raise Invalid(f"{options.repository} is not a git repository", "pass the root folder of a local repository")


def _check_baseline(options: Options) -> None:
    if not options.baseline:
        return
    if not Path(options.baseline, "cortex", "__init__.py").is_file():
        raise Invalid(f"{options.baseline} has no cortex package", "pass a checkout's src folder, or site-packages")
    if not any(step.peer for step in steps.select_steps(_list_edge_steps(_apply_default_sizes(options)), options.only)):
        raise Invalid("no selected step uses --baseline", 'add --only "steady full-text load,"')


def _apply_default_sizes(options: Options) -> Options:
    facts = options.facts or (_FACTS_QUICK if options.quick else _FACTS_OF.get(options.suite, _FACTS))
    entries = options.entries or (_ENTRIES_QUICK if options.quick else _ENTRIES_OF.get(options.suite, _ENTRIES))
    projects = options.files or (_FILES_QUICK if options.quick else _FILES)
    accepted = _SUITE_OPTIONS[options.suite]
    return structs.replace(
        options,
        against=tuple(dict.fromkeys(options.against)),
        facts=tuple(sorted(set(facts))) if "facts" in accepted else (),
        entries=tuple(sorted(set(entries))) if "entries" in accepted else (),
        files=tuple(sorted(set(projects))) if "files" in accepted else (),
    )


def _estimate_disk_bytes(options: Options) -> int:
    """Estimate the disk space for the databases of all sizes, plus one peer at a time."""
    if options.suite == "cluster":
        return BENCH_CLUSTER_BYTES
    if options.suite == "code":
        return BENCH_CODE_FILE_BYTES * sum(options.files)
    if options.suite == "commands":  # Three copies of the database. The repository fits in the margin.
        return 3 * (limits.BENCH_FACT_BYTES + BENCH_VECTOR_BYTES) * sum(options.facts)
    if options.suite == "ledger":
        return BENCH_VOTE_BYTES * sum(_list_votes_log_sizes(options))
    own = limits.BENCH_FACT_BYTES * sum({*options.facts, *options.entries})
    if options.suite == "memory":  # The review and dashboard benchmarks have their own databases.
        own += 2 * limits.BENCH_FACT_BYTES * sum(options.facts)
    if options.suite == "vectors":
        own += BENCH_VECTOR_BYTES * sum(options.facts)
    return own + BENCH_PEER_FACT_BYTES * bool(options.against) * sum(options.facts)


def _list_memory_steps(options: Options) -> list[Step]:
    served = options.facts[0]
    plan = [
        Step(name="storing", probe="stores"),
        Step(name="storing on a slow disk", probe="slow disk"),
        Step(name="storing from several processes", probe="processes"),
        Step(name="importing a vault", probe="vault"),
        Step(name=f"subscribing to {served:,} facts", probe="subscription", size=served),
        Step(name="cortex --version", probe="version"),
        *(Step(name=f"dashboard with {size:,} facts", probe="dashboard", size=size) for size in options.facts),
    ]
    if len(options.facts) > 1:
        plan.append(Step(name="growth of the dashboard", probe="dashboard growth"))
    for size in sorted({*options.facts, *options.entries}):
        plan.append(Step(name=f"loading {size:,} facts", probe="fill", size=size, prepares=True))
        if size in options.facts:
            plan.append(Step(name=f"searching {size:,} facts", probe="searches", size=size))
            plan.append(Step(name=f"hook on {size:,} facts", probe="hook", size=size))
            plan.append(Step(name=f"prompt hook on {size:,} facts", probe="prompt hook", size=size))
        if size == served:
            plan.append(Step(name="MCP server", probe="mcp", size=size))
        if size in options.entries:
            plan.append(Step(name=f"integrity of {size:,} entries", probe="integrity", size=size))
        if size in options.facts:  # This step comes last, because it adds facts to the database.
            plan.append(Step(name=f"storing into {size:,} facts", probe="store command", size=size))
    for size in options.facts:
        plan.append(
            Step(
                name=f"{size:,} facts to review",
                probe="fill review",
                size=size,
                seconds=BENCH_LINKING_SECONDS,
                prepares=True,
            )
        )
        plan.append(Step(name=f"reviewing {size:,} facts", probe="review", size=size))
    if len(options.facts) > 1:
        plan.append(Step(name="growth of the review", probe="review growth"))
        plan.append(Step(name="growth of a batch", probe="store growth"))
    return plan


def _list_memory_peer_steps(options: Options, peer: str) -> list[Step]:
    searched = (Step(name=f"searching {n:,} facts", probe="peer searches", size=n, peer=peer) for n in options.facts)
    return list(chain([Step(name="storing", probe="peer stores", peer=peer)], searched))


def _list_command_steps(options: Options) -> list[Step]:
    return [
        Step(name=f"commands on {size:,} facts", probe="commands", size=size, seconds=BENCH_COMMANDS_SECONDS)
        for size in options.facts
    ]


def _list_vector_steps(options: Options) -> list[Step]:
    plan = [
        Step(name="embedding", probe="embedder"),
        Step(name="making vectors", probe="make vectors", size=options.facts[-1]),
    ]
    for size in options.facts:
        plan += [
            Step(name=f"storing vectors of {size:,} facts", probe="fill vectors", size=size),
            Step(name=f"vectors of {size:,} facts", probe="vectors", size=size),
            Step(name=f"hybrid search of {size:,} facts", probe="meaning", size=size),
            Step(name=f"first answer from {size:,} facts", probe="first answer", size=size),
            Step(name=f"MCP server on {size:,} facts", probe="mcp memory", size=size),
        ]
    return [*plan, Step(name="graph", probe="graph", size=options.facts[0])]


def _list_vector_peer_steps(options: Options, peer: str) -> list[Step]:
    return [Step(name=f"vectors of {n:,} facts", probe="peer vectors", size=n, peer=peer) for n in options.facts]


def _list_trust_steps(options: Options) -> list[Step]:
    seconds = BENCH_SIMULATION_SECONDS
    plan = [
        Step(name=scenario.name, probe="trust", mode=key, seconds=seconds)
        for key, scenario in scenarios.list_scenarios(quick=options.quick).items()
    ]
    if options.plot:
        plan.append(Step(name="plot", probe="plot trust", mode=plots.choose_format(Path(options.plot))))
    return plan


def _list_ledger_steps(options: Options) -> list[Step]:
    return [
        Step(name="voting", probe="voting"),
        Step(name="the verify command", probe="verify command"),
        *(
            Step(name=f"a log of {size:,} votes", probe="fill votes", size=size, prepares=True)
            for size in _list_votes_log_sizes(options)
        ),
        *(Step(name=f"integrity of {size:,} votes", probe="vote integrity", size=size) for size in options.entries),
        Step(name="appending", probe="append votes"),
        Step(name="attacks", probe="attacks", seconds=BENCH_ATTACKS_SECONDS),
    ]


def _list_edge_steps(options: Options) -> list[Step]:
    baseline = str(Path(options.baseline).resolve()) if options.baseline else ""
    plan = []
    for size in options.facts:
        probes = {
            "a file for nodes": "edge file",
            "steady full-text load": "edge steady",
            "steady full-text load on two workers": "edge steady, two workers",
            "steady team load": "edge steady, team",
            "capacity of one and two workers": "edge capacity",
            "overload": "edge overload",
            "start of a node": "edge boot",
            "searching by words": "edge searches",
            "recalling": "edge recall",
            "storing": "edge stores",
            "a node in edge mode": "edge small",
            "MCP over the network": "edge tools",
            "MCP over stdio": "edge stdio",
            "vectors for nodes": "edge vectors",
            "steady hybrid load": "edge steady, embedding",
            "start of a node with the embedder": "edge boot, embedding",
            "a node with the embedder": "edge meaning",
        }
        plan += [
            Step(
                name=f"{name}, {size:,} facts",
                probe=probe,
                size=size,
                peer=baseline if probe == "edge steady" else "",
                prepares=probe in {"edge file", "edge vectors"},
            )
            for name, probe in probes.items()
        ]
    plan.append(Step(name="repeated questions among writes", probe="edge fresh"))
    for size in options.entries:
        name = f"verifying {size:,} entries beside searches"
        plan.append(Step(name=name, probe="edge verification", size=size, seconds=BENCH_VERIFICATION_SECONDS))
    return plan


def _list_cluster_steps(options: Options) -> list[Step]:
    return [
        Step(name="votes through three nodes", probe="cluster votes"),
        Step(name="the leader's death", probe="cluster failover"),
        Step(name="availability under faults", probe="cluster availability", seconds=BENCH_AVAILABILITY_SECONDS),
        Step(name="a device catching up", probe="cluster device"),
    ]


def _list_code_steps(options: Options) -> list[Step]:
    repository = str(Path(options.repository).resolve()) if options.repository else ""
    sizes = (0,) if repository else options.files
    plan = []
    for size in sizes:
        probes = {"making the project": "code project", "answers": "code answers"}
        if size == sizes[0]:
            probes |= {"memory of all processes": "code footprint", "versions and sessions": "code teamwork"}
        label = Path(repository).name or f"{size:,} files"
        plan += [
            Step(
                name=f"{label}, {name}",
                probe=probe,
                size=size,
                mode=repository,
                seconds=BENCH_CODE_SECONDS,
                prepares=probe == "code project",
            )
            for name, probe in probes.items()
        ]
    if len(sizes) > 1:
        plan.append(Step(name="growth with the number of files", probe="code growth"))
    return [*plan, Step(name="precision and recall of calls", probe="code accuracy")]


def _list_votes_log_sizes(options: Options) -> list[int]:
    return sorted({*(_APPENDED_QUICK if options.quick else _APPENDED), *options.entries})


def _save_plot(options: Options, folder: Path) -> list[Figure]:
    """Copy the plot, if any, to the requested path. Report a failure as a figure, so that results are not lost."""
    drawn = plots.locate_plot_file(folder)
    if not options.plot or not drawn.exists():
        return []
    try:
        files.write_atomically(Path(options.plot), drawn.read_bytes())
    except CortexError as error:
        return [figures.report_failure("plot", error.message)]
    return []


def _read_attack_rows(folder: Path) -> list[AttackRow]:
    path = matrix.locate_table_file(folder)
    return msgspec.json.decode(path.read_bytes(), type=list[AttackRow]) if path.exists() else []


_STEP_LISTERS: MappingProxyType[str, Callable[[Options], list[Step]]] = MappingProxyType(
    {
        "memory": _list_memory_steps,
        "commands": _list_command_steps,
        "vectors": _list_vector_steps,
        "trust": _list_trust_steps,
        "ledger": _list_ledger_steps,
        "edge": _list_edge_steps,
        "cluster": _list_cluster_steps,
        "code": _list_code_steps,
    }
)
_PEER_STEP_LISTERS: MappingProxyType[str, Callable[[Options, str], list[Step]]] = MappingProxyType(
    {"memory": _list_memory_peer_steps, "vectors": _list_vector_peer_steps}
)
