"""The most requests that a server completes with one and two workers, and what it does when offered twice as many."""

import statistics
import time
from collections.abc import Iterator
from pathlib import Path

from cortex.base import limits
from cortex.bench import figures
from cortex.bench.figures import Figure
from cortex.bench.node import http_load, node_files, open_load, rest, steady
from cortex.bench.node.mixes import RequestMix
from cortex.bench.node.node_process import ServedNode
from cortex.bench.node.open_load import TimedReply
from cortex.bench.task import Task
from cortex.errors import Unavailable
from cortex.server import server

# With at most this many clients, the server refuses no request.
CLIENTS = limits.OVERLOAD_WAITING_MIN
# A request that finds no free connection waits for one, and that counts as latency. Windows can poll 512 at most.
OVERLOAD_CONNECTIONS = 500
# After the overload, the load drops to this share of the capacity.
CALM_SHARE = 0.5

_ROUNDS = 5
# The speed of a virtual machine's cores can halve between two turns, so the ratio of two servers needs more rounds.
_PAIRED_ROUNDS = 11
_ROUND_REQUESTS = 4_000
_OVERLOAD_SECONDS = 15
_CALM_SECONDS = 5
_BACKLOG_SECONDS_MAX = 120
_BACKLOG_POLL_SECONDS = 0.1
# A quick run has one round, and this share of the requests and seconds.
_QUICK_SHARE = 0.025


def measure_workers(task: Task) -> list[Figure]:
    """Send the same requests to a server with one worker and to one with two, in turns."""
    count = round(_ROUND_REQUESTS * _choose_share(task))
    with (
        steady.serve_copy(task, "text", 1) as (one_worker, one_worker_path),
        steady.serve_copy(task, "text", 2) as (two_workers, two_worker_path),
    ):
        mix = RequestMix(one_worker, task.size, "text")
        steady.calibrate_mix(one_worker, mix, "text", count, steady.RATES[0])
        steady.warm_up(two_workers, mix.take(count), steady.RATES[0])
        one_worker_rates: list[float] = []
        two_worker_rates: list[float] = []
        for _ in range(1 if task.quick else _PAIRED_ROUNDS):
            lead_in = mix.take(count // 4)
            requests = mix.take(count)
            for served, rates in ((one_worker, one_worker_rates), (two_workers, two_worker_rates)):
                _wait_for_backlogs(one_worker_path, two_worker_path)
                _measure_rate(served, lead_in)  # the new links have invalidated the cached results
                rates.append(_measure_rate(served, requests))
    return [
        figures.make_figure("capacity of one worker", "/s", one_worker_rates, note=mix.describe()),
        figures.make_figure("capacity of two workers", "/s", two_worker_rates),
        figures.make_ratio_figure(
            "capacity of two workers against one", two_worker_rates, one_worker_rates, figures.at_least(1.5)
        ),
    ]


def measure_overload(task: Task) -> list[Figure]:
    """Overload one worker with the steady mix. Then do so with only new queries, because cache hits are not refused."""
    server.raise_file_limit(OVERLOAD_CONNECTIONS + server.OTHER_FILES)
    count = round(_ROUND_REQUESTS * _choose_share(task))
    with steady.serve_copy(task, "text", 1) as (served, _):
        mix = RequestMix(served, task.size, "text")
        steady.calibrate_mix(served, mix, "text", count, steady.RATES[0])
        results = _overload(task, "overload", served, mix, count)
        mix.new_share = 1
        return results + _overload(task, "overload with new queries", served, mix, count // 4)


def _choose_share(task: Task) -> float:
    return _QUICK_SHARE if task.quick else 1


def _wait_for_backlogs(*paths: Path) -> None:
    """Wait until the servers have done the work that they postponed. It would take a core from the next measurement."""
    deadline = time.monotonic() + _BACKLOG_SECONDS_MAX
    while any(any(node_files.count_backlog(path, embedding=False).values()) for path in paths):
        if time.monotonic() > deadline:
            raise Unavailable(f"a server did not finish its background work within {_BACKLOG_SECONDS_MAX} s")
        time.sleep(_BACKLOG_POLL_SECONDS)


def _measure_rate(served: ServedNode, requests: list[bytes]) -> float:
    """Return the rate at which clients that each wait for their reply get through the requests."""
    unsent: Iterator[bytes] = iter(requests[CLIENTS:])
    talks = [_send_all(first, unsent) for first in requests[:CLIENTS]]
    load = http_load.drive(served.port, talks, limits.BENCH_PROBE_SECONDS)
    if load.failed:
        raise Unavailable(f"{load.failed} of {len(requests)} requests failed")
    return load.per_second


def _send_all(first: bytes, others: Iterator[bytes]) -> http_load.Talk:
    yield first
    yield from rest.send_each_once(others)


def _overload(task: Task, name: str, served: ServedNode, mix: RequestMix, count: int) -> list[Figure]:
    capacity = statistics.median(_measure_rate(served, mix.take(count)) for _ in range(1 if task.quick else _ROUNDS))
    seconds = _OVERLOAD_SECONDS * _choose_share(task)
    schedule = _list_times(0, seconds, 2 * capacity)
    schedule += _list_times(seconds, _CALM_SECONDS * _choose_share(task), CALM_SHARE * capacity)
    requests = mix.take(len(schedule))
    load = open_load.send_on_schedule(
        served.port, requests, schedule, OVERLOAD_CONNECTIONS, greeting=served.encode_greeting()
    )
    # A request that was never sent, because the generator fell too far behind, counts as an error too.
    errors = len(requests) - sum(reply.status < 400 for reply in load.replies) - load.refused
    return [
        figures.make_figure(f"{name}: capacity", "/s", [capacity]),
        *report_overload(name, load.replies, capacity, seconds),
        figures.make_figure(f"{name}: errors", "", [errors], figures.at_most(0)),
    ]


def _list_times(start: float, seconds: float, per_second: float) -> list[float]:
    return [start + number / per_second for number in range(max(1, round(seconds * per_second)))]


def report_overload(name: str, replies: list[TimedReply], capacity: float, seconds: float) -> list[Figure]:
    """Return the figures for an overload that lasted `seconds`, from its replies and those of the calm after it."""
    accepted = [reply for reply in replies if reply.scheduled < seconds and reply.status < 400]
    if not accepted:
        raise Unavailable("the overloaded server completed no request")
    took = max(seconds, *(reply.scheduled + reply.seconds for reply in accepted))
    p99_ms = 1e3 * figures.percentile([reply.seconds for reply in accepted], 99)
    # The server has recovered once it neither refuses nor delays a request.
    slow_or_failed = [
        reply for reply in replies if reply.status >= 400 or reply.seconds * 1e3 > limits.OVERLOAD_WAIT_MS
    ]
    recovered_at = max([seconds, *(reply.scheduled + reply.seconds for reply in slow_or_failed)])
    completed_percent = 100 * len(accepted) / took / capacity
    return [
        figures.make_figure(f"{name}: completed, of the capacity", "%", [completed_percent], figures.at_least(70)),
        figures.make_figure(f"{name}: p99 of accepted requests", "ms", [p99_ms], figures.below(1_000)),
        figures.make_figure(f"{name}: recovery", "s", [recovered_at - seconds], figures.at_most(2)),
    ]
