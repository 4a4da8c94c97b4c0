"""Processes die and hang while clients vote: no acknowledged vote is lost, and the nodes agree afterwards."""

import signal

import pytest
from scenario import assert_only_facts_work, list_others, needs_etcd, under_load

from cortex.bench.cluster.local_cluster import LocalCluster
from cortex.bench.cluster.local_node import LocalNode

pytestmark = needs_etcd


def pick(cluster: LocalCluster, role: str) -> LocalNode:
    return cluster.wait_for_leader() if role == "leader" else cluster.list_followers()[0]


def test_voting_survives_leader_death_and_the_leader_catches_up(cluster: LocalCluster) -> None:
    with under_load(cluster) as workload:
        leader = cluster.wait_for_leader()
        leader.kill()
        workload.wait_for_progress(list_others(cluster, leader))
        leader.start()


@pytest.mark.soak
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_kill_9_of_the_node_of_its_etcd_and_of_both(cluster: LocalCluster, role: str) -> None:
    for etcd in (False, True):
        with under_load(cluster) as workload:
            victim = pick(cluster, role)
            victim.kill(etcd=etcd)
            workload.wait_for_progress(list_others(cluster, victim))
            victim.start()

    with under_load(cluster):
        victim = pick(cluster, role)
        [killed] = victim.find_etcd_pids()
        victim.send_signal(signal.SIGKILL, node=False)
    [restarted] = victim.find_etcd_pids()
    assert killed != restarted


@pytest.mark.soak
def test_a_paused_member_gives_no_stale_answer_when_it_resumes(cluster: LocalCluster) -> None:
    for role, node, etcd in (("leader", True, True), ("leader", False, True), ("follower", True, False)):
        with under_load(cluster) as workload:
            victim = pick(cluster, role)
            victim.send_signal(signal.SIGSTOP, node=node, etcd=etcd)
            workload.wait_for_progress(list_others(cluster, victim), calls=30)
            victim.send_signal(signal.SIGCONT)
            workload.read_votes(victim)  # while it may still believe that it leads


@pytest.mark.soak
def test_minority_accepts_facts_but_no_votes_even_after_a_restart(cluster: LocalCluster) -> None:
    with under_load(cluster) as workload:
        survivor = cluster.wait_for_leader()
        for node in list_others(cluster, survivor):
            node.kill()
        assert_only_facts_work(survivor, workload)
        survivor.kill()
        survivor.start()
        survivor.wait_until_serving()
        assert workload.store_fact(survivor) is not None
        for node in list_others(cluster, survivor):
            node.start()


@pytest.mark.soak
def test_a_full_restart_after_kill_9_and_after_sigterm(cluster: LocalCluster) -> None:
    for end in (LocalNode.kill, LocalNode.stop):
        with under_load(cluster):
            for node in cluster.nodes:
                end(node)
            for node in reversed(cluster.nodes):
                node.start()
