"""The shipped dashboard and alerts use only metrics that the server exports."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest
import yaml
from in_process_node import InProcessNode
from prometheus_client.parser import text_string_to_metric_families

from cortex.base import metrics
from cortex.memory.runtime.resource_guard import DISK_FREE_BYTES_MIN
from nodes import Node

FILES = Path(__file__).parents[2] / "docs" / "monitoring"
# Labels that Prometheus adds, or that histograms have.
ADDED = {"job", "instance", "le"}


def alerts() -> Iterator[str]:
    for group in yaml.safe_load((FILES / "alerts.yml").read_text())["groups"]:
        for rule in group["rules"]:
            assert {"record"} <= rule.keys() or {"alert", "labels", "annotations"} <= rule.keys()
            yield rule["expr"]


def panels() -> Iterator[str]:
    for panel in json.loads((FILES / "grafana.json").read_text())["panels"]:
        assert panel["type"] == "row" or panel["targets"], panel["title"]
        yield from (target["expr"] for target in panel.get("targets", []))


def find_queried_metrics(expressions: Iterator[str]) -> dict[str, set[str]]:
    """By the name of each metric that is asked for: the labels that it is chosen by. Recorded ones have colons."""
    found: dict[str, set[str]] = {}
    for expression in expressions:
        for name, chosen in re.findall(r"(?<![:\w])((?:cortex|process)_\w+)(?!:)\b(?:\{([^}]*)\})?", expression):
            found.setdefault(name, set()).update(re.findall(r"(\w+)\s*[=!]", chosen))
    return found


@pytest.mark.parametrize("source", [alerts, panels])
def test_every_queried_metric_is_exported(node: InProcessNode, source: type[Iterator[str]]) -> None:
    told = {family.name for family in text_string_to_metric_families(node.get("/metrics").text)}

    metrics = {
        re.sub("_(total|bucket|sum|count)$", "", name): labels
        for name, labels in find_queried_metrics(source()).items()
    }

    assert len(metrics) > 5
    assert set() == metrics.keys() - {name.removesuffix("_total") for name in told}


@pytest.mark.parametrize("source", [alerts, panels])
def test_every_queried_label_belongs_to_its_metric(source: type[Iterator[str]]) -> None:
    declared = {name.removesuffix("_total"): set(metric.label_names) for name, metric in metrics.METRICS.items()}

    for name, labels in find_queried_metrics(source()).items():
        known = declared.get(re.sub("_(total|bucket|sum|count)$", "", name), set())
        assert set() == labels - ADDED - known, name


def test_recording_rules_match_those_used_by_alerts() -> None:
    text = (FILES / "alerts.yml").read_text()
    recorded = set(re.findall(r"record: (\S+)", text))

    assert recorded == set(re.findall(r"(?<!record: )(instance:\w+:\w+)", text))


def test_a_single_node_has_no_series_that_would_raise_a_cluster_alert(shared_node: Node) -> None:
    text = httpx2.get(f"{shared_node.url}/metrics", timeout=60).text

    assert "cortex_consensus_available" in text
    assert re.findall(r"^cortex_(?:cluster_\w+|consensus_available|consensus_clock_ok) .*", text, re.MULTILINE) == []


def test_disk_alert_fires_when_the_server_refuses_facts(node: InProcessNode) -> None:
    families = {family.name: family for family in text_string_to_metric_families(node.get("/metrics").text)}

    assert families["cortex_disk_free_bytes"].samples[0].value > 0
    assert f"cortex_disk_free_bytes < {DISK_FREE_BYTES_MIN >> 20} * 1024 * 1024" in alerts()
