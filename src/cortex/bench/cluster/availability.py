"""Availability: the share of requests that succeed while nodes are killed, paused, restarted and wiped in turn."""

import asyncio
import shutil
import signal
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from cortex.bench.cluster import balancer, invariants, steady_load
from cortex.bench.cluster.local_cluster import LocalCluster, start_cluster
from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.bench.cluster.steady_load import ScheduledRequest
from cortex.bench.cluster.workload import store_shared_facts
from cortex.bench.figures import Figure, at_least, at_most, make_figure, percentile
from cortex.bench.task import Task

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
    balancer.find_haproxy()
    with start_cluster(folder) as cluster, balancer.start_balancer(cluster.nodes, folder) as front:
        facts = store_shared_facts(cluster.nodes, _FACTS)
        clients = list(balancer.create_client_per_node(front, len(cluster.nodes)).values())
        with ThreadPoolExecutor(1) as pool:
            injection = pool.submit(_inject_faults, cluster, count, interval)
            requests = asyncio.run(steady_load.send_requests(clients, facts, folder / "client", injection.done))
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
    load = f"{steady_load.REQUESTS_PER_SECOND} a second for {requests[-1].due - requests[0].due:.0f} s"
    patience = f"within {steady_load.PATIENCE_SECONDS} s, through HAProxy"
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
