"""The structure of every fault test: run clients before, during and after the fault, then check all invariants."""

import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from cortex.bench.cluster import invariants
from cortex.bench.cluster.local_cluster import LocalCluster
from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.bench.cluster.workload import Workload
from suites import needs

needs_etcd = needs("etcd", sys.platform == "linux" and shutil.which("etcd"), "make etcd")


@contextmanager
def under_load(cluster: LocalCluster, workload: Workload | None = None) -> Iterator[Workload]:
    """Run clients during the block, then check for lost or diverging data. The block must leave all members running."""
    workload = workload or Workload(cluster)
    with workload.run_clients():
        workload.wait_for_progress()
        yield workload
        cluster.wait_until_healthy()
        workload.wait_for_progress()
    assert invariants.find_violations(cluster.nodes, workload) == []


def list_others(cluster: LocalCluster, node: LocalNode) -> list[LocalNode]:
    return [other for other in cluster.nodes if other is not node]


def assert_only_facts_work(node: LocalNode, workload: Workload) -> None:
    """Assert that a node reports its lost majority, refuses votes and linearizable reads, and still stores facts."""
    wait_for("no_majority", lambda: node.call("GET", "/v1/cluster/status")["state"] == "no_majority")
    assert workload.cast_vote([node]).entry is None
    assert workload.read_votes(node) is None
    assert workload.store_fact(node) is not None
    assert "votes" in node.call("GET", f"/v1/facts/{workload.facts[0]}/votes")
