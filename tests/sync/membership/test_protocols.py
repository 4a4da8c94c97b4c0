"""Devices, hubs and members refuse a release with another protocol, and lose no write when it is upgraded."""

import shutil
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from cortex.bench.cluster import invariants
from cortex.bench.cluster.local_cluster import LocalCluster, start_cluster
from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.errors import CortexError
from earlier_releases import COMMITS, use_release
from suites import needs

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("forked_nodes")]
needs_etcd = needs("etcd", sys.platform == "linux" and shutil.which("etcd"), "make etcd")


def install_release(node: LocalNode) -> None:
    node.environment = use_release(COMMITS["0.4.0"])


def upgrade(node: LocalNode) -> None:
    node.environment = {}
    if node.process is not None:
        node.stop()
        node.start()
        node.wait_until_serving()


def store(node: LocalNode, text: str) -> str:
    return node.run("store", text, "--project", "work")["id"]


def read_texts(node: LocalNode) -> list[str]:
    return [text for (text,) in invariants.read_rows(node, "SELECT content FROM revision ORDER BY 1")]


def vote(node: LocalNode, fact: str, agent: str) -> None:
    body = {"vote": 1, "agent": agent}
    wait_for("a vote", lambda: node.call("POST", f"/v1/facts/{fact}/votes", body))


@pytest.mark.parametrize(("first", "refusal"), [(0, "upgrade Cortex on this"), (1, "upgrade Cortex on (the )?hub")])
def test_device_keeps_its_writes_until_both_sides_are_upgraded(tmp_path: Path, first: int, refusal: str) -> None:
    with ExitStack() as stack:
        cluster = LocalCluster(tmp_path, stack, install_release)
        hub, device = nodes = cluster.create_node(), cluster.create_node()
        cluster.form(hub)
        fact = store(hub, "before")
        device.run("hub", "set", hub.url, "--key", hub.key)
        device.run("hub", "sync")

        upgrade(nodes[first])
        store(hub, "from the hub")
        store(device, "from the device")
        device.run("vote", fact, "1")
        for command in (["sync"], ["set", hub.url, "--key", hub.key])[: first + 1]:
            with pytest.raises(CortexError, match=refusal):
                device.run("hub", *command)
        with pytest.raises(CortexError, match=refusal):
            device.run("doctor")
        assert read_texts(hub) == ["before", "from the hub"]
        assert read_texts(device) == ["before", "from the device"]

        upgrade(nodes[1 - first])
        device.run("hub", "sync")
        assert read_texts(hub) == read_texts(device) == ["before", "from the device", "from the hub"]
        assert len(hub.call("GET", f"/v1/facts/{fact}/votes")["votes"]) == 1


@needs_etcd
def test_upgrade_of_a_cluster_loses_no_vote_or_fact(tmp_path: Path) -> None:
    def wait_for_warning(node: LocalNode, text: str) -> None:
        wait_for(text, lambda: text in str(node.call("GET", "/v1/cluster/status")["warnings"]))

    with start_cluster(tmp_path, prepare=install_release) as cluster:
        first, second, third = cluster.nodes
        fact = store(first, "before")
        invariants.wait_until_equal(cluster.nodes)

        upgrade(first)
        wait_for_warning(first, f"upgrade Cortex on {second.name}")
        store(first, "from a new member")
        store(second, "from an old member")
        vote(second, fact, "old")
        vote(first, fact, "new")
        wait_for_warning(second, "upgrade this node")
        assert read_texts(first) == ["before", "from a new member"]

        upgrade(second)
        vote(second, fact, "upgraded")
        upgrade(third)
        cluster.wait_until_healthy()
        invariants.wait_until_equal(cluster.nodes)
        assert read_texts(third) == ["before", "from a new member", "from an old member"]
        assert len(third.call("GET", f"/v1/facts/{fact}/votes")["votes"]) == 3
        assert list(invariants.verify_ledgers(cluster.nodes)) == []


@needs_etcd
@pytest.mark.parametrize(("older", "refusal"), [(0, r"upgrade Cortex on 127\.0"), (1, "upgrade Cortex on this node")])
def test_join_is_refused(tmp_path: Path, older: int, refusal: str) -> None:
    with ExitStack() as stack:
        cluster = LocalCluster(tmp_path, stack)
        issuer, joiner = nodes = cluster.create_node(), cluster.create_node()
        install_release(nodes[older])
        issuer.key = issuer.run("init")["api_key"]
        token = issuer.run("cluster", "init", *issuer.member_options)["token"]
        issuer.start()
        issuer.wait_until_serving()

        with pytest.raises(CortexError, match=refusal):
            joiner.run("cluster", "join", "--token", token, *joiner.member_options)

        assert len(issuer.call("GET", "/v1/cluster/status")["members"]) == 1
