"""The frame of every fault test: clients before, during and after the fault, and then all invariants."""

import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from cortex.bench.cluster import invariants
from cortex.bench.cluster.local_cluster import LocalCluster
from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.bench.cluster.workload import Workload
from suites import needs

needs_etcd = needs("etcd", sys.platform == "linux" and shutil.which("etcd"))


@contextmanager
def under_load(cluster: LocalCluster, workload: Workload | None = None) -> Iterator[Workload]:
    """Clients run through the block, which must leave all members started. Then nothing may be lost or differ."""
    workload = workload or Workload(cluster)
    with workload.run_clients():
        workload.wait_for_progress()
        yield workload
        cluster.wait_until_healthy()
        workload.wait_for_progress()
    assert [] == invariants.find_violations(cluster.nodes, workload)


def list_others(cluster: LocalCluster, node: LocalNode) -> list[LocalNode]:
    return [other for other in cluster.nodes if other is not node]


def assert_only_facts_work(node: LocalNode, workload: Workload) -> None:
    """A node without a majority says so, acknowledges no vote and no linearizable read, and still stores facts."""
    wait_for("no_majority", lambda: node.call("GET", "/v1/cluster/status")["state"] == "no_majority")
    assert workload.cast_vote([node]).entry is None
    assert workload.read_votes(node) is None
    assert workload.store_fact(node) is not None
    assert "votes" in node.call("GET", f"/v1/facts/{workload.facts[0]}/votes")
