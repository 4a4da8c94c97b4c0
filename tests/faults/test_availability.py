"""The availability benchmark counts failures, and detects lost and doubled writes."""

import asyncio
import sys
from pathlib import Path

import pytest

from cortex.bench.cluster import availability
from cortex.bench.cluster.availability import InjectedFault, ScheduledRequest
from cortex.bench.cluster.local_cluster import start_cluster
from cortex.bench.cluster.workload import store_shared_facts


def test_benchmark_uses_the_documented_balancer_config() -> None:
    assert (Path(__file__).parents[2] / "docs" / "haproxy.cfg").read_text() == availability.CONFIG.read_text()


def test_failed_requests_count_in_the_share_and_the_waits() -> None:
    requests = [ScheduledRequest("show", due, due + 0.5) for due in range(99)]
    requests.append(ScheduledRequest("vote", 99, 129, error="no response"))
    faults = [InjectedFault("killed", 10, 20), InjectedFault("paused", 100, 130)]

    figures = {
        figure.name.removeprefix("under faults: "): figure
        for figure in availability.summarize_requests(requests, faults)
    }

    assert figures["succeeded"].value == 99
    assert figures["succeeded"].verdict == "missed"
    assert "no response" in figures["failed"].note
    assert figures["longest wait, node killed"].value == 0.5
    assert figures["longest wait, node paused"].value == 30


@pytest.mark.soak
@pytest.mark.skipif(sys.platform != "linux", reason="local nodes need /proc")
def test_lost_and_doubled_writes_are_detected(tmp_path: Path) -> None:
    with start_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        facts = store_shared_facts([node], 1)
        is_finished = iter([False] * 5 + [True]).__next__
        requests = asyncio.run(availability.send_requests([node], facts, tmp_path / "client", is_finished))
        markers = {request.kind: request.marker for request in requests}
        node.call("POST", f"/v1/facts/{facts[0]}/votes", {"vote": 1, "agent": markers["vote"][1]})
        node.call("POST", "/v1/facts", {"content": markers["store"][0], "project": "other"})
        requests += [
            ScheduledRequest("vote", 0, 10, (facts[0], "absent")),
            ScheduledRequest("store", 0, 10, ("absent",)),
            ScheduledRequest("store", 0, 5, ("never acknowledged",), "no response"),
        ]

        figures = list(availability.check_databases([node], requests))

    assert {figure.name.removeprefix("under faults: "): figure.value for figure in figures} == {
        "nodes differ at the end": 0,
        "invalid ledgers": 0,
        "votes acknowledged": 2,
        "votes doubled": 1,
        "votes lost": 1,
        "facts acknowledged": 2,
        "facts doubled": 1,
        "facts lost": 1,
    }
