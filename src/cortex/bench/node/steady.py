"""Latency at a steady request rate, with nine searches to one store and a query cache hit rate of about 80%.

The stores go into the searched projects and use the same words, so they invalidate cached results. A warm-up measures
how often the repeated queries still hit. New queries are then mixed in to lower the hit rate to 80%.
"""

import math
import random
from dataclasses import dataclass, replace
from itertools import islice

from cortex.bench import corpus, figures, fixture
from cortex.bench.figures import Figure
from cortex.bench.node import node_files, node_process, open_load, rest
from cortex.bench.node.http_load import Load
from cortex.bench.node.node_process import ServedNode
from cortex.bench.task import Task
from cortex.errors import Unavailable

# The first rate is the target. The others are tried in turn until one holds.
RATES = (1_000, 750, 500, 350, 250, 150, 100, 50)
P99_MS_MAX = 20
# On a slow machine, one hybrid search can exceed the target by itself. This limit shows the rate that is still usable.
USABLE_P99_MS_MAX = 100
HIT_SHARE = 0.8
REQUESTS_PER_STORE = 10
# Each number of repeated queries is tried in turn, until they alone reach the hit rate.
REPEATED_QUERIES = (100, 30, 10)

_RATES_QUICK = RATES[:1]
_SECONDS = 30
_SECONDS_QUICK = 0.2
_WARM_UP_SHARE = 1 / 5


@dataclass(frozen=True)
class SteadyRun:
    """The measurements at one rate. `cpu_ms` is the server's total, or None if the system does not report it."""

    rate: int
    planned: int
    load: Load
    hit_share: float
    cpu_ms: float | None
    queries: str = ""

    @property
    def unsent(self) -> int:
        return self.planned - len(self.load.times) - self.load.broken

    @property
    def is_held(self) -> bool:
        return self.is_within(P99_MS_MAX)

    def is_within(self, p99_ms_max: float) -> bool:
        return not (self.unsent or self.load.failed) and self.load.percentile_ms(99) < p99_ms_max


class RequestMix:
    """A seeded source of searches and stores, spread evenly over all projects."""

    def __init__(self, served: ServedNode, size: int, mode: str) -> None:
        self._served = served
        self._random = random.Random("cortex benchmark: steady")  # noqa: S311  # seeded for repeatable runs
        self._facts = corpus.generate_facts(10_000_000, label="steady")
        self._searches = (
            rest.build_search(served, query, project=corpus.make_project_name(number % corpus.PROJECTS), mode=mode)
            for number, query in enumerate(rest.generate_new_queries(size))
        )
        self.repeated = list(islice(self._searches, REPEATED_QUERIES[0]))

    def take(self, count: int, new_share: float) -> list[bytes]:
        """Return the next requests. `new_share` is the share of searches that have a new query."""
        requests = []
        for number in range(1, count + 1):
            if number % REQUESTS_PER_STORE == 0:
                requests.append(rest.build_store(self._served, next(self._facts)))
            elif self._random.random() < new_share:
                requests.append(next(self._searches))
            else:
                requests.append(self._random.choice(self.repeated))
        return requests


def measure_full_text(task: Task) -> list[Figure]:
    return _step_down(task, "steady full-text load", "text")


def measure_hybrid(task: Task) -> list[Figure]:
    return _step_down(task, "steady hybrid load", "hybrid")


def _step_down(task: Task, name: str, mode: str) -> list[Figure]:
    runs: list[SteadyRun] = []
    for rate in _RATES_QUICK if task.quick else RATES:
        runs.append(_run_on_new_server(task, mode, rate, _choose_stop_limit_ms(runs)))
        if runs[-1].is_held:
            break
    return report_runs(name, runs)


def _choose_stop_limit_ms(earlier: list[SteadyRun]) -> float:
    """Return the p99 at which the next run may end early. A rate below the target needs only a verdict."""
    if not earlier:
        return math.inf
    if any(run.is_within(USABLE_P99_MS_MAX) for run in earlier):
        return P99_MS_MAX
    return USABLE_P99_MS_MAX


def _run_on_new_server(task: Task, mode: str, rate: int, p99_ms_max: float) -> SteadyRun:
    count = round(rate * (_SECONDS_QUICK if task.quick else _SECONDS))
    path = node_files.copy_database(fixture.locate_facts_db(task.path, task.size), f"steady-{task.size}-{mode}-{rate}")
    with node_process.run_server(path, embedding=mode == "hybrid", is_pinned=False) as served:
        mix = RequestMix(served, task.size, mode)
        for request in mix.repeated:
            rest.require_search_mode(node_process.send_request(served, request), mode)
        new_share = _calibrate_mix(served, mix, round(count * _WARM_UP_SHARE), rate)
        run = _run_requests(served, mix.take(count, new_share), rate, p99_ms_max)
    path.unlink()
    return replace(run, queries=f"{len(mix.repeated)} repeated queries, and {new_share:.0%} new ones")


def _calibrate_mix(served: ServedNode, mix: RequestMix, count: int, rate: int) -> float:
    """Warm the server up and choose the repeated queries. Return the share of new queries that gives HIT_SHARE."""
    for repeated in REPEATED_QUERIES:
        del mix.repeated[repeated:]
        warm_up = _run_requests(served, mix.take(count, 0), rate)
        if warm_up.hit_share >= HIT_SHARE or warm_up.unsent:
            break
    return 1 - HIT_SHARE / max(HIT_SHARE, warm_up.hit_share)


def _run_requests(served: ServedNode, requests: list[bytes], rate: int, p99_ms_max: float = math.inf) -> SteadyRun:
    lookups = node_process.read_cache_lookups(served)
    before_ms = served.read_cpu_ms()
    greeting = served.encode_request("OPTIONS", "/v1/search")
    load = open_load.send_at_rate(served.port, requests, rate, p99_ms_max=p99_ms_max, greeting=greeting)
    after_ms = served.read_cpu_ms()
    if not load.times:
        raise Unavailable("the server did not reply to any request")
    cpu_ms = None if before_ms is None or after_ms is None else after_ms - before_ms
    return SteadyRun(rate, len(requests), load, node_process.measure_hit_share(served, since=lookups), cpu_ms)


def report_runs(name: str, runs: list[SteadyRun]) -> list[Figure]:
    """Return the figures of every run, and the highest rate within each limit. That rate is 0 if there is none."""
    results = [figure for run in runs for figure in _report_run(f"{name}, {run.rate:,} requests/s", run)]
    for limit_ms, target in ((USABLE_P99_MS_MAX, None), (P99_MS_MAX, figures.at_least(RATES[0]))):
        highest = max((run.rate for run in runs if run.is_within(limit_ms)), default=0)
        results.append(
            figures.make_figure(f"{name}: highest rate with p99 below {limit_ms} ms", "/s", [highest], target)
        )
    return results


def _report_run(name: str, run: SteadyRun) -> list[Figure]:
    target = figures.below(P99_MS_MAX) if run.rate == RATES[0] else None
    note = f"stopped early: {run.unsent:,} of {run.planned:,} requests were not sent" if run.unsent else ""
    results = [
        figures.make_figure(f"{name}: p50", "ms", [run.load.percentile_ms(50)]),
        figures.make_figure(f"{name}: p99", "ms", [run.load.percentile_ms(99)], target, note),
        figures.make_figure(f"{name}: errors", "", [run.load.failed], figures.at_most(0)),
        figures.make_figure(f"{name}: cache hit rate", "%", [100 * run.hit_share], note=run.queries),
    ]
    if run.cpu_ms is not None:
        results.append(figures.make_figure(f"{name}: CPU", "ms", [run.cpu_ms / len(run.load.times)]))
    return results
