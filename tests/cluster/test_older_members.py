"""A member of the last release cannot enforce reviewed or read-only projects, so it never meets them."""

import shutil
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from cortex.bench.cluster.local_cluster import LocalCluster, start_cluster
from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.errors import CortexError
from earlier_releases import use_release
from suites import needs

pytestmark = [
    needs("etcd", sys.platform == "linux" and shutil.which("etcd"), "make etcd"),
    pytest.mark.system,
    pytest.mark.usefixtures("forked_nodes"),
]

RELEASE = "2f9b56ae"
REVIEWED = {"admit": "reviewed", "yes": True}
MIXED_KEY = {"name": "dev", "scopes": ["write"], "projects": ["*"], "read_projects": ["handbook"]}


def test_policy_waits_until_every_member_is_upgraded(tmp_path: Path) -> None:
    def install(node: LocalNode) -> None:
        if node.name.endswith("2"):
            node.environment = use_release(RELEASE)

    with start_cluster(tmp_path, prepare=install) as cluster:
        first, older, _ = cluster.nodes
        older.call("POST", "/v1/facts", {"content": "Stored by the release", "project": "work"})

        with pytest.raises(CortexError, match=f"older Cortex.*{older.name}"):
            first.call("POST", "/v1/projects/work/policy", REVIEWED)
        with pytest.raises(CortexError, match=f"older Cortex.*{older.name}"):
            first.run("project", "set", "work", "--admit", "reviewed", "--yes")
        first.call("POST", "/v1/keys", {"name": "robot", "scopes": ["write"]})
        with pytest.raises(CortexError, match=f"name a checker.*older Cortex.*{older.name}"):
            first.call("POST", "/v1/projects/work/policy", REVIEWED | {"checker": "robot"})
        first.call("POST", "/v1/facts", {"content": "Sign every commit", "project": "handbook"})
        with pytest.raises(CortexError, match=f"what a project includes.*older Cortex.*{older.name}"):
            first.run("project", "include", "work", "handbook")
        with pytest.raises(CortexError, match=f"read-only projects.*older Cortex.*{older.name}"):
            first.call("POST", "/v1/keys", MIXED_KEY)
        with pytest.raises(CortexError, match=f"a person's role.*older Cortex.*{older.name}"):
            first.run("people", "set", "robot", "--role", "reader")

        older.stop()
        older.environment = {}
        older.start()
        cluster.wait_until_healthy()
        older.call("POST", "/v1/projects/work/policy", REVIEWED)
        wait_for("the policy", lambda: any(each["reviewed"] for each in first.call("GET", "/v1/projects")["projects"]))

        def list_read_projects() -> list[list[str]]:
            return [key["read_projects"] for key in older.call("GET", "/v1/keys")["keys"] if key["name"] == "dev"]

        first.call("POST", "/v1/keys", MIXED_KEY)
        wait_for("the key", lambda: list_read_projects() == [["handbook"]])
        first.call("PATCH", "/v1/keys/dev", {"read_projects": ["wiki"]})
        wait_for("the update", lambda: list_read_projects() == [["wiki"]])


@pytest.mark.parametrize(
    "command",
    [
        "project set work --admit reviewed --yes",
        "key create --name dev --projects * --read-projects handbook",
        "people set robot --role reader",
    ],
)
def test_release_cannot_join_a_cluster_whose_rules_it_would_ignore(tmp_path: Path, command: str) -> None:
    with ExitStack() as stack:
        cluster = LocalCluster(tmp_path, stack)
        first = cluster.create_node()
        older = cluster.create_node()
        older.environment = use_release(RELEASE)
        first.key = first.run("init")["api_key"]
        first.run("key", "create", "--name", "robot", "--scopes", "write")
        first.run(*command.split())
        token = first.run("cluster", "init", *first.member_options)["token"]
        first.start()
        first.wait_until_serving()

        with pytest.raises(CortexError, match="an older Cortex cannot enforce"):
            older.run("cluster", "join", "--token", token, *older.member_options)
