"""From the last release with another protocol to this version, a node at a time, while clients vote."""

from pathlib import Path

import pytest
from scenario import needs_etcd, under_load

from cortex.bench.cluster.local_cluster import start_cluster
from cortex.bench.cluster.local_node import LocalNode
from earlier_releases import COMMITS, use_release

pytestmark = [needs_etcd, pytest.mark.soak]


def test_upgraded_nodes_take_votes_until_all_are_new(tmp_path: Path) -> None:
    def install_release(node: LocalNode) -> None:
        node.environment = use_release(COMMITS["0.4.0"])

    with start_cluster(tmp_path, prepare=install_release) as cluster, under_load(cluster) as workload:
        for node in cluster.nodes:
            node.stop()
            node.environment = {}
            node.start()
            workload.wait_for_progress([node])
