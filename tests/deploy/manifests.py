"""The manifests as kubectl renders them, and the commands that the docs show."""

import re
import shlex
import subprocess
from functools import cache
from typing import Any

import yaml
from containers import ROOT

from suites import needs

MANIFESTS = ROOT / "deploy" / "kubernetes"
KUBECTL = ROOT / ".venv" / "kubernetes" / "bin" / "kubectl"
COMPOSE = KUBECTL.with_name("docker-compose")
# The kustomizations with a workload; `monitoring` is the only other one.
WORKLOADS = (".", "backup", "upgrade", "restore", "edge", "edge-no-model")

needs_clients = needs("containers", KUBECTL.exists(), "make kubernetes")


@cache
def render(folder: str) -> str:
    return subprocess.check_output([KUBECTL, "kustomize", MANIFESTS / folder], env={}, text=True)


def find_objects(folder: str, *kinds: str) -> list[Any]:
    return [manifest for manifest in yaml.safe_load_all(render(folder)) if manifest["kind"] in kinds]


def read_pod_template(folder: str) -> Any:
    [workload] = find_objects(folder, "StatefulSet", "Deployment", "Job", "CronJob")
    return workload["spec"].get("jobTemplate", workload)["spec"]["template"]


def read_script(heading: str) -> str:
    """The first shell block under a heading of the deployment guide."""
    guide = (ROOT / "docs" / "guides" / "deploy.md").read_text()
    return re.search(rf"(?s)\n###? {heading}\n.*?```sh\n(.*?)```", guide)[1]


def read_commands(heading: str) -> list[list[str]]:
    return [shlex.split(line) for line in read_script(heading).splitlines()]
