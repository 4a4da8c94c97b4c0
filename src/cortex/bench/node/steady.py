"""Latency at a steady request rate, with nine searches to one store and a query cache hit rate of about 80%.

A warm-up measures how often the repeated queries still hit. New queries are then mixed in to lower the hit rate to 80%.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from cortex.base import limits
from cortex.bench import figures, fixture
from cortex.bench.figures import Figure
from cortex.bench.node import node_files, node_process, open_load, rest
from cortex.bench.node.mixes import REPEATED_QUERIES, RequestMix, TeamMix
from cortex.bench.node.node_process import ServedNode
from cortex.bench.task import Task
from cortex.errors import Unavailable

# The first rate is the target. The others are tried in turn until one holds.
RATES = (1_000, 750, 500, 350, 250, 150, 100, 50)
P99_MS_MAX = 20
# On a slow machine, one hybrid search can exceed the target by itself. This limit shows the rate that is still usable.
USABLE_P99_MS_MAX = 100
HIT_SHARE = 0.8

_RATES_QUICK = RATES[:1]
_SECONDS = 30
_SECONDS_QUICK = 0.2
_WARM_UP_SHARE = 1 / 5


@dataclass(frozen=True)
class SteadySetup:
    """A kind of server and of load. `name` begins the names of its figures."""

    name: str
    mode: str = "text"
    workers: int = 1
    is_team: bool = False


@dataclass(frozen=True)
class SteadyRun:
    """The measurements at one rate. `cpu_ms` is the server's total, or None if the system does not report it.

    `backlog` has the number of facts that wait for each kind of background work at the end.
    """

    rate: int
    planned: int
    load: open_load.ScheduledLoad
    hit_share: float
    cpu_ms: float | None
    queries: str = ""
    backlog: dict[str, int] = field(default_factory=dict)

    @property
    def unsent(self) -> int:
        return self.planned - self.load.statuses.total() - self.load.broken

    @property
    def cpu_ms_per_request(self) -> float | None:
        """The cost of a request. It is None after refusals, which remove the expensive requests from the mix."""
        return None if self.cpu_ms is None or self.load.refused else self.cpu_ms / len(self.load.times)

    @property
    def is_held(self) -> bool:
        return self.is_within(P99_MS_MAX)

    def is_within(self, p99_ms_max: float) -> bool:
        return not (self.unsent or self.load.failed) and self.load.percentile_ms(99) < p99_ms_max


def measure_full_text(task: Task) -> list[Figure]:
    setup = SteadySetup("steady full-text load")
    runs = _step_down(task, setup)
    # The cost of a request depends on the rate, so compare both servers at the highest rate without refusals.
    compared = next((run for run in runs if not run.load.refused), runs[-1])
    floor = _run_on_bare_server(task, compared.rate)
    results = [*report_runs(setup.name, runs), *_report_run("bare server", floor)]
    if compared.cpu_ms_per_request and floor.cpu_ms_per_request:
        ratio = compared.cpu_ms_per_request / floor.cpu_ms_per_request
        results.append(figures.make_figure(f"{setup.name}: CPU against the bare server", "times", [ratio]))
    return results


def measure_two_workers(task: Task) -> list[Figure]:
    return _measure(task, SteadySetup("steady full-text load on two workers", workers=2))


def measure_team(task: Task) -> list[Figure]:
    return _measure(task, SteadySetup("steady team load", is_team=True))


def measure_hybrid(task: Task) -> list[Figure]:
    return _measure(task, SteadySetup("steady hybrid load", mode="hybrid"))


def _measure(task: Task, setup: SteadySetup) -> list[Figure]:
    return report_runs(setup.name, _step_down(task, setup))


def _step_down(task: Task, setup: SteadySetup) -> list[SteadyRun]:
    runs: list[SteadyRun] = []
    for rate in _RATES_QUICK if task.quick else RATES:
        runs.append(_run_on_new_server(task, setup, rate, _choose_stop_limit_ms(runs)))
        if runs[-1].is_held:
            break
    return runs


def _choose_stop_limit_ms(earlier: list[SteadyRun]) -> float:
    """Return the p99 at which the next run may end early. A rate below the target needs only a verdict."""
    if not earlier:
        return math.inf
    if any(run.is_within(USABLE_P99_MS_MAX) for run in earlier):
        return P99_MS_MAX
    return USABLE_P99_MS_MAX


def _count_requests(task: Task, rate: int) -> int:
    return round(rate * (_SECONDS_QUICK if task.quick else _SECONDS))


@contextmanager
def serve_copy(task: Task, mode: str, workers: int) -> Iterator[tuple[ServedNode, Path]]:
    """Run a server on a new copy of the suite's database, on all cores. Yield it with the path of the copy."""
    path = node_files.copy_database(fixture.locate_facts_db(task.path, task.size), f"steady-{workers}")
    options = () if workers == 1 else ("--workers", str(workers))
    with node_process.run_server(path, *options, embedding=mode == "hybrid", is_pinned=False) as served:
        yield served, path
    node_files.delete_database(path)


def _run_on_new_server(task: Task, setup: SteadySetup, rate: int, p99_ms_max: float) -> SteadyRun:
    count = _count_requests(task, rate)
    warm_up_count = round(count * _WARM_UP_SHARE)

    def run_mix(served: ServedNode, path: Path) -> SteadyRun:
        run = _run_requests(served, mix.take(count), rate, p99_ms_max)
        backlog = node_files.count_backlog(path, embedding=setup.mode == "hybrid")
        return replace(run, queries=mix.describe(), backlog=backlog)

    with serve_copy(task, setup.mode, 1) as (served, path):
        if setup.is_team:
            mix: RequestMix = TeamMix(served, task.size, setup.mode, node_files.read_fact_ids(path))
        else:
            mix = RequestMix(served, task.size, setup.mode)
        calibrate_mix(served, mix, setup.mode, warm_up_count, rate)
        if setup.workers == 1:
            return run_mix(served, path)
    # Several workers get the same mix as one, although each has its own cache and so more misses.
    with serve_copy(task, setup.mode, setup.workers) as (served, path):
        warm_up(served, mix.take(warm_up_count), rate)
        return run_mix(served, path)


def _run_on_bare_server(task: Task, rate: int) -> SteadyRun:
    count = _count_requests(task, rate)
    with node_process.run_bare_server(task.path / f"bare-{task.size}.db", task.size) as served:
        mix = RequestMix(served, task.size, "text")
        calibrate_mix(served, mix, "text", round(count * _WARM_UP_SHARE), rate)
        return replace(_run_requests(served, mix.take(count), rate), queries=mix.describe())


def calibrate_mix(served: ServedNode, mix: RequestMix, mode: str, count: int, rate: int) -> None:
    """Warm the server up, and choose the repeated queries and the share of new ones that give HIT_SHARE."""
    for request in mix.list_preparations():
        node_process.send_request(served, request)
    for request in mix.repeated:
        rest.require_search_mode(node_process.send_request(served, request), mode)
    for repeated in REPEATED_QUERIES:
        del mix.repeated[repeated:]
        run = warm_up(served, mix.take(count), rate)
        if run.hit_share >= HIT_SHARE or run.unsent:
            break
    mix.new_share = 1 - HIT_SHARE / max(HIT_SHARE, run.hit_share)


def warm_up(served: ServedNode, requests: list[bytes], rate: int) -> SteadyRun:
    """Send requests on too few connections for the server to refuse any, which would distort the hit rate."""
    return _run_requests(served, requests, rate, connections=limits.OVERLOAD_WAITING_MIN)


def _run_requests(
    served: ServedNode,
    requests: list[bytes],
    rate: int,
    p99_ms_max: float = math.inf,
    connections: int = open_load.CONNECTIONS,
) -> SteadyRun:
    lookups = node_process.read_cache_lookups(served)
    before_ms = served.read_cpu_ms()
    load = open_load.send_at_rate(
        served.port, requests, rate, connections, p99_ms_max=p99_ms_max, greeting=served.encode_greeting()
    )
    after_ms = served.read_cpu_ms()
    if not load.times:
        raise Unavailable("the server did not reply to any request")
    cpu_ms = None if before_ms is None or after_ms is None else after_ms - before_ms
    return SteadyRun(rate, len(requests), load, node_process.measure_hit_share(served, since=lookups), cpu_ms)


def report_runs(name: str, runs: list[SteadyRun]) -> list[Figure]:
    """Return the figures of every run, and the highest rate within each limit. That rate is 0 if there is none."""
    results = [figure for run in runs for figure in _report_run(name, run)]
    for limit_ms, target in ((USABLE_P99_MS_MAX, None), (P99_MS_MAX, figures.at_least(RATES[0]))):
        highest = max((run.rate for run in runs if run.is_within(limit_ms)), default=0)
        results.append(
            figures.make_figure(f"{name}: highest rate with p99 below {limit_ms} ms", "/s", [highest], target)
        )
    return results


def _report_run(setup_name: str, run: SteadyRun) -> list[Figure]:
    name = f"{setup_name}, {run.rate:,} requests/s"
    target = figures.below(P99_MS_MAX) if run.rate == RATES[0] else None
    note = f"stopped early: {run.unsent:,} of {run.planned:,} requests were not sent" if run.unsent else ""
    results = [
        figures.make_figure(f"{name}: p50", "ms", [run.load.percentile_ms(50)]),
        figures.make_figure(f"{name}: p99", "ms", [run.load.percentile_ms(99)], target, note),
        figures.make_figure(f"{name}: refused", "%", [100 * run.load.refused / run.planned], figures.at_most(0)),
        figures.make_figure(f"{name}: errors", "", [run.load.failed - run.load.refused], figures.at_most(0)),
        figures.make_figure(f"{name}: cache hit rate", "%", [100 * run.hit_share], note=run.queries),
    ]
    if run.cpu_ms_per_request is not None:
        results.append(figures.make_figure(f"{name}: CPU", "ms", [run.cpu_ms_per_request]))
    for work, count in run.backlog.items():
        results.append(figures.make_figure(f"{name}: waiting for {work} at the end", "facts", [count]))
    return results
