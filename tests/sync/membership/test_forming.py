"""Real processes configured only with cluster.peers form a single cluster and never split."""

import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from cortex.bench.cluster.invariants import read_rows, wait_until_equal
from cortex.bench.cluster.local_cluster import LocalCluster
from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.errors import Unavailable
from suites import needs

pytestmark = needs("etcd", sys.platform == "linux" and shutil.which("etcd"), "make etcd")

# A launcher: runs `python -m cortex ...`, and dies when the function in its first argument is called.
KILL_AT = """
import os, pkgutil, runpy, sys
owner, _, name = sys.argv[1].rpartition(".")
owner = pkgutil.resolve_name(f"cortex.sync.{owner}")
assert hasattr(owner, name)
setattr(owner, name, lambda *arguments, **options: os.kill(os.getpid(), 9))
del sys.argv[:sys.argv.index("cortex")]
runpy.run_module("cortex", run_name="__main__")
"""


@pytest.fixture
def cluster(tmp_path: Path, forked_nodes: None) -> Iterator[LocalCluster]:
    with ExitStack() as stack:
        cluster = LocalCluster(tmp_path, stack)
        cluster.nodes = [cluster.create_node() for _ in range(3)]
        list_peers(cluster.nodes)
        yield cluster
        for node in cluster.nodes:
            sys.stderr.write(f"--- log of {node.name}\n{node.read_log_tail()}\n")


def list_peers(nodes: list[LocalNode]) -> None:
    # A loopback address made of each node's reserved port, so that the default member ports are free there.
    peers = ",".join(f"{node.name}=127.84.{node.port >> 8}.{node.port & 255}" for node in nodes)
    for node in nodes:
        node.environment = {
            "CORTEX_CLUSTER_PEERS": peers,
            "CORTEX_CLUSTER_NODE": node.name,
            "CORTEX_CLUSTER_SECRET_FILE": str(node.folder.with_name("secret")),
        }


def start_and_wait(*nodes: LocalNode) -> None:
    for node in nodes:
        if node.process is None:
            node.start()
    for node in nodes:
        wait_for(f"{node.name} to be ready", partial(node.call, "GET", "/health/ready"))


def wait_for_log(node: LocalNode, text: str) -> None:
    wait_for(f"{node.name} to log {text!r}", lambda: text in node.read_log_tail())


def share_key(nodes: list[LocalNode]) -> None:
    names = map(str, range(10_000))  # an attempt with an unknown outcome may have taken its name
    key = wait_for("a key", lambda: nodes[-1].run("key", "create", "--name", next(names), "--scopes", "admin"))
    for node in nodes:
        node.key = key["secret"]
        wait_for("the key", partial(read_rows, node, f"SELECT 1 FROM api_key WHERE id = '{key['id']}'"))


def vote_everywhere(nodes: list[LocalNode], topic: str) -> str:
    fact = wait_for("a fact", lambda: nodes[0].call("POST", "/v1/facts", {"content": topic}))["id"]
    wait_until_equal(nodes)
    for node in nodes:
        wait_for("a vote", partial(node.call, "POST", f"/v1/facts/{fact}/votes", {"vote": 1, "agent": node.name}))
    wait_until_equal(nodes)
    return fact


def lose_disk(node: LocalNode) -> None:
    node.kill()
    shutil.rmtree(node.folder)
    node.folder.with_suffix(".log").unlink()


def start_doomed(node: LocalNode, function: str) -> None:
    # An interpreter option gives a real start. In a fork, other modules would already have imported the function.
    node.launcher = (sys.executable, "-u", "-c", KILL_AT, function)
    node.start()
    node.launcher = ()


def wait_for_death(node: LocalNode) -> None:
    assert node.process.wait(120) == -signal.SIGKILL
    node.process = None


def read_cluster_ids(nodes: list[LocalNode]) -> set[str | None]:
    return {read_rows(node, "SELECT cluster FROM member")[0][0] for node in nodes}


def assert_one_cluster_forms(cluster: LocalCluster) -> str:
    start_and_wait(*cluster.nodes)
    share_key(cluster.nodes)
    cluster.wait_until_healthy()
    assert len(read_cluster_ids(cluster.nodes)) == 1
    return vote_everywhere(cluster.nodes, "Invoices are sent on Mondays")


def test_nodes_form_a_cluster_and_the_first_rejoins_after_disk_loss(cluster: LocalCluster) -> None:
    first = cluster.nodes[0]
    fact = assert_one_cluster_forms(cluster)
    before = read_cluster_ids(cluster.nodes)

    lose_disk(first)
    start_and_wait(first)

    assert "Mondays" in str(first.call("GET", f"/v1/facts/{fact}"))
    assert read_cluster_ids(cluster.nodes) == before
    vote_everywhere(cluster.nodes, "The cache holds ten answers")


@pytest.mark.soak
def test_empty_first_node_does_not_bootstrap_while_others_are_down(cluster: LocalCluster) -> None:
    first, second, third = cluster.nodes
    for node in (third, second):
        node.start()
        wait_for_log(node, "node1: cannot reach 127.84.")
    assert_one_cluster_forms(cluster)
    before = read_cluster_ids(cluster.nodes)

    second.kill()
    third.kill()
    lose_disk(first)
    first.start()
    wait_for_log(first, "waiting for the cluster")

    assert first.call("GET", "/health/live") == {"status": "ok"}
    with pytest.raises(Unavailable, match="waiting to join"):
        first.call("POST", "/v1/facts", {"content": "too early"})
    third.start()
    first.wait_until_serving()
    with pytest.raises(Unavailable, match="caught up"):
        first.call("GET", "/health/ready")
    start_and_wait(*cluster.nodes)
    assert read_cluster_ids(cluster.nodes) == before
    vote_everywhere(cluster.nodes, "The cache holds ten answers")


@pytest.mark.soak
@pytest.mark.parametrize(
    ("victim", "function", "keeps_disk"),
    [
        (0, "membership.folder.MemberFolder.write_roster", True),
        (0, "consensus.shared_keys.export_keys", True),
        (0, "consensus.etcd_log.EtcdLog.begin", False),
        (1, "membership.folder.MemberFolder.write_roster", True),
        (2, "consensus.shared_keys.import_keys", False),
    ],
)
def test_forming_survives_a_kill(cluster: LocalCluster, victim: int, function: str, keeps_disk: bool) -> None:
    doomed = cluster.nodes[victim]
    start_doomed(doomed, function)
    for node in set(cluster.nodes) - {doomed}:
        node.start()

    wait_for_death(doomed)
    if not keeps_disk:
        lose_disk(doomed)

    assert_one_cluster_forms(cluster)


@pytest.mark.soak
def test_forming_continues_if_the_first_node_loses_its_disk(cluster: LocalCluster) -> None:
    first, second, third = cluster.nodes
    first.start()
    second.start()
    start_doomed(third, "membership.joining.join_issuer")
    wait_for_death(third)
    wait_for_log(second, "has joined")

    lose_disk(first)

    assert_one_cluster_forms(cluster)


@pytest.mark.soak
def test_two_lost_disks_stop_the_votes_until_all_leave_and_restart(cluster: LocalCluster) -> None:
    assert_one_cluster_forms(cluster)
    *lost, survivor = cluster.nodes
    before = read_cluster_ids(cluster.nodes)
    for node in lost:
        lose_disk(node)
    for node in lost:
        node.start()
        node.wait_until_serving()
    wait_until_equal(cluster.nodes)
    assert read_cluster_ids(cluster.nodes) == before
    wait_for("no majority", lambda: "no majority" in str(survivor.call("GET", "/health/ready")))

    for node in cluster.nodes:
        node.run("cluster", "leave", "--force")
    for node in cluster.nodes:
        node.kill()
    start_and_wait(*cluster.nodes)

    vote_everywhere(cluster.nodes, "The cache holds ten answers")
    assert read_rows(lost[0], "SELECT count(*) FROM vote_current") == [(6,)]


@pytest.mark.soak
def test_a_longer_list_and_a_rolling_restart_make_five_members(cluster: LocalCluster) -> None:
    assert_one_cluster_forms(cluster)
    old = cluster.nodes
    new = [cluster.create_node(), cluster.create_node()]
    cluster.nodes = old + new
    list_peers(cluster.nodes)
    for node in new:
        node.key = old[0].key

    start_and_wait(*new)
    for node in reversed(old):
        node.stop()
        start_and_wait(node)

    cluster.wait_until_healthy()
    vote_everywhere(cluster.nodes, "The cache holds ten answers")
    assert read_rows(new[1], "SELECT count(*) FROM vote_current") == [(8,)]


@pytest.mark.soak
def test_no_cluster_forms_with_mismatched_secrets(cluster: LocalCluster) -> None:
    stranger = cluster.nodes[2]
    stranger.environment = {**stranger.environment, "CORTEX_CLUSTER_SECRET": "x" * 32}

    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        wait_for_log(node, "different values of cluster.secret")

    assert read_cluster_ids(cluster.nodes) == {None}
