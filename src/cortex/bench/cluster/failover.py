"""Failover: the delay for votes after the leader is killed, and whether any votes are lost."""

import time
from collections import Counter

from cortex.bench import figures
from cortex.bench.cluster import invariants
from cortex.bench.cluster.linearizability import VoteCall
from cortex.bench.cluster.local_cluster import LocalCluster, start_cluster
from cortex.bench.cluster.local_node import wait_for
from cortex.bench.cluster.workload import Workload
from cortex.bench.figures import Figure, Task

_KILLS = 30
_KILLS_QUICK = 1


def probe(task: Task) -> list[Figure]:
    """Kill the leader repeatedly while clients vote, read and store on all three nodes."""
    with start_cluster(task.path / "failover") as cluster:
        workload = Workload(cluster)
        with workload.run_clients(3):
            waits = [_kill_leader(cluster, workload) for _ in range(_KILLS_QUICK if task.quick else _KILLS)]
        violations = invariants.find_violations(cluster.nodes, workload)
    kinds = Counter(violation.partition(":")[0] for violation in violations)
    acknowledged = sum(isinstance(call, VoteCall) and call.entry is not None for call in workload.history)
    name = "next acknowledged vote after the leader's death"
    none = figures.at_most(0)
    return [
        figures.make_figure(f"{name}: p50", "s", waits),
        figures.make_figure(f"{name}: p99", "s", [figures.percentile(waits, 99)], figures.below(5)),
        figures.make_figure("leader killed", "times", [len(waits)]),
        figures.make_figure("leader killed: acknowledged", "votes", [acknowledged]),
        figures.make_figure("leader killed: lost", "votes", [kinds["lost"]], none),
        figures.make_figure("leader killed: doubled", "votes", [kinds["doubled"]], none),
        figures.make_figure(
            "leader killed: violations of any kind", "", [len(violations)], none, "".join(violations[:1])
        ),
    ]


def _kill_leader(cluster: LocalCluster, workload: Workload) -> float:
    """Kill the leader and its etcd, and return the seconds until another node acknowledges a new vote."""
    workload.wait_for_progress()
    leader = cluster.wait_for_leader()
    survivors = [node for node in cluster.nodes if node is not leader]
    killed_at = time.monotonic()
    leader.kill()
    wait_for("a vote", lambda: workload.cast_vote(survivors).entry is not None)
    seconds = time.monotonic() - killed_at
    leader.start()
    cluster.wait_until_healthy()
    return seconds
