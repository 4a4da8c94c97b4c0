"""A real partition between network namespaces, with clients on both sides."""

from pathlib import Path

import pytest
from namespaces import private_network
from scenario import assert_only_facts_work, list_others, needs_etcd, under_load

from cortex.bench.cluster.local_cluster import start_cluster
from cortex.bench.cluster.local_node import wait_for
from cortex.bench.cluster.workload import read_content, store_shared_facts

pytestmark = [needs_etcd, pytest.mark.soak]


def test_facts_of_both_sides_merge_and_only_the_majority_votes(tmp_path: Path) -> None:
    with private_network(3) as network, start_cluster(tmp_path, prepare=network.attach) as cluster:
        disputed, forgotten = store_shared_facts(cluster.nodes, 2)

        with under_load(cluster) as workload:
            alone = cluster.wait_for_leader()
            majority = list_others(cluster, alone)
            with network.cut(alone, majority):
                alone.call("PATCH", f"/v1/facts/{disputed}", {"content": "Deploys are on Monday"})
                majority[0].call("PATCH", f"/v1/facts/{disputed}", {"content": "Deploys are on Friday"})
                alone.call("POST", f"/v1/facts/{forgotten}/forget", {})
                majority[0].call("PATCH", f"/v1/facts/{forgotten}", {"content": "Revised after it was forgotten"})
                workload.wait_for_progress(majority)
                assert_only_facts_work(alone, workload)
                assert read_content(alone, disputed) == "Deploys are on Monday"

        for node in cluster.nodes:
            assert read_content(node, disputed) == "Deploys are on Friday"
            assert "Deploys are on Monday" in str(node.call("GET", "/v1/cluster/conflicts"))
            assert read_content(node, forgotten) is None


def test_facts_go_around_one_broken_link(tmp_path: Path) -> None:
    with (
        private_network(3) as network,
        start_cluster(tmp_path, prepare=network.attach) as cluster,
        under_load(cluster) as workload,
    ):
        leader = cluster.wait_for_leader()
        cut_off, between = list_others(cluster, leader)
        with network.cut(cut_off, [leader]):
            fact = wait_for("a store", lambda: workload.store_fact(cut_off))
            workload.wait_for_progress([between], calls=50)
            wait_for("the fact on the leader", lambda: read_content(leader, fact))
