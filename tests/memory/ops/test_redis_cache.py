"""The shared query cache on a real Redis server, which is also killed, slowed and written to by others."""

import asyncio
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from cache_workload import CacheWorkload, assert_identical

from cortex.base import limits, metrics
from cortex.base.system import circuit_breaker
from cortex.memory.ops.facts.write import ForgetFact
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from embedders import WAIT_SECONDS, MemoryFactory, contents
from memory_harness import Clock, Memory
from suites import needs

pytestmark = needs("Redis", shutil.which("redis-server"), "make redis")


class Server:
    """A Redis on a socket in the test's folder."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "redis.sock"
        self.url = f"unix://{self.path}"
        self.start()

    def start(self) -> None:
        options = ["--port", "0", "--unixsocket", str(self.path), "--save", "", "--appendonly", "no"]
        self.process = subprocess.Popen(
            ["redis-server", *options], cwd=self.path.parent, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        until(self.answers)

    def answers(self) -> bool:
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(str(self.path)) == 0

    def client(self) -> redis.Redis:
        return redis.Redis(unix_socket_path=str(self.path))

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        self.path.unlink(missing_ok=True)


def until(true: Callable[[], Any]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not true():
        assert time.monotonic() < deadline
        time.sleep(0.005)


@pytest.fixture
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    # A socket's path has at most 107 bytes.
    running = Server(tmp_path_factory.mktemp("r"))
    try:
        yield running
    finally:
        running.kill()


@pytest.fixture
def memory_pair(memory_factory: MemoryFactory, server: Server) -> tuple[Memory, Memory]:
    """Two processes on one file that share answers, with a fact."""
    one, other = (memory_factory(redis_url=server.url, embedder_kind="none") for _ in range(2))
    one.store("a red boat")
    return one, other


def hits(level: str = "shared") -> float:
    return metrics.CACHE_LOOKUPS.labels(level, "hit").value


def get_shared_cache(memory: Memory) -> Any:
    return memory.app.context.answers.shared


def test_cached_result_is_shared_between_processes(memory_pair: tuple[Memory, Memory], server: Server) -> None:
    client = server.client()
    before = hits()
    questions = [SearchFacts(query="red"), Recall(query="boat")]
    found = [memory_pair[0].call(question) for question in questions]
    until(lambda: client.dbsize() == 2)

    given = [memory_pair[1].call(question) for question in questions]

    assert found == given
    assert before + 2 == hits()


def test_change_invalidates_the_shared_result(memory_pair: tuple[Memory, Memory], server: Server) -> None:
    memory_pair[0].call(SearchFacts(query="red"))
    until(server.client().dbsize)

    memory_pair[0].store("a red car")

    assert set(contents(memory_pair[1].call(SearchFacts(query="red")))) == {"a red boat", "a red car"}


def test_redis_holds_no_plaintext_facts_or_queries(memory_pair: tuple[Memory, Memory], server: Server) -> None:
    client = server.client()

    memory_pair[0].call(SearchFacts(query="red"))
    until(client.dbsize)

    (name,) = client.keys()
    held = client.get(name)
    assert b"boat" not in held + name
    assert 0 < client.pttl(name) <= 1000 * 300


@pytest.mark.parametrize("planted", ["junk", "swapped", "cut", "huge", "list"])
def test_foreign_redis_values_are_ignored(memory_pair: tuple[Memory, Memory], server: Server, planted: str) -> None:
    client = server.client()
    memory_pair[0].call(SearchFacts(query="red"))
    until(client.dbsize)
    (name,) = client.keys()
    if planted == "swapped":
        memory_pair[0].call(SearchFacts(query="nothing like it"))
        until(lambda: client.dbsize() == 2)
        other = next(one for one in client.scan_iter() if one != name)
        client.set(name, client.get(other))
    elif planted == "list":
        client.delete(name)
        client.rpush(name, "a")
    else:
        held = client.get(name)
        client.set(name, {"junk": b"x" * 100, "cut": held[:-1], "huge": held + b"\0" * (8 << 20)}[planted])

    assert contents(memory_pair[1].call(SearchFacts(query="red"))) == ["a red boat"]


def test_forgetting_clears_redis_and_other_processes_caches(memory_pair: tuple[Memory, Memory], server: Server) -> None:
    client = server.client()
    client.set("of somebody else", "stays")
    until(lambda: client.pubsub_numsub(get_shared_cache(memory_pair[0])._prefix)[0][1] == 2)
    (hit,) = memory_pair[0].call(SearchFacts(query="red")).hits
    memory_pair[1].call(SearchFacts(query="red"))
    until(lambda: client.dbsize() == 2)

    receipt = memory_pair[0].call(ForgetFact(id=hit.fact.id))

    assert "Redis" not in receipt.note
    assert client.keys() == [b"of somebody else"]
    until(lambda: not len(memory_pair[1].app.context.answers))


def test_forgetting_reports_unreachable_redis(memory_pair: tuple[Memory, Memory], server: Server) -> None:
    (hit,) = memory_pair[0].call(SearchFacts(query="red")).hits
    server.kill()

    receipt = memory_pair[0].call(ForgetFact(id=hit.fact.id))

    assert receipt.state == "scrubbed"
    assert "Redis could not be reached" in receipt.note


def test_search_survives_a_redis_outage_and_reconnects(
    memory_pair: tuple[Memory, Memory], server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "BREAKER_PAUSE_SECONDS", 0.0)
    get_shared_cache(memory_pair[0]).breaker._pause = get_shared_cache(memory_pair[0]).breaker._pause_max = 0.05
    memory_pair[0].call(SearchFacts(query="red"))
    failures = metrics.SHARED_FAILURES.labels().value

    server.kill()
    found = [contents(memory_pair[0].call(SearchFacts(query=f"red {n}"))) for n in range(20)]
    state = get_shared_cache(memory_pair[0]).breaker.state
    failed = metrics.SHARED_FAILURES.labels().value
    server.start()
    numbers = iter(range(20, 1_000_000))
    until(lambda: memory_pair[0].call(SearchFacts(query=f"red {next(numbers)}")) and server.client().dbsize())

    assert found == [["a red boat"]] * 20
    assert state != "closed"
    assert failed - failures >= circuit_breaker.BREAKER_FAILURES


def test_hung_redis_delays_only_the_first_few_searches(memory_pair: tuple[Memory, Memory], server: Server) -> None:
    memory_pair[0].call(SearchFacts(query="red"))
    server.process.send_signal(signal.SIGSTOP)
    try:
        for number in range(circuit_breaker.BREAKER_FAILURES):
            assert contents(memory_pair[0].call(SearchFacts(query=f"red {number}"))) == ["a red boat"]

        until(lambda: get_shared_cache(memory_pair[0]).breaker.state == "open")
        before = metrics.CACHE_LOOKUPS.labels("shared", "miss").value
        assert contents(memory_pair[0].call(SearchFacts(query="red boat"))) == ["a red boat"]
        assert metrics.CACHE_LOOKUPS.labels("shared", "miss").value == before
    finally:
        server.process.send_signal(signal.SIGCONT)


def test_shared_results_equal_fresh_results_after_any_change(
    memory_factory: MemoryFactory, clock: Clock, server: Server
) -> None:
    # One answer in memory: nearly everything comes from Redis.
    life = CacheWorkload(memory_factory, clock, 7, ("work", "user"), redis_url=server.url, query_cache_size=1)
    questions = [SearchFacts(query="red boat", mode="text"), SearchFacts(query="late engine"), Recall()]
    before = hits()

    for _ in range(40):
        life.run_step()
        for question in questions:
            life.ask(question, assert_identical)

    assert hits() - before > 20


def test_listener_that_misses_cancellation_does_not_block_exit(memory_pair: tuple[Memory, Memory]) -> None:
    of = get_shared_cache(memory_pair[0])
    begun = threading.Event()
    lost = []
    ended = []

    async def ignore_cancellation() -> None:
        while not lost:
            try:
                begun.set()
                await asyncio.sleep(WAIT_SECONDS)
            except asyncio.CancelledError:
                lost.append(True)
        await asyncio.sleep(WAIT_SECONDS)
        ended.append(True)

    of._loop.call_soon_threadsafe(lambda: of._start_task(ignore_cancellation()))
    assert begun.wait(WAIT_SECONDS)

    memory_pair[0].close()

    assert lost
    assert not ended
