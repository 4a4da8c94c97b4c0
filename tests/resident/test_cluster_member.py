"""The resident process serves a cluster member's commands, and hands back those that need a peer."""

import shutil
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from tests.resident.machines import Machine, wait_until

from cortex.bench.cluster.local_cluster import LocalCluster
from suites import needs

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("forked_nodes")]

TEXT = "The van is parked behind the old mill"
UNKNOWN_ID = "01890a5d-ac96-774b-bcce-b302099a8057"


@needs("etcd", sys.platform == "linux" and shutil.which("etcd"), "make etcd")
def test_members_commands_use_the_resident_process(machine: Machine, tmp_path: Path) -> None:
    with ExitStack() as stack:
        cluster = LocalCluster(tmp_path / "cluster", stack)
        member, peer, third = (cluster.create_node() for _ in range(3))
        cluster.form(member, peer, third)
        machine.environ["CORTEX_DB"] = str(member.db)
        machine.start_resident()

        stored = machine.run("store", TEXT, "--json")
        wait_until(lambda: peer.run("list", "--project", "work")["facts"])
        found = machine.run("search", "van", "--consistency", "linearizable")
        missing = machine.run("show", UNKNOWN_ID)

        assert stored.was_forwarded
        assert peer.run("show", stored.read_json()["id"])["content"] == TEXT
        assert found.was_forwarded
        assert TEXT.encode() in found.out
        assert not missing.was_forwarded
        assert missing == machine.run_alone("show", UNKNOWN_ID)
