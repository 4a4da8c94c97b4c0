"""The resident process serves a cluster member's commands, and hands back those that need a peer."""

import shutil
import signal
import sqlite3
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import psutil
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

        assert not stored.was_forwarded
        assert peer.run("show", stored.read_json()["id"])["content"] == TEXT
        assert found.was_forwarded
        assert TEXT.encode() in found.out
        assert not missing.was_forwarded
        assert missing == machine.run_alone("show", UNKNOWN_ID)


@needs("etcd", sys.platform == "linux" and shutil.which("etcd"), "make etcd")
def test_store_on_a_member_ends_only_once_a_peer_has_it(machine: Machine, tmp_path: Path) -> None:
    with ExitStack() as stack:
        cluster = LocalCluster(tmp_path / "cluster", stack)
        member, *peers = (cluster.create_node() for _ in range(3))
        cluster.form(member, *peers)
        machine.environ["CORTEX_DB"] = str(member.db)
        # The paused server sends nothing. Holding the write lock keeps it from pausing inside a transaction.
        with closing(sqlite3.connect(member.db, timeout=60)) as lock:
            lock.execute("BEGIN IMMEDIATE")
            member.send_signal(signal.SIGSTOP, etcd=False)
            stack.callback(member.send_signal, signal.SIGCONT, etcd=False)
            wait_until(lambda: psutil.Process(member.process.pid).status() == psutil.STATUS_STOPPED)

        machine.run_alone("store", TEXT)

        copies = [fact["content"] for peer in peers for fact in peer.run("list", "--project", "work")["facts"]]
        assert TEXT in copies
        for peer in peers:
            peer.kill()
        assert b"no other member has this change" in machine.run_alone("store", "The gate is locked").err
