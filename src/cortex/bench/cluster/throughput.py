"""Vote throughput over REST on three nodes and on one, with the CPU time of each kind of process."""

import asyncio
import itertools
import json
import os
import time
from collections import defaultdict
from collections.abc import Sequence

from cortex.bench import clock, figures
from cortex.bench.cluster import workload
from cortex.bench.cluster.local_cluster import start_cluster
from cortex.bench.cluster.local_node import LocalNode
from cortex.bench.figures import Figure, Task
from cortex.bench.node import http_load
from cortex.bench.node.http_load import Load, Talk
from cortex.errors import Unavailable

_CLIENTS = 32
_FACTS = 100
_ROUNDS = 3
_ROUND_SECONDS = 4.0
_ROUNDS_QUICK = 1
_ROUND_SECONDS_QUICK = 0.5
_RATE = f"{_CLIENTS} clients: rate"
_LATENCY = "1 client: p50"
_BUSY = f"{_CLIENTS} clients: share of all cores used"


def probe(task: Task) -> list[Figure]:
    """Apply the same load to a single node and to a cluster. The nodes, etcd and the clients share all cores."""
    single = _measure_cluster(task, 1)
    three = _measure_cluster(task, 3)
    targets = {_RATE: figures.at_least(500), _LATENCY: figures.at_most(15)}
    units = defaultdict(lambda: "ms", {_RATE: "votes/s", _BUSY: "%"})
    ratios = {name: figures.percentile(three[name], 50) / figures.percentile(single[name], 50) for name in targets}
    return [
        *(figures.make_figure(f"three nodes, {name}", units[name], three[name], targets.get(name)) for name in three),
        *(figures.make_figure(f"a single node, {name}", units[name], single[name]) for name in single),
        *(figures.make_figure(f"three nodes against one, {name}", "times", [ratios[name]]) for name in ratios),
    ]


def _measure_cluster(task: Task, size: int) -> dict[str, list[float]]:
    rounds, seconds = (_ROUNDS_QUICK, _ROUND_SECONDS_QUICK) if task.quick else (_ROUNDS, _ROUND_SECONDS)
    samples: dict[str, list[float]] = defaultdict(list)
    with start_cluster(task.path / f"votes{size}", size) as cluster:
        nodes = cluster.nodes
        facts = workload.store_shared_facts(nodes, _FACTS)
        for client in range(_CLIENTS):  # Warm up: an agent's first vote also registers the agent.
            nodes[client % size].call("POST", f"/v1/facts/{facts[0]}/votes", {"vote": 1, "agent": f"voter{client}"})
        for number in range(rounds):
            before = _read_cpu_ms(nodes)
            load = asyncio.run(_run_load(nodes, facts, _CLIENTS, seconds))
            used = {name: ms - before[name] for name, ms in _read_cpu_ms(nodes).items()}
            samples[_RATE].append(load.per_second)
            samples[f"{_CLIENTS} clients: p99"].append(load.percentile_ms(99))
            for name, ms in used.items():
                samples[f"{_CLIENTS} clients: CPU per vote in {name}"].append(ms / len(load.times))
            samples[_BUSY].append(100 * sum(used.values()) / (1e3 * load.seconds * (os.cpu_count() or 1)))
            # Use a different node in each round, because a follower needs one more hop than the leader.
            samples[_LATENCY].append(
                asyncio.run(_run_load([nodes[number % size]], facts, 1, seconds)).percentile_ms(50)
            )
    return samples


def _read_cpu_ms(nodes: Sequence[LocalNode]) -> dict[str, float]:
    groups = {
        "Cortex": [node.process.pid for node in nodes if node.process is not None],
        "etcd": [pid for node in nodes for pid in node.find_etcd_pids()],
    }
    used = {name: sum(clock.read_cpu_ms(pid) or 0.0 for pid in pids) for name, pids in groups.items() if pids}
    return used | {"the clients": time.process_time() * 1e3}


async def _run_load(nodes: Sequence[LocalNode], facts: Sequence[str], clients: int, seconds: float) -> Load:
    """Spread the clients evenly over the nodes. Raises Unavailable if a vote fails, so errors never count as load."""
    talks = [_vote_forever(nodes[0].key, facts, client) for client in range(clients)]
    loads = await asyncio.gather(
        *(http_load.drive_async(node.port, talks[number :: len(nodes)], seconds) for number, node in enumerate(nodes))
    )
    total = Load(seconds=max(load.seconds for load in loads))
    for load in loads:
        if load.failed:
            raise Unavailable(f"{load.failed} votes failed; responses by status: {dict(load.statuses)}")
        total.times.extend(load.times)
    return total


def _vote_forever(key: str, facts: Sequence[str], client: int) -> Talk:
    for number in itertools.count(client):
        body = json.dumps({"vote": 1 if number % 3 else -1, "agent": f"voter{client}"}).encode()
        yield http_load.encode_request("POST", f"/v1/facts/{facts[number % len(facts)]}/votes", key, body)
