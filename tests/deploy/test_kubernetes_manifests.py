"""The rendered manifests are valid, and fit together in the ways that podman cannot show."""

import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from manifests import WORKLOADS, find_objects, needs_clients, read_pod_template, render

from suites import needs_package

pytestmark = [needs_package("kubernetes_validate"), needs_clients, pytest.mark.xdist_group("manifests")]


def test_every_object_passes_strict_validation(tmp_path: Path) -> None:
    rendered = tmp_path / "all.yaml"
    rendered.write_text("---\n".join(map(render, WORKLOADS)))
    validate = Path(sys.executable).with_name("kubernetes-validate")

    report = subprocess.check_output([validate, "--strict", rendered], text=True)

    assert len(list(yaml.safe_load_all(rendered.read_text()))) == report.count(" passed for ")


def test_forming_does_not_wait_for_readiness() -> None:
    [nodes] = [found["spec"] for found in find_objects(".", "StatefulSet")]
    services = {found["metadata"]["name"]: found["spec"] for found in find_objects(".", "Service")}
    peers = ",".join(f"cortex-{number}.{nodes['serviceName']}" for number in range(nodes["replicas"]))

    assert nodes["podManagementPolicy"] == "Parallel"
    assert services[nodes["serviceName"]]["publishNotReadyAddresses"]
    assert f"CORTEX_CLUSTER_PEERS: {peers}\n" in render(".")


@pytest.mark.parametrize("folder", WORKLOADS)
def test_services_and_the_budget_select_only_the_nodes(folder: str) -> None:
    labels = read_pod_template(folder)["metadata"]["labels"]

    for found in find_objects(".", "Service", "PodDisruptionBudget"):
        selector = found["spec"]["selector"]
        assert (folder == ".") == (selector.get("matchLabels", selector).items() <= labels.items())


@pytest.mark.parametrize("folder", WORKLOADS)
def test_no_secret_is_committed_and_pods_get_no_token_or_service_links(folder: str) -> None:
    spec = read_pod_template(folder)["spec"]

    assert find_objects(folder, "Secret") == []
    assert spec["automountServiceAccountToken"] is False
    assert spec["enableServiceLinks"] is False


def test_the_monitor_selects_the_port_of_the_clients_service() -> None:
    [monitor] = [found["spec"] for found in find_objects("monitoring", "ServiceMonitor")]
    wanted = monitor["selector"]["matchLabels"]

    [service] = [found for found in find_objects(".", "Service") if found["metadata"].get("labels") == wanted]

    assert [port["name"] for port in service["spec"]["ports"]] == [one["port"] for one in monitor["endpoints"]]
