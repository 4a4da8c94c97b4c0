"""A server under load has no failures or leaks, and refuses excess requests with a retry time.

The tests check counts, never speed. `make soak` runs the long versions.
"""

import json
import time
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import cycle, islice
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from cortex.bench import clock
from cortex.bench.node import http_load
from cortex.bench.node.http_load import LoadReply, Talk
from nodes import Node, run_server

pytestmark = [
    pytest.mark.skipif(not Path("/proc/self/fd").exists(), reason="counts what /proc shows"),
    # One node is enough for all of these.
    pytest.mark.xdist_group("load"),
]

CLIENTS = 16
CONNECTIONS = 20
REFUSED = {429, 503}
GROWTH_MIB_MAX = 8
LOOKS_MAX = 500
WARM_UP_PERIODS_MAX = 5


def port(node: Node) -> int:
    found = urlsplit(node.url).port
    assert found is not None
    return found


def encode_request(node: Node, method: str, path: str, **body: object) -> bytes:
    return http_load.encode_request(method, path, node.key, json.dumps(body).encode() if body else b"")


def searches(node: Node, different: int) -> Iterator[bytes]:
    """So many questions, again and again."""
    return cycle([encode_request(node, "POST", "/v1/search", query=f"port {number}") for number in range(different)])


def talk(requests: Iterator[bytes], heard: Callable[[LoadReply], object] = lambda _reply: None) -> Talk:
    for request in requests:
        heard((yield request))


def send_request(node: Node, request: bytes) -> LoadReply:
    heard: list[LoadReply] = []
    http_load.drive(port(node), [talk(iter([request]), heard.append)], 60)
    return heard[0]


def left_open(node: Node) -> tuple[int, int]:
    """How many files and sockets, and how many threads, a node has."""
    process = Path("/proc") / str(node.process)
    return len(list((process / "fd").iterdir())), len(list((process / "task").iterdir()))


def has_closed_connections(node: Node, before: tuple[int, int]) -> bool:
    """Whether it has no more open than before."""
    return all(now <= then for now, then in zip(left_open(node), before, strict=True))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node with a few facts and room for few connections."""
    with run_server(tmp_path_factory.mktemp("load"), fresh=True, CORTEX_SERVE_CONNECTIONS=str(CONNECTIONS)) as found:
        facts = [{"content": f"Service {number} listens on port {number}."} for number in range(100)]
        assert send_request(found, encode_request(found, "POST", "/v1/facts/batch", facts=facts)).status == 200
        yield found


@pytest.mark.parametrize("rounds", [2, pytest.param(600, marks=[pytest.mark.soak, pytest.mark.timeout(1800)])])
def test_no_failures_or_leaks_at_80_percent_load(node: Node, rounds: int) -> None:
    mixed = cycle(
        [
            *islice(searches(node, 10), 10),
            encode_request(node, "GET", "/v1/facts"),
            encode_request(node, "GET", "/v1/status"),
        ]
    )

    def run_load() -> http_load.Load:
        return http_load.drive(port(node), [talk(mixed) for _ in range(CLIENTS)], 0.8)

    def leaves_nothing_open(rounds: int) -> bool:
        before = left_open(node)
        for _ in range(rounds):
            assert run_load().failed == 0
            time.sleep(0.2)  # idle for a fifth of the time
        # The server closes its clients' connections shortly after they leave.
        return any(
            has_closed_connections(node, before)
            for _ in range(LOOKS_MAX)
            if send_request(node, encode_request(node, "GET", "/health"))
        )

    run_load()
    # Thread and connection pools grow on demand, up to their size. Only a leak grows in every period.
    assert any(leaves_nothing_open(2) for _ in range(WARM_UP_PERIODS_MAX))
    if rounds > 2:
        assert leaves_nothing_open(rounds)


@pytest.mark.parametrize("rounds", [2, pytest.param(60, marks=[pytest.mark.soak, pytest.mark.timeout(1800)])])
def test_overload_gives_retry_after_and_health_still_responds(node: Node, rounds: int) -> None:
    statuses: Counter[int] = Counter()
    without_time: list[LoadReply] = []
    health: list[LoadReply] = []

    def record_reply(reply: LoadReply) -> None:
        statuses[reply.status] += 1
        if reply.status in REFUSED and b"retry-after:" not in reply.head.lower():
            without_time.append(reply)

    def crowd() -> Iterator[Talk]:
        yield from (talk(searches(node, 1_000), record_reply) for _ in range(10 * CONNECTIONS))
        yield talk(cycle([encode_request(node, "GET", "/health")]), health.append)

    for _ in range(rounds):
        http_load.drive(port(node), crowd(), 1)
    again = send_request(node, encode_request(node, "POST", "/v1/search", query="port 7"))

    assert set(statuses) == {200, 503}
    assert without_time == []
    assert len(health) >= rounds
    assert all(b'"checks"' in reply.body for reply in health)
    assert again.status == 200


@pytest.mark.parametrize("count", [4_000, pytest.param(1_000_000, marks=[pytest.mark.soak, pytest.mark.timeout(7200)])])
def test_memory_does_not_grow_with_the_number_of_requests(node: Node, count: int) -> None:
    def run_searches(requests: int) -> http_load.Load:
        each = requests // CLIENTS
        return http_load.drive(port(node), [talk(islice(searches(node, 50), each)) for _ in range(CLIENTS)], 7_200)

    run_searches(count // 4)
    before = clock.read_resident_mib(node.process)
    done = run_searches(count)
    after = clock.read_resident_mib(node.process)

    assert len(done.times) == count
    assert done.failed == 0
    assert before is not None
    assert after is not None
    assert after - before < GROWTH_MIB_MAX
