"""Kubernetes, Compose and systemd set the limits under which test_edge_limits.py runs a device."""

import json
import subprocess

import pytest
from containers import ROOT
from large_device import CORES
from manifests import COMPOSE, needs_clients, read_pod_template

from cortex import settings


def check_settings(variables: dict[str, str], megabytes: int) -> None:
    loaded = settings.resolve(environ={"CORTEX_HOME": str(settings.home()), "CORTEX_EDGE_MODE": "on", **variables})

    assert loaded.warnings == ()
    assert megabytes == loaded.settings.max_memory_mb
    assert (megabytes == 128) == (loaded.settings.embedder_kind == "none")


@needs_clients
@pytest.mark.parametrize(("folder", "megabytes"), [("edge", 256), ("edge-no-model", 128)])
def test_kubernetes_limits(folder: str, megabytes: int) -> None:
    [container] = read_pod_template(folder)["spec"]["containers"]

    assert container["resources"]["limits"] == {"cpu": f"{CORES[megabytes] * 1000:.0f}m", "memory": f"{megabytes}Mi"}
    assert container["resources"]["requests"]["memory"] == f"{megabytes}Mi"
    check_settings({one["name"]: one.get("value", "") for one in container["env"]}, megabytes)


@needs_clients
@pytest.mark.parametrize(("options", "megabytes"), [([], 256), (["--file=deploy/compose/no-model.yml"], 128)])
def test_compose_limits(options: list[str], megabytes: int) -> None:
    command = [COMPOSE, "--env-file=/dev/null", "--file=docker-compose.edge.yml", *options, "config", "--format=json"]

    service = json.loads(subprocess.check_output(command, cwd=ROOT))["services"]["edge"]

    assert CORES[megabytes] == float(service["cpus"])
    assert megabytes << 20 == int(service["mem_limit"]) == int(service["memswap_limit"])
    check_settings(service["environment"], megabytes)


@pytest.mark.parametrize(("name", "megabytes"), [("edge.conf", 256), ("no-model.conf", 128)])
def test_systemd_limits(name: str, megabytes: int) -> None:
    lines = (ROOT / "deploy/systemd" / name).read_text().splitlines()
    assignments = " ".join(line.partition("=")[2] for line in lines if line.startswith("Environment="))

    assert f"CPUQuota={CORES[megabytes]:.0%}" in lines
    check_settings(dict(word.split("=") for word in assignments.split()), megabytes)
