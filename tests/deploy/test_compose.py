"""The commands of docs/guides/deploy.md, run by Docker Compose on a podman socket of the test's own."""

import json
import os
import shlex
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import pytest
from containers import LIFE_SECONDS, ROOT, SHARES_THE_IMAGES, CommandFailed, Podman, make_name
from manifests import COMPOSE, needs_clients, read_commands
from tests.faults.namespaces import private_network

from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.errors import Unavailable

MEMBERS = ("node1", "node2", "node3")
COMMAND_SECONDS = 600
HEALTH_SECONDS = 1

pytestmark = [needs_clients, SHARES_THE_IMAGES]


class ComposeProject:
    """Runs `docker compose ARGUMENTS` when called. `nodes` has a REST client for each service."""

    def __init__(self, podman: Podman, socket: Path, folder: Path) -> None:
        self.name = make_name()
        self.override = folder / "override.yml"
        self.nodes = {name: LocalNode(name, folder, 8484, 8485, 8486) for name in ("cortex", *MEMBERS)}
        self._podman = podman
        self._environment = {
            "HOME": str(folder),
            "DOCKER_HOST": f"unix://{socket}",
            "COMPOSE_PROJECT_NAME": self.name,
            "COMPOSE_FILE": f"{ROOT / 'docker-compose.yml'}:{self.override}",
        }

    def __call__(self, *arguments: str) -> str:
        deadline = time.monotonic() + COMMAND_SECONDS
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE}
        with subprocess.Popen([COMPOSE, *arguments], env=self._environment, text=True, **streams) as process:
            while time.monotonic() < deadline:
                with suppress(subprocess.TimeoutExpired):
                    output, _ = process.communicate(timeout=HEALTH_SECONDS)
                    assert process.returncode == 0, output
                    return output
                if "--wait" in arguments:
                    self._check_health()
            process.kill()
        raise CommandFailed(f"docker compose {arguments} does not end")

    def follow_docs(self, heading: str) -> None:
        _, created, _ = [self(*words[2:]) for words in read_commands(heading)]
        for node in self.nodes.values():
            node.key = created.split()[0]

    def _check_health(self) -> None:
        """Podman leaves the timer of health checks to systemd. Run the check of each node that has finished starting."""
        for node in self.nodes.values():
            with suppress(Unavailable, CommandFailed):
                node.call("GET", "/health/ready")
                self._podman("healthcheck", "run", f"{self.name}-{node.name}-1")


def relax_health_check(podman: Podman, image: str) -> str:
    """The image's health check as a Compose entry, with limits that a loaded machine cannot miss.

    Podman 4.3 ignores an entry that has no command. A minute after the start, one slow check would then fail `--wait`.
    """
    _, *command = json.loads(podman("image", "inspect", "--format={{json .HealthCheck.Test}}", image))
    script = shlex.join(command).replace("$", "$$")
    return json.dumps({"test": ["CMD-SHELL", script], "timeout": f"{COMMAND_SECONDS}s", "retries": 1000})


@pytest.fixture
def compose(podman: Podman, node_image: str, tmp_path: Path) -> Iterator[ComposeProject]:
    with private_network(4) as network, ExitStack() as stack:
        socket = Path(stack.enter_context(tempfile.TemporaryDirectory()), "podman.sock")
        command = ["podman", "system", "service", f"--time={LIFE_SECONDS}", f"unix://{socket}"]
        stack.callback(stack.enter_context(subprocess.Popen(command, env=podman.environment)).kill)
        project = ComposeProject(podman, socket, tmp_path)
        for node in project.nodes.values():
            network.attach(node)
        hosts = [f"{node.name}:{node.host}" for node in project.nodes.values()]
        health_check = relax_health_check(podman, node_image)
        services = [
            f"""
            {node.name}:
              image: {node_image}
              pull_policy: never
              build: !reset null
              ports: !reset []
              healthcheck: {health_check}
              network_mode: ns:/run/netns/{node.launcher[-1]}
              extra_hosts: {hosts}"""
            for node in project.nodes.values()
        ]
        project.override.write_text("services:" + "".join(services))
        wait_for("podman's socket", socket.exists)
        stack.callback(project, "--profile", "cluster", "down", "--volumes")
        yield project


def list_texts(node: LocalNode) -> list[str]:
    return [fact["content"] for fact in node.call("GET", "/v1/facts")["facts"]]


def test_the_file_builds_the_image_and_publishes_on_loopback_only(tmp_path: Path) -> None:
    options = ["--file=docker-compose.yml", f"--env-file={os.devnull}", "--profile=cluster"]
    environment = {"HOME": str(tmp_path), "DOCKER_HOST": f"unix://{tmp_path}/none"}

    config = subprocess.check_output([COMPOSE, *options, "config", "--format=json"], cwd=ROOT, env=environment)

    services = json.loads(config)["services"].values()
    ports = [(port["host_ip"], port["published"], port["target"]) for one in services for port in one["ports"]]
    assert [("127.0.0.1", str(port), 8484) for port in range(8481, 8485)] == sorted(ports)
    assert all(Path(one["build"]["context"], one["build"]["dockerfile"]).is_file() for one in services)


def test_three_commands_store_a_first_fact(compose: ComposeProject) -> None:
    compose.follow_docs("Compose")

    assert list_texts(compose.nodes["cortex"]) == ["Invoices are sent on the 3rd"]


@pytest.mark.soak
def test_three_commands_form_a_cluster_that_outlasts_its_containers(compose: ComposeProject, podman: Podman) -> None:
    compose.follow_docs("Three nodes")
    nodes = [compose.nodes[name] for name in MEMBERS]
    for node in nodes:
        wait_for("the fact", partial(list_texts, node))
    cluster = nodes[0].call("GET", "/v1/cluster/status")["cluster"]

    compose("--profile", "cluster", "down")
    podman("volume", "rm", f"{compose.name}_node1")
    compose("up", "-d", "--wait", *MEMBERS)

    for node in nodes:
        assert cluster == node.call("GET", "/v1/cluster/status")["cluster"]
        assert list_texts(node) == ["Invoices are sent on the 3rd"]
