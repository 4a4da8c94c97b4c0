"""The open-loop load generator, and the verdict on a steady rate."""

import socket
from array import array
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from cortex.bench import suites
from cortex.bench.node import capacity, open_load, steady, turns
from cortex.bench.node.node_process import ServedNode
from cortex.bench.node.open_load import ScheduledLoad, TimedReply
from cortex.errors import Invalid

REPLY = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}"


@pytest.fixture(autouse=True)
def _never_give_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(open_load, "BEHIND_SECONDS_MAX", 600)


def run_load(serve: Callable[[list[socket.socket]], None], requests: int, connections: int) -> ScheduledLoad:
    """Send one-byte requests that are all due at once."""
    with ThreadPoolExecutor(1) as pool, socket.create_server(("127.0.0.1", 0)) as server, ExitStack() as stack:
        load = pool.submit(open_load.send_at_rate, server.getsockname()[1], [b"?"] * requests, 1e12, connections)
        serve([stack.enter_context(server.accept()[0]) for _ in range(connections)])
        return load.result()


def test_requests_are_sent_before_any_reply_and_failures_are_counted() -> None:
    def serve(connections: list[socket.socket]) -> None:
        assert [each.recv(1) for each in connections] == [b"?"] * 3
        connections[0].sendall(REPLY)
        connections[1].sendall(b'HTTP/1.1 503 \r\ncontent-length: 23\r\n\r\n{"reason":"overloaded"}')
        connections[2].close()

    load = run_load(serve, requests=3, connections=3)

    assert load.statuses == {200: 1, 503: 1}
    assert load.failed == 2
    assert load.refused == 1
    assert len(load.times) == 1  # A refusal has no latency.


def test_latency_includes_the_wait_behind_earlier_requests() -> None:
    def serve(connections: list[socket.socket]) -> None:
        while connections[0].recv(1):
            connections[0].sendall(REPLY)

    load = run_load(serve, requests=30, connections=1)

    assert len(load.times) == 30
    assert list(load.times) == pytest.approx(sorted(load.times), abs=1e-9)


def test_mix_has_nine_searches_to_one_store() -> None:
    requests = turns.RequestMix(ServedNode(0, 0, "key"), 100, "text").take(200)

    assert Counter(request.split()[1] for request in requests) == {b"/v1/search": 180, b"/v1/facts": 20}


def test_team_mix_has_votes_and_many_agents() -> None:
    requests = turns.TeamMix(ServedNode(0, 0, "key"), 100, "text", ["abc"]).take(1_000)

    paths = Counter(request.split()[1] for request in requests)
    assert paths == {b"/v1/search": 880, b"/v1/facts": 100, b"/v1/facts/abc/votes": 20}
    assert len({request.splitlines()[1] for request in requests}) == turns.TEAM_AGENTS


def test_overload_counts_only_accepted_requests_and_the_time_to_recover() -> None:
    during = [TimedReply(1, 0.3, 200)] * 70 + [TimedReply(1, 0.001, 503)] * 130
    after = [TimedReply(10.5, 0.001, 503), TimedReply(12, 0.5, 200), TimedReply(14, 0.01, 200)]

    figures = capacity.report_overload("load", during + after, capacity=10, seconds=10)

    assert [(figure.value, figure.verdict) for figure in figures] == [(70, "met"), (300, "met"), (2.5, "missed")]


def make_turn(
    seconds: float = 0.001, status: int = 200, planned: int = 1, cpu_ms: float | None = None
) -> steady.SteadyTurn:
    load = ScheduledLoad(1, array("d", [seconds]), Counter([status]))
    return steady.SteadyTurn(planned, load, 0.8, cpu_ms, {}, 0)


def test_slow_failing_or_overloaded_rates_do_not_hold() -> None:
    turns = {
        1_000: [make_turn(seconds=0.02)],
        750: [make_turn(), make_turn(), make_turn(status=503)],
        500: [make_turn(planned=2)],
        350: [make_turn()],
    }

    figures = {figure.name: figure.value for figure in steady.report_highest_rates("load", turns)}
    assert figures["load: highest rate with p99 below 20 ms"] == 350
    assert figures["load: highest rate with p99 below 100 ms"] == 1_000


def test_turns_report_their_spread_and_every_error() -> None:
    turns = [make_turn(0.01), make_turn(0.02), make_turn(0.09, status=500)]

    figures = {figure.name: figure for figure in steady.report_turns("load", 1_000, turns)}
    p99 = figures["load, 1,000 requests/s: p99"]
    assert (p99.low, p99.value, p99.high) == (10, 20, 90)
    assert p99.verdict == "missed"
    assert figures["load, 1,000 requests/s: errors"].value == 1


def test_ratios_compare_turns_of_the_same_round() -> None:
    own = [make_turn(0.02, cpu_ms=3), make_turn(0.2, cpu_ms=6), make_turn(0.04, planned=2)]
    bare = [make_turn(0.01, cpu_ms=1), make_turn(0.1, cpu_ms=2), make_turn(0.005, cpu_ms=1)]

    p99, cpu = steady.report_ratios("load", own, "bare server", bare)

    assert (p99.low, p99.value, p99.high) == (2, 2, 8)
    assert "not sent" in p99.note
    assert (cpu.value, cpu.samples) == (3, 2)


def test_baseline_must_hold_a_cortex_package(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match="has no cortex package"):
        suites.run(suites.Options(suite="edge", baseline=str(tmp_path)))


def test_baseline_is_refused_if_no_step_uses_it() -> None:
    sources = Path(suites.__file__).parents[2]

    with pytest.raises(Invalid, match="no selected step uses --baseline"):
        suites.run(suites.Options(suite="edge", baseline=str(sources), only=("overload",)))
