"""Clients that vote, read and store facts on all nodes during faults, and record the responses."""

import random
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial

from msgspec import structs

from cortex.bench.cluster.linearizability import ReadCall, RecordedCall, VoteCall
from cortex.bench.cluster.local_cluster import LocalCluster
from cortex.bench.cluster.local_node import REQUEST_SECONDS, LocalNode, wait_for
from cortex.errors import CortexError, NotFound, Unavailable

# Use few facts and agents, so that calls on different nodes often affect the same vote.
_FACTS = 3
_AGENTS = ("ana", "ben", "cleo", "dev")
# A client times out early and retries on another node, while its first request may still be in flight.
_CLIENT_TIMEOUT_SECONDS = 2
_ATTEMPTS = 3
_PAUSE_SECONDS = 0.05
_BACKOFF_SECONDS_MAX = 1
_STORE_PAUSE_SECONDS = 0.25


def store_shared_facts(nodes: Sequence[LocalNode], count: int) -> list[str]:
    """Store facts to vote on, and return their ids once every node has them."""
    batch = {"facts": [{"content": f"Service {uuid.uuid4().hex[:8]} has {n} replicas"} for n in range(count)]}
    ids = [fact["id"] for fact in wait_for("a store", lambda: nodes[0].call("POST", "/v1/facts/batch", batch))["facts"]]
    for node in nodes:
        wait_for(f"the facts on {node.name}", partial(read_content, node, ids[-1]))
    return ids


def read_content(node: LocalNode, fact: str) -> str | None:
    try:
        return str(node.call("GET", f"/v1/facts/{fact}")["content"])
    except NotFound:
        return None


class Workload:
    """The clients and their call history. `errors` omits `unavailable` failures, which faults are expected to cause."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.facts = store_shared_facts(cluster.nodes, _FACTS)
        self.history: list[RecordedCall] = []
        self.errors: list[str] = []
        # The node that acknowledged each fact.
        self.stored: dict[str, LocalNode] = {}
        self._cluster = cluster
        self._answered: Counter[tuple[str, LocalNode]] = Counter()
        self._random = random.SystemRandom()

    def cast_vote(self, nodes: Sequence[LocalNode], seconds: float = REQUEST_SECONDS) -> VoteCall:
        """Send one new vote to the nodes in turn, with the same vote_id, until one acknowledges it."""
        choose = self._random.choice
        call = VoteCall(
            start=time.monotonic(),
            vote_id=str(uuid.uuid4()),
            fact=choose(self.facts),
            agent=choose(_AGENTS),
            vote=choose((1, -1)),
        )
        body = {"vote": call.vote, "vote_id": call.vote_id, "agent": call.agent}
        for node in nodes:
            with self._record_outcome("vote", node):
                entry = node.call("POST", f"/v1/facts/{call.fact}/votes", body, seconds)["entry"]
                call = structs.replace(call, end=time.monotonic(), entry=entry)
                break
        self.history.append(call)
        return call

    def read_votes(self, node: LocalNode, seconds: float = REQUEST_SECONDS) -> ReadCall | None:
        fact = self._random.choice(self.facts)
        start = time.monotonic()
        call = None
        with self._record_outcome("read", node):
            votes = node.call("GET", f"/v1/facts/{fact}/votes?consistency=linearizable", None, seconds)["votes"]
            ids = frozenset(vote["vote_id"] for vote in votes)
            call = ReadCall(start=start, end=time.monotonic(), fact=fact, vote_ids=ids)
            self.history.append(call)
        return call

    def store_fact(self, node: LocalNode, seconds: float = REQUEST_SECONDS) -> str | None:
        body = {"content": f"Job {uuid.uuid4().hex[:12]} ran on {node.name}"}
        fact = None
        with self._record_outcome("store", node):
            fact = str(node.call("POST", "/v1/facts", body, seconds)["id"])
            self.stored[fact] = node
        return fact

    def wait_for_progress(self, nodes: Sequence[LocalNode] = (), calls: int = 5) -> None:
        """Wait until each node (by default, all) has served `calls` more votes and `calls` more reads."""
        keys = [(kind, node) for node in nodes or self._cluster.nodes for kind in ("vote", "read")]
        goals = {key: self._answered[key] + calls for key in keys}

        def check_progress() -> bool:
            if self.errors:
                raise CortexError(f"{len(self.errors)} calls failed, the first with {self.errors[0]}")
            for (kind, node), goal in goals.items():
                if self._answered[kind, node] < goal:
                    raise Unavailable(f"{node.name} is not serving {kind} calls")
            return True

        wait_for("progress", check_progress)

    @contextmanager
    def run_clients(self, count: int = 4) -> Iterator[None]:
        """Run `count` voters, `count` readers and one fact writer during the block.

        Each voter and reader is assigned to one node, so that a hung node does not block the calls to the others.
        """
        stopping = threading.Event()

        def repeat(action: Callable[[], object], pause: float) -> None:
            # Back off after slow responses, so that a starting node gets CPU time on a busy machine.
            backoff = 0.0
            while not stopping.wait(self._random.uniform(0, 2 * (pause + backoff))):
                start = time.monotonic()
                action()
                backoff = min(2 * (time.monotonic() - start), _BACKOFF_SECONDS_MAX)

        actions = [partial(action, number) for action in (self._vote_as, self._read_as) for number in range(count)]
        with ThreadPoolExecutor(len(actions) + 1) as pool:
            clients = [pool.submit(repeat, action, _PAUSE_SECONDS) for action in actions]
            clients.append(pool.submit(repeat, self._change_facts, _STORE_PAUSE_SECONDS))
            try:
                yield
            finally:
                stopping.set()
        for client in clients:
            client.result()

    def _vote_as(self, client: int) -> None:
        nodes = self._cluster.nodes
        self.cast_vote(
            [nodes[(client + attempt) % len(nodes)] for attempt in range(_ATTEMPTS)], _CLIENT_TIMEOUT_SECONDS
        )

    def _read_as(self, client: int) -> None:
        nodes = self._cluster.nodes
        self.read_votes(nodes[client % len(nodes)])

    def _change_facts(self) -> None:
        """Store a fact, then revise an early fact on the same node. This causes conflicts in a partition."""
        node = self._random.choice(self._cluster.nodes)
        if self.store_fact(node, _CLIENT_TIMEOUT_SECONDS):
            fact = self._random.choice(list(self.stored)[:_FACTS])
            body = {"content": f"Job {uuid.uuid4().hex[:12]} was moved to {node.name}"}
            with self._record_outcome("revise", node), suppress(NotFound):  # The fact may not have reached this node.
                node.call("PATCH", f"/v1/facts/{fact}", body, _CLIENT_TIMEOUT_SECONDS)

    @contextmanager
    def _record_outcome(self, kind: str, node: LocalNode) -> Iterator[None]:
        try:
            yield
        except Unavailable:
            pass
        except CortexError as error:
            self.errors.append(error.message)
        else:
            self._answered[kind, node] += 1
