"""Seeded mixes of requests. Stores use the searched projects and their words, so they invalidate results."""

import random
from itertools import islice

import msgspec

from cortex.bench import corpus
from cortex.bench.node import rest
from cortex.bench.node.node_process import ServedNode

REQUESTS_PER_STORE = 10
REPEATED_QUERIES = 100
# Stores invalidate some results of the repeated queries. With this share of new ones, about 80% of searches are cached.
NEW_SHARE = 0.15
# With this many agents, none stores fast enough to count as a bulk load.
TEAM_AGENTS = 100
REQUESTS_PER_VOTE = 50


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
