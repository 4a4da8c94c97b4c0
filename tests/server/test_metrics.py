"""Access to `/metrics`, and the accuracy of its counters."""

import re

import pytest
from in_process_node import InProcessNode
from prometheus_client.openmetrics.parser import text_string_to_metric_families as open_metrics
from prometheus_client.parser import text_string_to_metric_families as plain

from cortex.base import metrics
from cortex.trust.ops.ledger.ledger import VerifyLedger

ELSEWHERE = ("203.0.113.5", 1)


def read_metrics(node: InProcessNode) -> dict[str, float]:
    families = plain(node.get("/metrics").text)
    return {f"{s.name}{sorted(s.labels.items())}": s.value for family in families for s in family.samples}


def compute_increase(before: dict[str, float], after: dict[str, float], name: str) -> dict[str, float]:
    return {key: after[key] - before.get(key, 0) for key in after if key.startswith(name + "[")}


def test_both_formats_hold_every_declared_metric(node: InProcessNode) -> None:
    text = node.get("/metrics")
    openly = node.get("/metrics", headers={"accept": "application/openmetrics-text; version=1.0.0"})

    assert text.headers["content-type"].startswith("text/plain")
    assert openly.headers["content-type"].startswith("application/openmetrics-text; version=1.0.0")
    declared = {name.removesuffix("_total") for name in metrics.METRICS}
    assert declared <= {family.name for family in open_metrics(openly.text)}
    assert declared <= {family.name.removesuffix("_total") for family in plain(text.text)}


def test_requests_are_counted_by_template_and_errors_by_kind(node: InProcessNode) -> None:
    key = node.key(name="reader", scopes=["read"])
    before = read_metrics(node)

    node.get("/v1/facts/ffffffff", headers=key)
    node.get("/v1/nowhere/at/all")

    after = read_metrics(node)
    requests = compute_increase(before, after, "cortex_requests_total")
    assert requests["cortex_requests_total[('method', 'GET'), ('route', '/v1/facts/{id}'), ('status', '404')]"] == 1
    assert requests["cortex_requests_total[('method', 'GET'), ('route', '/v1'), ('status', '401')]"] == 1
    assert compute_increase(before, after, "cortex_errors_total")["cortex_errors_total[('kind', 'not_found')]"] == 1
    assert after["cortex_requests_in_flight[]"] == 1


def test_operations_are_counted_by_interface_and_result(node: InProcessNode) -> None:
    before = read_metrics(node)

    node.memory.store("one")
    node.get("/v1/facts/ffffffff", headers=node.key(name="reader", scopes=["read"]))

    grew = {
        key for key, more in compute_increase(before, read_metrics(node), "cortex_operations_total").items() if more
    }
    assert "cortex_operations_total[('face', 'python'), ('operation', 'fact.store'), ('result', 'ok')]" in grew
    assert "cortex_operations_total[('face', 'rest'), ('operation', 'fact.show'), ('result', 'not_found')]" in grew


def test_a_commit_is_counted_with_its_operations(node: InProcessNode) -> None:
    before = read_metrics(node)

    node.memory.store("one")

    after = read_metrics(node)
    assert after["cortex_commit_operations_sum[]"] - before["cortex_commit_operations_sum[]"] >= 1
    assert after["cortex_commit_duration_seconds_count[]"] > before["cortex_commit_duration_seconds_count[]"]
    assert after["cortex_ledger_entries[('log', 'transactions')]"] == 2
    assert after["process_resident_memory_bytes[]"] > 1 << 20


def test_last_verification_by_any_process_is_exported(node: InProcessNode) -> None:
    node.memory.store("one")
    node.memory.call(VerifyLedger())
    metrics.LAST_VERIFICATION.clear()

    assert read_metrics(node)["cortex_last_verification_timestamp_seconds[('log', 'transactions')]"] > 0


@pytest.mark.parametrize("header", ["x-forwarded-for", "forwarded", "via"])
def test_remote_access_to_metrics_needs_a_key(node: InProcessNode, header: str) -> None:
    key = node.key(name="prometheus", scopes=["read"])
    limited = node.key(name="billing", scopes=["admin"], projects=["billing"])

    assert node.get("/metrics", client=ELSEWHERE).status_code == 401
    assert node.get("/metrics", headers={header: "203.0.113.5"}).status_code == 401
    assert node.get("/metrics", client=ELSEWHERE, headers=key).status_code == 200
    assert node.get("/metrics", client=ELSEWHERE, headers=limited).status_code == 403


def test_series_per_metric_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(metrics, "METRIC_SERIES_MAX", 2)
    metric = metrics.Metric("cortex_tried_total", "counter", "Tried.", ("who",), metrics.MetricValue)

    for who in ("a", "b", "c", "d"):
        metric.labels(who).inc()

    assert {labels: series.value for labels, series in metric.series.items()} == {("a",): 1, ("b",): 1, ("other",): 2}


def test_labels_contain_no_client_input(node: InProcessNode) -> None:
    for path in ("/v1/facts/0a1b2c3d", "/secret-project/x", "/v1/search?query=treasure"):
        node.get(path, headers={"cortex-project": "secret-project"})

    assert not re.search("secret|treasure|0a1b2c3d", node.get("/metrics").text)


def test_waiting_proposals_are_counted(node: InProcessNode) -> None:
    admin = node.key(name="ana", scopes=["admin"])
    node.ask("POST", "/v1/projects/shop/policy", json={"admit": "reviewed", "yes": True}, headers=admin)
    writer = node.key(name="ben", scopes=["write"])

    node.ask("POST", "/v1/facts", json={"content": "Refunds need approval", "project": "shop"}, headers=writer)

    assert read_metrics(node)["cortex_proposals_waiting[]"] == 1
