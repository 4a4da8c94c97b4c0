"""The procedures of the runbook, while clients vote: members come, go, and lose their data."""

import shutil

import pytest
from scenario import list_others, needs_etcd, under_load

from cortex.bench.cluster import invariants
from cortex.bench.cluster.local_cluster import LocalCluster
from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.bench.cluster.workload import Workload, read_content
from cortex.errors import CortexError

pytestmark = [needs_etcd, pytest.mark.soak]


def delete_etcd_data(node: LocalNode) -> None:
    shutil.rmtree(f"{node.db}.cluster/etcd")


def test_a_member_whose_disk_is_lost_is_replaced_under_its_name(cluster: LocalCluster) -> None:
    with under_load(cluster) as workload:
        lost, *cluster.nodes = cluster.nodes  # the founder, who made the keys
        lost.kill()
        shutil.rmtree(lost.folder)
        workload.wait_for_progress()
        wait_for("the removal", lambda: cluster.nodes[0].run("cluster", "leave", "--node-id", lost.name))
        replacement = cluster.create_node()
        replacement.name = lost.name
        cluster.join(replacement)


def test_a_fourth_node_joins_and_the_leader_leaves(cluster: LocalCluster) -> None:
    with under_load(cluster):
        cluster.join(cluster.create_node())

    with under_load(cluster) as workload:
        leader = cluster.wait_for_leader()
        cluster.nodes = list_others(cluster, leader)
        last_fact = workload.store_fact(leader)
        wait_for("the leader to leave", lambda: leader.run("cluster", "leave"))
    assert last_fact is not None
    assert read_content(cluster.nodes[0], last_fact) is not None


def test_a_member_that_lost_its_etcd_data_heals_by_itself(cluster: LocalCluster) -> None:
    with under_load(cluster) as workload:
        victim = cluster.wait_for_leader()
        victim.kill()
        delete_etcd_data(victim)
        workload.wait_for_progress(list_others(cluster, victim))
        victim.start()


def test_a_member_restored_from_a_backup_or_a_plain_copy_catches_up(cluster: LocalCluster) -> None:
    victim = cluster.nodes[1]
    copy = victim.folder / "old.db"
    with under_load(cluster) as workload:
        victim.run("backup", str(copy))

    victim.stop()
    victim.run("restore", str(copy))
    victim.start()
    with under_load(cluster, workload):
        pass

    victim.stop()
    for path in victim.folder.glob("cortex.db-*"):
        path.unlink()
    copy.replace(victim.db)
    victim.start()
    with workload.run_clients():
        cluster.wait_until_healthy()
        workload.wait_for_progress()

    # Facts and votes come back from the other members. API key records exist only locally, so their loss is reported.
    (violation,) = invariants.find_violations(cluster.nodes, workload)
    assert violation.startswith(f"invalid: the ledger of {victim.name}:")
    assert [each["code"] for each in victim.call("GET", "/v1/ledger/verify")["findings"]] == ["KEY_RECORD"]


def test_all_etcd_data_is_lost_and_the_files_form_a_new_cluster(cluster: LocalCluster) -> None:
    workload = Workload(cluster)
    with workload.run_clients():
        workload.wait_for_progress(calls=20)
        for node in cluster.nodes:
            node.kill()
    for node in cluster.nodes:
        delete_etcd_data(node)

    longest_first = sorted(cluster.nodes, key=lambda node: -node.run("cluster", "status")["vote_entries"])
    for node in cluster.nodes:
        node.run("cluster", "leave", "--force")
    cluster.form(*longest_first)

    with under_load(cluster, workload):
        pass


def test_last_member_starts_a_new_cluster_after_losing_two(cluster: LocalCluster) -> None:
    workload = Workload(cluster)
    with workload.run_clients():
        workload.wait_for_progress(calls=20)
        # Two nodes are a majority and can take a vote with them. Only what the survivor has applied is certain to stay.
        survivor = cluster.list_followers()[0]
        lost = list_others(cluster, survivor)
        cluster.nodes = [survivor]
        workload.wait_for_progress(calls=40)
        for node in lost:
            node.kill()
            shutil.rmtree(node.folder)
        survivor.stop()

    survivor.run("cluster", "leave", "--force")
    cluster.form(survivor, cluster.create_node(), cluster.create_node())

    with under_load(cluster, workload):
        pass


def test_cli_on_a_member_database_stores_facts_without_forking_votes(cluster: LocalCluster) -> None:
    node = cluster.nodes[1]
    with under_load(cluster) as workload:
        beside = node.run("store", "Stored beside the running node")["id"]
        node.run("vote", beside, "+1", "--agent", "shell")  # passed on to the running node
        node.stop()
        offline = node.run("store", "Stored while the node was down")["id"]
        workload.stored |= {beside: node, offline: node}
        for command in (("vote", offline, "+1"), ("agent", "add", "eve"), ("key", "create", "--name", "extra")):
            with pytest.raises(CortexError, match="cluster"):
                node.run(*command)
        node.start()

    assert [vote["agent"] for vote in cluster.nodes[0].call("GET", f"/v1/facts/{beside}/votes")["votes"]] == ["shell"]
