"""Availability: the share of requests that succeed while nodes are killed, paused, restarted and wiped in turn."""

import asyncio
import dataclasses
import math
import re
import shutil
import signal
import subprocess
import sys
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from cortex.bench.cluster import invariants
from cortex.bench.cluster.local_cluster import LocalCluster, start_cluster
from cortex.bench.cluster.local_node import LocalNode, reserve_port, wait_for
from cortex.bench.cluster.workload import store_shared_facts
from cortex.bench.figures import Figure, Task, at_least, at_most, make_figure, percentile
from cortex.client.api import Cortex
from cortex.errors import CortexError, NotFound, Unavailable

_FAULTS = 20
_FAULTS_QUICK = 4
_INTERVAL_SECONDS = 60
_INTERVAL_SECONDS_QUICK = 4
_FACTS = 500
_KINDS = ("killed", "paused", "restarted", "wiped")
_TARGET_PERCENT = 99.9
_REJOIN_SECONDS_MAX = 300

_VOTE_MARKERS = "SELECT fact_id, agent_id FROM vote_ledger WHERE kind = 'vote'"
_FACT_MARKERS = "SELECT content FROM revision GROUP BY fact_id, content"

# A copy of docs/haproxy.cfg, because the docs are not installed. A test compares the two.
CONFIG = Path(__file__).with_name("haproxy.cfg")

_KEYS_MAX = 200

# Low enough that three nodes, their etcd and the clients leave CPU time for a recovery on two shared cores.
REQUESTS_PER_SECOND = 10
# A request that takes longer counts as failed, although the client would keep waiting.
PATIENCE_SECONDS = 30
PROJECT = "cluster"

# Clients are replaced this often. The balancer's cookie keeps a client on the node that it failed over to, so without
# new clients a later fault could hit a node that serves no requests.
_CLIENT_SECONDS = 20
# The length shares no factor with the number of clients, so each client sends every kind.
_REQUEST_KINDS = ("search", "store", "show", "vote", "read votes")


@dataclass(frozen=True)
class InjectedFault:
    """A fault, which ends when the cluster is healthy and the node has caught up."""

    kind: str
    start: float
    end: float


def probe(task: Task) -> list[Figure]:
    """Send steady requests through HAProxy to three nodes, with a fault at each interval."""
    count = _FAULTS_QUICK if task.quick else _FAULTS
    interval = _INTERVAL_SECONDS_QUICK if task.quick else _INTERVAL_SECONDS
    folder = task.path / "availability"
    _find_haproxy()
    with start_cluster(folder) as cluster, start_balancer(cluster.nodes, folder) as front:
        facts = store_shared_facts(cluster.nodes, _FACTS)
        clients = list(create_client_per_node(front, len(cluster.nodes)).values())
        with ThreadPoolExecutor(1) as pool:
            injection = pool.submit(_inject_faults, cluster, count, interval)
            requests = asyncio.run(send_requests(clients, facts, folder / "client", injection.done))
        faults = injection.result()
        return [
            *summarize_requests(requests, faults),
            *_summarize_faults(faults),
            *check_databases(cluster.nodes, requests),
        ]


def _inject_faults(cluster: LocalCluster, count: int, interval: float) -> list[InjectedFault]:
    """Inject one fault at a time. Each kind alternates between the leader and a follower."""
    started = time.monotonic()
    faults = []
    for number in range(count):
        _sleep_until(started + (number + 0.1) * interval)
        cycle, place = divmod(number, len(_KINDS))
        hits_leader = (cycle + place) % 2 == 0
        victim = cluster.wait_for_leader() if hits_leader else cluster.list_followers()[0]
        start = time.monotonic()
        _break_and_repair(cluster, victim, _KINDS[place], interval / 2)
        cluster.wait_until_healthy()
        _wait_until_caught_up(cluster, victim)
        faults.append(InjectedFault(_KINDS[place], start, time.monotonic()))
    _sleep_until(started + count * interval)
    return faults


def _sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.monotonic()))


def _break_and_repair(cluster: LocalCluster, victim: LocalNode, kind: str, outage_seconds: float) -> None:
    if sys.platform == "win32":
        raise NotImplementedError("a cluster does not run on Windows")
    match kind:
        case "killed":
            victim.kill()
            time.sleep(outage_seconds)
            victim.start()
        case "paused":
            victim.send_signal(signal.SIGSTOP)
            time.sleep(outage_seconds)
            victim.send_signal(signal.SIGCONT)
        case "restarted":
            victim.stop()
            victim.start()
        case "wiped":
            victim.kill()
            shutil.rmtree(victim.folder)
            # The steps of "Replace a lost node" in the cluster guide.
            cluster.nodes = [node for node in cluster.nodes if node is not victim]
            wait_for("the removal", lambda: cluster.nodes[0].run("cluster", "leave", "--node-id", victim.name))
            cluster.join(victim)


def _wait_until_caught_up(cluster: LocalCluster, victim: LocalNode) -> None:
    """Wait until the node has every fact and vote that any node has now."""

    def read_markers(node: LocalNode) -> set[tuple[str, ...]]:
        return {*invariants.read_rows(node, _VOTE_MARKERS), *invariants.read_rows(node, _FACT_MARKERS)}

    expected = {marker for node in cluster.nodes for marker in read_markers(node)}
    wait_for(f"{victim.name} to catch up", lambda: expected <= read_markers(victim), _REJOIN_SECONDS_MAX)


def summarize_requests(requests: Sequence[ScheduledRequest], faults: Sequence[InjectedFault]) -> Iterator[Figure]:
    """Report the successes and the waits. A wait starts when its request was due, and failed requests count too."""
    errors = Counter(request.error for request in requests if request.error)
    reasons = "; ".join(f"{count} times: {error}" for error, count in errors.most_common(3))
    succeeded = 100 * (len(requests) - errors.total()) / len(requests)
    prompt = sum(not request.error and request.end - request.due <= 1 for request in requests)
    waits = [request.end - request.due for request in requests]
    load = f"{REQUESTS_PER_SECOND} a second for {requests[-1].due - requests[0].due:.0f} s"
    patience = f"within {PATIENCE_SECONDS} s, through HAProxy"
    yield make_figure("under faults: sent", "requests", [len(requests)], note=load)
    yield make_figure("under faults: failed", "requests", [errors.total()], note=reasons)
    yield make_figure("under faults: succeeded", "%", [succeeded], at_least(_TARGET_PERCENT), patience)
    yield make_figure("under faults: succeeded within 1 s", "%", [100 * prompt / len(requests)])
    yield make_figure("under faults: p50", "ms", [1_000 * percentile(waits, 50)])
    yield make_figure("under faults: p99", "s", [percentile(waits, 99)])
    yield make_figure("under faults: longest wait", "s", [max(waits)])
    for kind in _KINDS:
        during = [
            request.end - request.due
            for fault in faults
            for request in requests
            if fault.kind == kind and request.end >= fault.start and request.due <= fault.end
        ]
        if during:
            yield make_figure(f"under faults: longest wait, node {kind}", "s", [max(during)])


def _summarize_faults(faults: Sequence[InjectedFault]) -> Iterator[Figure]:
    rejoins = [fault.end - fault.start for fault in faults if fault.kind == "wiped"]
    yield make_figure("under faults: injected", "faults", [len(faults)])
    yield make_figure("wiped node rejoined and caught up: p50", "s", rejoins)
    yield make_figure("wiped node rejoined and caught up: slowest", "s", [max(rejoins)], at_most(_REJOIN_SECONDS_MAX))


def check_databases(nodes: Sequence[LocalNode], requests: Sequence[ScheduledRequest]) -> Iterator[Figure]:
    """Compare the nodes with each other, and with the writes that they acknowledged."""
    none = at_most(0)
    differences = invariants.find_divergence(nodes)
    invalid = list(invariants.verify_ledgers(nodes))
    yield make_figure("under faults: nodes differ at the end", "", [len(differences)], none, "".join(differences))
    yield make_figure("under faults: invalid ledgers", "", [len(invalid)], none, "".join(invalid[:1]))
    for kind, unit, query in (("vote", "votes", _VOTE_MARKERS), ("store", "facts", _FACT_MARKERS)):
        copies = Counter(invariants.read_rows(nodes[0], query))
        writes = [request for request in requests if request.kind == kind]
        acknowledged = [write for write in writes if not write.error]
        lost = [write for write in acknowledged if not copies[write.marker]]
        doubled = sum(copies[write.marker] > 1 for write in writes)
        yield make_figure(f"under faults: {unit} acknowledged", unit, [len(acknowledged)])
        yield make_figure(f"under faults: {unit} doubled", unit, [doubled], none)
        yield make_figure(f"under faults: {unit} lost", unit, [len(lost)], none)


def _find_haproxy() -> str:
    program = shutil.which("haproxy")
    if program is None:
        raise Unavailable("cannot find haproxy on PATH: install it, for example with `apt install haproxy`")
    return program


@contextmanager
def start_balancer(nodes: Sequence[LocalNode], folder: Path) -> Iterator[LocalNode]:
    """Run HAProxy during the block, with only the ports changed. The result takes requests as a node does."""
    with ExitStack() as stack:
        front = dataclasses.replace(nodes[0], name="haproxy", folder=folder / "haproxy", port=reserve_port(stack))
        ports = [node.port for node in (front, *nodes)]
        text = re.sub(r":848(\d)", lambda match: f":{ports[int(match[1])]}", CONFIG.read_text(encoding="utf-8"))
        config = folder / CONFIG.name
        config.write_text(text, encoding="utf-8")
        log = stack.enter_context((folder / "haproxy.log").open("ab"))
        command = [_find_haproxy(), "-db", "-f", str(config)]
        front.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)  # noqa: S603
        stack.callback(front.kill)
        front.wait_until_serving()
        yield front


def ask_node_name(client: LocalNode) -> str:
    return str(client.call("GET", "/v1/cluster/status")["node"])


def create_client_per_node(balancer: LocalNode, node_count: int) -> dict[str, LocalNode]:
    """Create API keys until the balancer has assigned one to each node. Return the clients by their node's name."""
    clients: dict[str, LocalNode] = {}
    for number in range(_KEYS_MAX):
        key = balancer.call("POST", "/v1/keys", {"name": f"client{number}", "scopes": ["write"]})["secret"]
        client = dataclasses.replace(balancer, key=key)
        clients[ask_node_name(client)] = client
        if len(clients) == node_count:
            return clients
    raise Unavailable(f"the load balancer uses only {', '.join(clients)}")


@dataclass
class ScheduledRequest:
    """One request. `marker` identifies a write in the database, even if a retry applied it twice under two ids."""

    kind: str
    due: float
    end: float = math.inf
    marker: tuple[str, ...] = ()
    error: str = ""


async def send_requests(
    clients: Sequence[LocalNode], facts: Sequence[str], home: Path, is_finished: Callable[[], bool]
) -> list[ScheduledRequest]:
    """Start each request when it is due, however many are still waiting. Otherwise an outage would count only once."""
    requests: list[ScheduledRequest] = []
    started = time.monotonic()

    async def send_part(numbers: range) -> None:
        async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
            memories = [
                await stack.enter_async_context(Cortex(client.url, key=client.key, project=PROJECT, home=home))
                for client in clients
            ]
            for number in numbers:
                turn, place = divmod(number, len(_REQUEST_KINDS))
                request = ScheduledRequest(_REQUEST_KINDS[place], started + number / REQUESTS_PER_SECOND)
                await asyncio.sleep(request.due - time.monotonic())
                if is_finished():
                    break
                requests.append(request)
                # Each agent votes once on each fact.
                agent, fact = divmod(turn, len(facts))
                memory = memories[number % len(memories)]
                tasks.create_task(_record_outcome(memory, request, facts[fact], f"voter{agent}"))
            else:
                parts.create_task(send_part(range(numbers.stop, numbers.stop + len(numbers))))

    async with asyncio.TaskGroup() as parts:
        parts.create_task(send_part(range(_CLIENT_SECONDS * REQUESTS_PER_SECOND)))
    return requests


async def _record_outcome(memory: Cortex, request: ScheduledRequest, fact: str, agent: str) -> None:
    try:
        async with asyncio.timeout(request.due + PATIENCE_SECONDS - time.monotonic()):
            await _send(memory, request, fact, agent)
    except CortexError as error:
        request.error = error.message
    except TimeoutError:
        request.error = f"no response within {PATIENCE_SECONDS} s"
    request.end = time.monotonic()


async def _send(memory: Cortex, request: ScheduledRequest, fact: str, agent: str) -> None:
    match request.kind:
        case "search":
            if not await memory.search("service replicas"):
                raise NotFound("a search found none of the initial facts")
        case "show":
            await memory.show(fact)
        case "read votes":
            await memory.votes(fact, consistency="linearizable")
        case "store":
            content = f"Job {uuid.uuid4().hex[:12]} has finished"
            request.marker = (content,)
            await memory.store(content)
        case "vote":
            request.marker = (fact, agent)
            await memory.vote(fact, 1, agent=agent)
