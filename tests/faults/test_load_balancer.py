"""The example configuration in a real HAProxy: REST, MCP and the dashboard, also while nodes die."""

import asyncio
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import httpx2
import pytest
from mcp.client.sse import sse_client
from mcp.client.streamable_http import streamable_http_client
from scenario import list_others, needs_etcd

from cortex import Cortex
from cortex.bench.cluster import invariants
from cortex.bench.cluster.availability import ask_node_name, create_client_per_node, start_balancer
from cortex.bench.cluster.local_cluster import LocalCluster
from cortex.bench.cluster.local_node import WAIT_SECONDS, LocalNode, wait_for
from cortex.bench.cluster.workload import Workload, store_shared_facts
from mcp import ClientSession
from suites import needs_program

pytestmark = [needs_etcd, pytest.mark.soak, needs_program("haproxy")]


@pytest.fixture
def balancer(cluster: LocalCluster, tmp_path: Path) -> Iterator[LocalNode]:
    with start_balancer(cluster.nodes, tmp_path) as front:
        yield front


async def use_mcp(client: LocalNode, fact: str) -> None:
    headers = {"authorization": f"Bearer {client.key}"}
    async with httpx2.AsyncClient(headers=headers, timeout=60) as http:
        for transport in (
            streamable_http_client(f"{client.url}/mcp", http_client=http),
            sse_client(f"{client.url}/sse", headers=headers, timeout=60),
        ):
            async with transport as streams, ClientSession(streams[0], streams[1]) as session:
                await session.initialize()
                voted = await session.call_tool("cortex_vote", {"id": fact, "vote": 1})
                assert not voted.is_error, voted
                assert "Invoices" in str(await session.call_tool("cortex_show", {"id": fact}))


def use_dashboard(balancer: LocalNode) -> None:
    with httpx2.Client(base_url=balancer.url, headers={"origin": balancer.url}, timeout=60) as browser:
        assert browser.post("/login", data={"key": balancer.key}).status_code == 303
        for page in ("/", "/search", "/conflicts", "/ledger"):
            assert browser.get(page).status_code == 200, page
        assert "node3" in browser.get("/cluster").text
        assert browser.get("/metrics").status_code == 401  # the balancer's own address earns no trust


def test_clients_are_served_by_any_node_and_by_the_last_one(cluster: LocalCluster, balancer: LocalNode) -> None:
    workload = Workload(cluster)
    clients = create_client_per_node(balancer, 3)
    fact = balancer.call("POST", "/v1/facts", {"content": "Invoices are sent on the 3rd"})["id"]
    for name, client in clients.items():
        asyncio.run(use_mcp(client, fact))
        assert workload.cast_vote([client]).entry is not None
        assert name == ask_node_name(client)
        use_dashboard(balancer)

    leader = cluster.wait_for_leader()
    client, (second, last) = clients[leader.name], list_others(cluster, leader)
    leader.kill()
    assert workload.store_fact(client) is not None
    wait_for("a vote", lambda: workload.cast_vote([client]).entry)
    # Until the checks have taken the dead node out, its clients' requests go to either survivor.
    wait_for("one node for the key", lambda: len({ask_node_name(client) for _ in range(20)}) == 1)
    asyncio.run(use_mcp(client, fact))

    second.kill()
    wait_for("no majority", lambda: "no majority" in str(last.call("GET", "/health")))
    for client in clients.values():
        assert workload.cast_vote([client]).entry is None
        wait_for("a store", partial(workload.store_fact, client))
    use_dashboard(balancer)

    leader.start()
    second.start()
    cluster.wait_until_healthy()
    assert invariants.find_violations(cluster.nodes, workload) == []


def test_client_of_a_hung_node_is_served_by_another(cluster: LocalCluster, balancer: LocalNode, tmp_path: Path) -> None:
    leader = cluster.wait_for_leader()
    client = create_client_per_node(balancer, 3)[leader.name]
    (fact,) = store_shared_facts(cluster.nodes, 1)

    async def vote_and_store() -> None:
        async with asyncio.timeout(WAIT_SECONDS), Cortex(client.url, key=client.key, home=tmp_path) as memory:
            await asyncio.gather(memory.vote(fact, 1, agent="ana"), memory.store("Invoices are sent on the 3rd"))

    leader.send_signal(signal.SIGSTOP)
    asyncio.run(vote_and_store())
    leader.send_signal(signal.SIGCONT)
    cluster.wait_until_healthy()
    invariants.wait_until_equal(cluster.nodes)

    assert invariants.read_rows(leader, "SELECT count(*) FROM vote_ledger WHERE kind = 'vote'") == [(1,)]
    assert invariants.read_rows(leader, "SELECT count(*) FROM fact") == [(2,)]
    assert leader.run("cluster", "conflicts")["conflicts"] == []
