"""A member that its cluster has removed is not ready, acknowledges no writes and accepts no API keys."""

import asyncio
from pathlib import Path

import httpx2
import pytest

from cortex.bench.cluster.local_cluster import start_cluster
from cortex.bench.cluster.local_node import wait_for
from cortex.errors import CortexError, Unavailable
from cortex.requests import ReadHealth
from cortex.sync.membership import tables
from memory_harness import Memory
from suites import needs_program
from web import Web


def test_every_process_on_the_file_refuses_until_it_leaves(memory: Memory) -> None:
    web = Web(memory)
    database = memory.app.context.database
    assert web.ask("GET", "/v1/facts").status_code == 200
    asyncio.run(database.write(lambda tx: tx.execute("UPDATE member SET cluster = 'c', node = 'n'").fetchall()))

    asyncio.run(database.write(tables.mark_removed))

    assert web.ask("GET", "/v1/facts").status_code == 503
    status = web.ask("GET", "/v1/cluster/status").json()
    assert status["state"] == "removed"
    assert status["cluster"] is None
    assert status["node"] is None
    assert status["members"] == []
    assert memory.call(ReadHealth()).status == "failed"
    with pytest.raises(Unavailable, match="removed"):
        memory.store("reaches nobody")

    asyncio.run(database.write(tables.clear_membership))
    assert web.ask("POST", "/v1/facts", json={"content": "a single node again"}).is_success


@pytest.mark.system
@needs_program("etcd")
@pytest.mark.usefixtures("forked_nodes")
def test_members_share_keys_until_one_is_removed(tmp_path: Path) -> None:
    with start_cluster(tmp_path) as cluster:
        one, two, three = cluster.nodes
        expires_at = one.call("POST", "/v1/keys", {"name": "ci", "expires": "90d"})["expires_at"]
        keys = two.call("GET", "/v1/keys?consistency=linearizable")["keys"]
        assert [key["expires_at"] for key in keys if key["name"] == "ci"] == [expires_at]
        fact_id = one.call("POST", "/v1/facts", {"content": "through the first member"})["id"]
        assert two.call("GET", f"/v1/facts/{fact_id}/history")["changes"][0]["api_key"]["name"] == "first"

        one.run("cluster", "leave", "--node-id", "node3")

        def status_of(path: str) -> int:
            headers = {"authorization": f"Bearer {three.key}"}
            return httpx2.get(three.url + path, headers=headers, trust_env=False, timeout=60).status_code

        for path in ("/health/ready", "/health", "/v1/facts"):
            wait_for(f"{path} to be refused", lambda path=path: status_of(path) == 503)
        assert three.call("GET", "/v1/cluster/status")["state"] == "removed"
        with pytest.raises(CortexError, match="removed"):
            three.run("store", "reaches nobody")
        three.run("cluster", "leave")
        wait_for("a single node", lambda: three.call("POST", "/v1/facts", {"content": "alone again"}))
