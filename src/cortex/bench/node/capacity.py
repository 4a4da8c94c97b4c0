"""The most requests that a server completes with one and two workers, and what it does when offered twice as many."""

import statistics

from cortex.base import limits
from cortex.bench import figures
from cortex.bench.figures import Figure, Task
from cortex.bench.node import open_load, turns
from cortex.bench.node.open_load import TimedReply
from cortex.bench.node.turns import LiveServer
from cortex.errors import Unavailable
from cortex.server import server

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
# A quick run has one round, and this share of the requests and seconds.
_QUICK_SHARE = 0.025


def measure_workers(task: Task) -> list[Figure]:
    """Send the same requests to a server with one worker, to one with two and to the bare server, in turns."""
    count = round(_ROUND_REQUESTS * _choose_share(task))

    def run_turn(live: LiveServer) -> float:
        rate = live.measure_rate(live.mix.take(count))
        live.drain_backlog()
        return rate

    with (
        turns.serve_copy(task, "one-worker") as one,
        turns.serve_copy(task, "two-workers", workers=2) as two,
        turns.serve_bare(task) as bare,
    ):
        rates = turns.take_turns([one, two, bare], 1 if task.quick else _PAIRED_ROUNDS, run_turn)
    return [
        figures.make_figure("capacity of one worker", "/s", rates[one]),
        figures.make_figure("capacity of two workers", "/s", rates[two]),
        figures.make_ratio_figure("capacity of two workers against one", rates[two], rates[one], figures.at_least(1.5)),
        figures.make_ratio_figure("capacity of one worker against the bare server", rates[one], rates[bare]),
    ]


def measure_overload(task: Task) -> list[Figure]:
    """Overload one worker with the steady mix. Then do so with only new queries, because cache hits are not refused."""
    server.raise_file_limit(OVERLOAD_CONNECTIONS + server.OTHER_FILES)
    count = round(_ROUND_REQUESTS * _choose_share(task))
    with turns.serve_copy(task, "overload") as live:
        live.fill_cache()
        results = _overload(task, "overload", live, count)
        live.mix.new_share = 1
        return results + _overload(task, "overload with new queries", live, count // 4)


def _choose_share(task: Task) -> float:
    return _QUICK_SHARE if task.quick else 1


def _overload(task: Task, name: str, live: LiveServer, count: int) -> list[Figure]:
    rates = [live.measure_rate(live.mix.take(count)) for _ in range(1 if task.quick else _ROUNDS)]
    capacity = statistics.median(rates)
    seconds = _OVERLOAD_SECONDS * _choose_share(task)
    schedule = _list_times(0, seconds, 2 * capacity)
    schedule += _list_times(seconds, _CALM_SECONDS * _choose_share(task), CALM_SHARE * capacity)
    requests = live.mix.take(len(schedule))
    load = open_load.send_on_schedule(
        live.served.port, requests, schedule, OVERLOAD_CONNECTIONS, greeting=live.served.encode_greeting()
    )
    # A request that was never sent, because the generator fell too far behind, counts as an error too.
    errors = len(requests) - sum(reply.status < 400 for reply in load.replies) - load.refused
    return [
        figures.make_figure(f"{name}: capacity", "/s", rates),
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
