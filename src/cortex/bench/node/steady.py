"""Latency and CPU time at a steady request rate, against the bare server and optionally another Cortex."""

import statistics
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

from msgspec import structs

from cortex.bench import figures, process_tree
from cortex.bench.figures import Figure, Task
from cortex.bench.node import node_process, open_load, turns
from cortex.bench.node.turns import LiveServer
from cortex.errors import Unavailable

TARGET_RATE = 1_000
# Servers are compared at a rate that they can sustain, because refusals remove the expensive requests from the mix.
COMPARED_RATE = 500
# If neither rate holds, these are tried in turn until one does.
LOWER_RATES = (250, 100, 50)
P99_MS_MAX = 20
# On a slow machine, one hybrid search can exceed the target by itself. This limit shows the rate that is still usable.
USABLE_P99_MS_MAX = 100

_BARE = "bare server"
# A busy server links facts every five seconds. A shorter turn would miss the delay that this causes.
_TURN_SECONDS = 6
_TURN_SECONDS_QUICK = 0.2
_ROUNDS = 3
_CACHED_ROUNDS = 11
# How often a turn of cached searches sends each repeated query.
_CACHED_REPEATS = 30


@dataclass(frozen=True)
class SteadyTurn:
    """The measurements of one turn.

    `backlog` has the number of facts that wait for each kind of background work when the load ends. `cpu_ms` is per
    request and includes that work. It is None if the system does not report it or the server left out requests.
    """

    planned: int
    load: open_load.ScheduledLoad
    hit_share: float
    cpu_ms: float | None
    backlog: dict[str, int]
    drain_seconds: float

    @property
    def unsent(self) -> int:
        return self.planned - self.load.statuses.total() - self.load.broken


def measure_full_text(task: Task) -> list[Figure]:
    name = "steady full-text load"
    with ExitStack() as stack:
        own = stack.enter_context(turns.serve_copy(task, "steady"))
        references = {_BARE: stack.enter_context(turns.serve_bare(task))}
        if task.peer:
            references["baseline"] = stack.enter_context(turns.serve_baseline(task))
        cached = _compare_cached_searches(task, own, references)
        results = _compare_rates(task, name, own, references)
    # Programs may look for this ratio under its name without a rate.
    ratio = "CPU against the bare server"
    compared = [figure for figure in results if figure.name == f"{name}, {COMPARED_RATE} requests/s: {ratio}"]
    return [*results, *(structs.replace(figure, name=f"{name}: {ratio}") for figure in compared), *cached]


def measure_two_workers(task: Task) -> list[Figure]:
    with turns.serve_copy(task, "steady", workers=2) as own:
        return _compare_with_bare(task, "steady full-text load on two workers", own)


def measure_team(task: Task) -> list[Figure]:
    with turns.serve_copy(task, "steady", is_team=True) as own:
        return _compare_with_bare(task, "steady team load", own)


def measure_hybrid(task: Task) -> list[Figure]:
    with turns.serve_copy(task, "steady", mode="hybrid") as own:
        return _compare_with_bare(task, "steady hybrid load", own)


def _compare_with_bare(task: Task, name: str, own: LiveServer) -> list[Figure]:
    with turns.serve_bare(task) as bare:
        return _compare_rates(task, name, own, {_BARE: bare}, suffix=f" next to the {name}")


def _compare_rates(
    task: Task, name: str, own: LiveServer, references: Mapping[str, LiveServer], suffix: str = ""
) -> list[Figure]:
    """Compare a server with each reference. Only the bare server also runs at the lower rates."""
    results: list[Figure] = []
    own_turns: dict[int, list[SteadyTurn]] = {}
    for rate in (COMPARED_RATE, TARGET_RATE, *LOWER_RATES):
        if rate in LOWER_RATES:
            if task.quick or _find_highest_rate(own_turns, P99_MS_MAX):
                break
            references = {_BARE: references[_BARE]}
        count = round(rate * (_TURN_SECONDS_QUICK if task.quick else _TURN_SECONDS))
        servers = [own, *references.values()]
        taken = turns.take_turns(servers, 1 if task.quick else _ROUNDS, partial(_run_turn, rate=rate, count=count))
        results += report_turns(name, rate, taken[own])
        for reference, other in references.items():
            results += report_ratios(f"{name}, {rate:,} requests/s", taken[own], reference, taken[other])
            results += report_turns(reference + suffix, rate, taken[other])
        own_turns[rate] = taken[own]
    return results + report_highest_rates(name, own_turns)


def _run_turn(server: LiveServer, *, rate: int, count: int) -> SteadyTurn:
    served = server.served
    requests = server.mix.take(count)
    lookups = node_process.read_cache_lookups(served)
    before_ms = served.read_cpu_ms()
    load = open_load.send_at_rate(served.port, requests, rate, greeting=served.encode_greeting())
    if not load.times:
        raise Unavailable("the server did not reply to any request")
    backlog = server.count_backlog()
    drain_seconds = server.drain_backlog()
    after_ms = served.read_cpu_ms()
    cpu_ms = None
    if before_ms is not None and after_ms is not None and len(load.times) == count:
        cpu_ms = (after_ms - before_ms) / count
    hit_share = node_process.measure_hit_share(served, since=lookups)
    return SteadyTurn(count, load, hit_share, cpu_ms, backlog, drain_seconds)


def _compare_cached_searches(task: Task, own: LiveServer, references: Mapping[str, LiveServer]) -> list[Figure]:
    if own.served.read_cpu_ms() is None:
        return [figures.skip_figure("cached search: CPU", "ms", "this system does not report it")]

    def measure_cpu_ms(server: LiveServer) -> float:
        requests = server.mix.repeated * (1 if task.quick else _CACHED_REPEATS)
        with process_tree.ServerLap(server.served.pid) as lap:
            server.measure_rate(requests)
        return lap.server_ms / len(requests)

    taken = turns.take_turns([own, *references.values()], 1 if task.quick else _CACHED_ROUNDS, measure_cpu_ms)
    results = [figures.make_figure("cached search: CPU", "ms", taken[own])]
    for reference, other in references.items():
        results.append(
            figures.make_ratio_figure(f"cached search: CPU against the {reference}", taken[own], taken[other])
        )
    return results


def report_turns(server: str, rate: int, taken: list[SteadyTurn]) -> list[Figure]:
    """Return a server's median and range over its turns. Refusals and errors are totals, so that none is hidden."""
    name = f"{server}, {rate:,} requests/s"
    target = figures.below(P99_MS_MAX) if rate == TARGET_RATE else None
    planned = sum(turn.planned for turn in taken)
    refused = sum(turn.load.refused for turn in taken)
    errors = sum(turn.load.failed for turn in taken) - refused
    unsent = sum(turn.unsent for turn in taken)
    note = f"stopped early: {unsent:,} of {planned:,} requests were not sent" if unsent else ""
    results = [
        figures.make_figure(f"{name}: p50", "ms", [turn.load.percentile_ms(50) for turn in taken]),
        figures.make_figure(f"{name}: p99", "ms", _list_p99_ms(taken), target, note),
        figures.make_figure(f"{name}: refused", "%", [100 * refused / planned], figures.at_most(0)),
        figures.make_figure(f"{name}: errors", "", [errors], figures.at_most(0)),
        figures.make_figure(f"{name}: cache hit rate", "%", [100 * turn.hit_share for turn in taken]),
    ]
    if costs := [turn.cpu_ms for turn in taken if turn.cpu_ms is not None]:
        results.append(figures.make_figure(f"{name}: CPU", "ms", costs))
    for work in taken[0].backlog:
        counts = [turn.backlog[work] for turn in taken]
        results.append(figures.make_figure(f"{name}: waiting for {work} at the end", "facts", counts))
    if taken[0].backlog:
        results.append(figures.make_figure(f"{name}: backlog drained in", "s", [turn.drain_seconds for turn in taken]))
    return results


def report_ratios(name: str, taken: list[SteadyTurn], reference: str, others: list[SteadyTurn]) -> list[Figure]:
    """Return the median and range of the ratios between two servers' turns in the same round."""
    p99 = figures.make_ratio_figure(f"{name}: p99 against the {reference}", _list_p99_ms(taken), _list_p99_ms(others))
    if not _is_complete(taken + others):
        p99 = structs.replace(p99, note="some requests got an error or were not sent")
    costs = [own.cpu_ms / other.cpu_ms for own, other in zip(taken, others, strict=True) if own.cpu_ms and other.cpu_ms]
    if not costs:
        return [p99]
    return [p99, figures.make_figure(f"{name}: CPU against the {reference}", "times", costs)]


def report_highest_rates(name: str, turns_by_rate: Mapping[int, list[SteadyTurn]]) -> list[Figure]:
    results = []
    for limit_ms, target in ((USABLE_P99_MS_MAX, None), (P99_MS_MAX, figures.at_least(TARGET_RATE))):
        highest = _find_highest_rate(turns_by_rate, limit_ms)
        results.append(
            figures.make_figure(f"{name}: highest rate with p99 below {limit_ms} ms", "/s", [highest], target)
        )
    return results


def _find_highest_rate(turns_by_rate: Mapping[int, list[SteadyTurn]], p99_ms_max: float) -> int:
    """Return the highest rate at which every request succeeded and the median p99 was below the limit, or 0."""
    for rate, taken in sorted(turns_by_rate.items(), reverse=True):
        if _is_complete(taken) and statistics.median(_list_p99_ms(taken)) < p99_ms_max:
            return rate
    return 0


def _is_complete(taken: list[SteadyTurn]) -> bool:
    return not any(turn.unsent or turn.load.failed for turn in taken)


def _list_p99_ms(taken: list[SteadyTurn]) -> list[float]:
    return [turn.load.percentile_ms(99) for turn in taken]
