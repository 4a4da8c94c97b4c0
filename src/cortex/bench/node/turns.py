"""Live servers that take a load in short turns, in random order.

The speed of a virtual machine can halve for seconds, so only turns of the same round are compared.
"""

import random
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.bench import corpus, fixture, probe_process, process_tree
from cortex.bench.figures import Task
from cortex.bench.node import http_load, node_files, node_process, rest
from cortex.bench.node.node_process import ServedNode
from cortex.errors import Unavailable
from cortex.memory.runtime import store_pace

# With at most this many clients, the server refuses no request.
CLIENTS = limits.OVERLOAD_WAITING_MIN

_BACKLOG_SECONDS_MAX = 120
_POLL_SECONDS = 0.2

REQUESTS_PER_STORE = 10
REPEATED_QUERIES = 100
# Stores invalidate some results of the repeated queries. With this share of new ones, about 80% of searches are cached.
NEW_SHARE = 0.15
# With this many agents, none stores fast enough to count as a bulk load.
TEAM_AGENTS = 100
REQUESTS_PER_VOTE = 50


# Seeded mixes of requests. Stores use the searched projects and their words, so they invalidate results.


class RequestMix:
    """Nine searches to one store, from one caller, spread evenly over all projects.

    `new_share` is the share of searches that have a new query. The others are drawn from `repeated`.
    """

    def __init__(self, served: ServedNode, size: int, mode: str) -> None:
        self.mode = mode
        self._served = served
        self._random = random.Random("cortex benchmark: steady")  # noqa: S311  # seeded for repeatable runs
        self._facts = corpus.generate_facts(10_000_000, label="steady")
        self._searches = (
            rest.build_search(served, query, project=corpus.make_project_name(number % corpus.PROJECTS), mode=mode)
            for number, query in enumerate(rest.generate_new_queries(size))
        )
        self.repeated = list(islice(self._searches, REPEATED_QUERIES))
        self.new_share = NEW_SHARE

    def take(self, count: int) -> list[bytes]:
        return [self._build_request(number) for number in range(1, count + 1)]

    def list_preparations(self) -> list[bytes]:
        """Return the requests that a server in daily use would have had long ago."""
        return []

    def _build_request(self, number: int) -> bytes:
        if number % REQUESTS_PER_STORE == 0:
            return rest.build_store(self._served, next(self._facts))
        if self._random.random() < self.new_share:
            return next(self._searches)
        return self._random.choice(self.repeated)


class TeamMix(RequestMix):
    """The same requests from many agents, with a vote in place of some searches."""

    def __init__(self, served: ServedNode, size: int, mode: str, fact_ids: list[str]) -> None:
        super().__init__(served, size, mode)
        self._fact_ids = fact_ids

    def list_preparations(self) -> list[bytes]:
        """Return a vote of each agent. The first one registers the agent, which invalidates every cached result."""
        return [_name_agent(self._build_vote(), agent) for agent in range(TEAM_AGENTS)]

    def _build_request(self, number: int) -> bytes:
        request = self._build_vote() if number % REQUESTS_PER_VOTE == 1 else super()._build_request(number)
        return _name_agent(request, self._random.randrange(TEAM_AGENTS))

    def _build_vote(self) -> bytes:
        path = f"/v1/facts/{self._random.choice(self._fact_ids)}/votes"
        return self._served.encode_request("POST", path, msgspec.json.encode({"vote": 1}))


def _name_agent(request: bytes, agent: int) -> bytes:
    return request.replace(b"\r\n", f"\r\ncortex-agent: agent-{agent}\r\n".encode(), 1)


@dataclass(frozen=True, eq=False)
class LiveServer:
    """A server and its mix. Mixes have the same seed, so servers that take the same turns get the same requests."""

    served: ServedNode
    mix: RequestMix
    # The bare server has no background work, and so no path.
    path: Path | None = None

    def count_backlog(self) -> dict[str, int]:
        if self.path is None:
            return {}
        return node_files.count_backlog(self.path, embedding=self.mix.mode == "hybrid")

    def drain_backlog(self) -> float:
        """Wait until the postponed work is done and every server is idle. Return the seconds that the work took."""
        started = time.monotonic()
        while any(self.count_backlog().values()):
            if time.monotonic() - started > _BACKLOG_SECONDS_MAX:
                raise Unavailable(f"a server did not finish its background work within {_BACKLOG_SECONDS_MAX} s")
            time.sleep(_POLL_SECONDS)
        seconds = time.monotonic() - started
        process_tree.wait_until_idle(_POLL_SECONDS)
        return seconds

    def use_up_store_burst(self) -> None:
        """Repeat one store until the caller counts as a bulk load, as it would under a load without pauses."""
        if self.path is None:
            return
        request = rest.build_store(self.served, next(corpus.generate_facts(1, label="burst")))
        for _ in range(store_pace.BURST_STORES):
            node_process.send_request(self.served, request)

    def fill_cache(self) -> None:
        for request in self.mix.repeated:
            rest.require_search_mode(node_process.send_request(self.served, request), self.mix.mode)

    def measure_rate(self, requests: list[bytes]) -> float:
        """Return the rate at which clients that each wait for their reply get through the requests."""
        unsent = iter(requests[CLIENTS:])

        def talk(first: bytes) -> http_load.Talk:
            yield first
            yield from rest.send_each_once(unsent)

        load = http_load.drive(self.served.port, map(talk, requests[:CLIENTS]), limits.BENCH_PROBE_SECONDS)
        if load.failed:
            raise Unavailable(f"{load.failed} of {len(requests)} requests failed")
        return load.per_second


def take_turns[T](
    servers: Sequence[LiveServer], rounds: int, run: Callable[[LiveServer], T]
) -> dict[LiveServer, list[T]]:
    """Call `run` for each server in each round, and return the results. `run` must leave its server idle."""
    results: dict[LiveServer, list[T]] = {server: [] for server in servers}
    for _ in range(rounds):
        for server in random.sample(servers, len(servers)):
            server.use_up_store_burst()
            server.fill_cache()  # The links of its last turn have invalidated the cached results.
            results[server].append(run(server))
    return results


@contextmanager
def serve_copy(
    task: Task, name: str, *, mode: str = "text", workers: int = 1, is_team: bool = False
) -> Iterator[LiveServer]:
    """Run a server on a new copy of the suite's database, on all cores."""
    path = node_files.copy_database(fixture.locate_facts_db(task.path, task.size), name)
    options = () if workers == 1 else ("--workers", str(workers))
    with node_process.run_server(path, *options, embedding=mode == "hybrid", is_pinned=False) as served:
        if is_team:
            mix: RequestMix = TeamMix(served, task.size, mode, node_files.read_fact_ids(path))
        else:
            mix = RequestMix(served, task.size, mode)
        for request in mix.list_preparations():
            node_process.send_request(served, request)
        yield LiveServer(served, mix, path)
    node_files.delete_database(path)


@contextmanager
def serve_bare(task: Task) -> Iterator[LiveServer]:
    path = task.path / "bare.db"
    node_files.delete_database(path)
    with node_process.run_bare_server("bare_server", path, str(task.size), is_pinned=False) as served:
        yield LiveServer(served, RequestMix(served, task.size, "text"))


@contextmanager
def serve_baseline(task: Task) -> Iterator[LiveServer]:
    """Run the Cortex in the folder `task.peer`. It creates its own database, because it may not read this one's."""
    folder = task.path / f"baseline-{task.size}"
    folder.mkdir()
    creation = structs.replace(task, probe="edge file", folder=str(folder), peer="")
    if reason := probe_process.measure(creation, {"PYTHONPATH": task.peer}).failed:
        raise Unavailable(f"the baseline cannot create its database: {reason}")
    path = fixture.locate_facts_db(folder, task.size)
    with node_process.run_server(path, embedding=False, is_pinned=False, PYTHONPATH=task.peer) as served:
        yield LiveServer(served, RequestMix(served, task.size, "text"), path)
