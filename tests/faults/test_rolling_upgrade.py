"""From the first version that formed a cluster to this one, a node at a time, while clients vote."""

import subprocess
import sys
from pathlib import Path

import pytest
from scenario import list_others, needs_etcd, under_load

from cortex.bench.cluster.local_cluster import start_cluster
from cortex.bench.cluster.local_node import LocalNode
from earlier_releases import use_release

FIRST_CLUSTER_COMMIT = "e94bcbe24ae4ff804c6245d1ee8bc1b83a230449"

pytestmark = [needs_etcd, pytest.mark.soak]


@pytest.fixture
def old_environment() -> dict[str, str]:
    """With these variables, Python runs the old version."""
    environment = use_release(FIRST_CLUSTER_COMMIT)
    imported = subprocess.check_output([sys.executable, "-c", "import cortex; print(cortex)"], env=environment)
    assert environment["PYTHONPATH"] in imported.decode()
    return environment


def test_old_and_new_nodes_work_side_by_side_until_all_are_new(tmp_path: Path, old_environment: dict[str, str]) -> None:
    def install_old_version(node: LocalNode) -> None:
        node.environment = old_environment

    with start_cluster(tmp_path, prepare=install_old_version) as cluster, under_load(cluster) as workload:
        for node in cluster.nodes:
            node.stop()
            workload.wait_for_progress(list_others(cluster, node))
            node.environment = {}
            node.start()
            cluster.wait_until_healthy()
            workload.wait_for_progress()
