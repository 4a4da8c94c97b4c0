"""The pods and jobs of deploy/kubernetes, run by `podman play kube`."""

import shutil
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import httpx2
import pytest
from containers import SHARES_THE_IMAGES, CommandFailed, Podman, make_name
from manifests import needs_clients, read_commands
from pods import PodRunner
from tests.faults.namespaces import private_network

from cortex.bench.cluster.invariants import read_rows, wait_until_equal
from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.errors import Unavailable

MEMBERS = ("cortex-0", "cortex-1", "cortex-2")
ADDRESSES = 12

pytestmark = [needs_clients, SHARES_THE_IMAGES]


@pytest.fixture
def pods(podman: Podman, node_image: str, tmp_path: Path) -> Iterator[PodRunner]:
    with private_network(ADDRESSES) as network:
        pods = PodRunner(podman, network, tmp_path, node_image)
        yield pods
        pods.delete(*pods.nodes)


def start_alone(pods: PodRunner) -> LocalNode:
    node = pods.play("cortex-0", CORTEX_CLUSTER_PEERS="cortex-0.cortex-members")
    pods.wait_until_ready("cortex-0")
    return node


def execute_with_retries(pods: PodRunner, name: str, command: list[str]) -> str:
    """On a busy disk etcd misses the deadline of a write, and the command exits as `unavailable`."""

    def attempt() -> str:
        try:
            return pods.execute(name, *command)
        except CommandFailed as error:
            if "exited with 3:" not in str(error):
                raise
            if "--name" in command:  # an attempt with an unknown outcome may have taken the key's name
                command[command.index("--name") + 1] = make_name()
            raise Unavailable(str(error)) from error

    return wait_for(" ".join(command), attempt)


def store_first_fact(pods: PodRunner) -> None:
    """Run the `kubectl exec` lines of the docs."""
    commands = [words[words.index("exec") + 1 :] for words in read_commands("Kubernetes")[2:]]
    created, _ = [execute_with_retries(pods, name, command) for name, _, *command in commands]
    pods.key = created.split()[0]
    for node in pods.nodes.values():
        node.key = pods.key


def list_facts(node: LocalNode) -> list[dict[str, str]]:
    return node.call("GET", "/v1/facts")["facts"]


def vote(node: LocalNode, agent: str) -> None:
    [fact] = list_facts(node)
    wait_for("a vote", partial(node.call, "POST", f"/v1/facts/{fact['id']}/votes", {"vote": 1, "agent": agent}))


def test_a_pod_becomes_ready_and_stores_a_first_fact(pods: PodRunner) -> None:
    node = start_alone(pods)

    store_first_fact(pods)

    assert [fact["content"] for fact in list_facts(node)] == ["Invoices are sent on the 3rd"]
    headers = {"host": "cortex.cortex:8484", "authorization": f"Bearer {node.key}"}
    assert (
        "cortex_cluster_members" in httpx2.get(f"{node.url}/metrics", headers=headers, trust_env=False, timeout=60).text
    )


@pytest.mark.soak
def test_three_pod_cluster_survives_new_addresses_and_a_lost_volume(pods: PodRunner) -> None:
    nodes = [pods.play(name) for name in MEMBERS]
    for name in MEMBERS:  # their names do not resolve yet
        wait_for("a live pod", partial(pods.probe, name, "startupProbe"))
        with pytest.raises(Unavailable, match="waiting to join"):
            pods.probe(name, "readinessProbe")
    pods.wait_until_ready(*MEMBERS)
    store_first_fact(pods)
    wait_until_equal(nodes)
    cluster = read_rows(nodes[0], "SELECT cluster FROM member")

    for number, name in reversed(list(enumerate(MEMBERS))):
        pods.delete(name)
        vote(pods.nodes[MEMBERS[number - 1]], f"without-{name}")
        if name == "cortex-0":
            shutil.rmtree(nodes[number].folder)
        else:
            subprocess.run(["chmod", "-R", "g+rwX", nodes[number].folder], check=True)  # as fsGroup does
        pods.play(name)
        pods.wait_until_ready(name)
        vote(pods.nodes[name], f"on-{name}")
    pods.delete(*MEMBERS)
    nodes = [pods.play(name) for name in MEMBERS]
    pods.wait_until_ready(*MEMBERS)

    assert [read_rows(node, "SELECT cluster FROM member") for node in nodes] == [cluster] * 3
    assert [read_rows(node, "SELECT count(*) FROM vote_current") for node in nodes] == [[(6,)]] * 3


@pytest.mark.soak
def test_the_jobs_check_an_upgrade_back_up_and_restore(pods: PodRunner) -> None:
    pods.secrets["cortex-backup"] = {"CORTEX_BACKUP_PASSPHRASE": "a passphrase of this test"}
    first = start_alone(pods)
    store_first_fact(pods)
    vote(first, "ana")

    assert [pods.run_job("backup"), pods.run_job("upgrade")] == [0, 0]
    vote(first, "after-the-backup")
    pods.delete("cortex-0")
    with closing(sqlite3.connect(first.db, isolation_level=None)) as connection:
        connection.execute("UPDATE revision SET content = 'changed behind the ledger'")
    assert pods.run_job("upgrade") != 0
    shutil.rmtree(first.folder)
    assert pods.run_job("restore") == 0
    nodes = [pods.play(name) for name in MEMBERS]
    pods.wait_until_ready(*MEMBERS)

    vote(nodes[2], "bo")
    assert read_rows(nodes[2], "SELECT agent FROM vote_current ORDER BY agent") == [("ana",), ("bo",)]


@pytest.mark.soak
def test_the_edge_pod_syncs_with_the_service(edge_image: str, pods: PodRunner) -> None:
    hub = start_alone(pods)
    store_first_fact(pods)
    create_key = ("cortex", "key", "create", "--name", "edge", "--scopes", "write")
    pods.images["cortex-edge:latest"] = edge_image
    pods.secrets["cortex-edge"] = {"key": pods.execute("cortex-0", *create_key).split()[0]}

    edge = pods.play("edge", "edge")
    pods.wait_until_ready("edge")
    edge.key = pods.execute("edge", *create_key).split()[0]
    edge.call("POST", "/v1/facts", {"content": "The pump runs at night"})

    assert wait_for("both facts on both", lambda: len(list_facts(hub)) == len(list_facts(edge)) == 2)
