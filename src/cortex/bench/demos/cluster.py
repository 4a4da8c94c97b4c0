"""`cortex quickstart cluster`: three nodes keep accepting votes while their leader is down."""

import time
import uuid
from functools import partial
from pathlib import Path

from cortex.base.plurals import format_count
from cortex.bench.cluster import invariants
from cortex.bench.cluster.local_cluster import LocalCluster, start_cluster
from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.bench.cluster.workload import read_content
from cortex.bench.demos.story import print_detail, print_fact, print_heading, print_result, print_step, require

_FACT = "We deploy to production on Thursdays."
_VOTERS = ("claude", "codex")
_ROOT_CHARS = 16


def show_cluster(folder: Path) -> None:
    print_heading("Three Cortex servers form a throwaway cluster on this machine. Each has its own database and etcd.")
    print_step(1, "The nodes start and elect a leader. This takes a few seconds.")
    with start_cluster(folder) as cluster:
        leader = cluster.wait_for_leader()
        for node in cluster.nodes:
            print_detail(f"{node.name}  {node.url}  {'leader' if node is leader else 'follower'}")
        fact = _store_and_vote(cluster, leader)
        _vote_without_leader(cluster, leader, fact)
        _bring_back(cluster, leader)


def _store_and_vote(cluster: LocalCluster, leader: LocalNode) -> str:
    print_step(2, f"Claude stores a fact on {leader.name}, and votes for it.")
    fact: str = leader.call("POST", "/v1/facts", {"content": _FACT})["id"]
    print_fact(fact, _FACT)
    _cast_vote(leader, fact, _VOTERS[0])
    for node in cluster.nodes:
        wait_for(f"the fact on {node.name}", partial(read_content, node, fact))
    print_result("The vote is acknowledged, and all three nodes have the fact.")
    return fact


def _vote_without_leader(cluster: LocalCluster, leader: LocalNode, fact: str) -> None:
    survivor = next(node for node in cluster.nodes if node is not leader)
    print_step(3, f"The leader, {leader.name}, is killed with SIGKILL. Codex votes on {survivor.name} at once.")
    killed_at = time.monotonic()
    leader.kill()
    _cast_vote(survivor, fact, _VOTERS[1])
    print_result(f"The vote succeeds after {time.monotonic() - killed_at:.1f} s.")
    print_result(f"The new leader is {cluster.wait_for_leader().name}.")


def _bring_back(cluster: LocalCluster, stopped: LocalNode) -> None:
    print_step(4, f"{stopped.name} starts again, and catches up.")
    stopped.start()
    cluster.wait_until_healthy()
    invariants.wait_until_equal(cluster.nodes)
    for node in cluster.nodes:
        report = node.call("GET", "/v1/vote-ledger/verify")
        print_detail(
            f"{node.name}  {format_count(report['votes'], 'vote')}  Merkle root {report['root'][:_ROOT_CHARS]}"
        )
        require(report["votes"] == len(_VOTERS), f"{node.name} lost a vote, or counted one twice")
    faults = list(invariants.verify_ledgers(cluster.nodes))
    require(not faults, "; ".join(faults))
    print_result("All nodes have the same facts and votes, and their ledgers are valid.")


def _cast_vote(node: LocalNode, fact: str, agent: str) -> None:
    """Retry a vote until it is acknowledged, as Cortex's client does. Its id keeps it from counting twice."""
    body = {"vote": 1, "agent": agent, "vote_id": str(uuid.uuid4())}
    wait_for("a vote", partial(node.call, "POST", f"/v1/facts/{fact}/votes", body))
