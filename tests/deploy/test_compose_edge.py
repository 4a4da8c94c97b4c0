"""The device commands of docs/guides/deploy.md, run by Docker Compose on a podman socket of the test's own."""

import json
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from containers import LIFE_SECONDS, ROOT, WAIT_SECONDS, CommandFailed, Podman
from manifests import needs_clients, read_commands
from test_compose import ComposeProject, relax_health_check

from cortex.bench.cluster.local_node import wait_for

OVERRIDE = """
services:
  edge:
    image: {image}
    pull_policy: never
    build: !reset null
    ports: !reset []
    network_mode: none
    healthcheck: {health_check}
"""


class DeviceProject(ComposeProject):
    """Its one container has no network, so only podman can ask for its health."""

    def _check_health(self) -> None:
        with suppress(CommandFailed):
            self._podman("healthcheck", "run", f"{self.name}-edge-1")


@needs_clients
@pytest.mark.soak
def test_three_commands_store_a_first_fact_on_a_device(podman: Podman, edge_image: str, tmp_path: Path) -> None:
    with ExitStack() as stack:
        socket = Path(stack.enter_context(tempfile.TemporaryDirectory()), "podman.sock")
        command = ["podman", "system", "service", f"--time={LIFE_SECONDS}", f"unix://{socket}"]
        stack.callback(stack.enter_context(subprocess.Popen(command, env=podman.environment)).kill)
        wait_for("podman's socket", socket.exists, WAIT_SECONDS)
        compose = DeviceProject(podman, socket, tmp_path)
        health_check = relax_health_check(podman, edge_image)
        compose.override.write_text(OVERRIDE.format(image=edge_image, health_check=health_check))
        files = ["--env-file=/dev/null", f"--file={ROOT}/docker-compose.edge.yml", f"--file={compose.override}"]
        stack.callback(compose, *files, "down", "--volumes")

        for words in read_commands("A small device"):
            assert words[:4] == ["docker", "compose", "-f", "docker-compose.edge.yml"]
            compose(*files, *words[4:])

        assert "The pump runs at dawn" in compose(*files, "exec", "edge", "cortex", "search", "pump")
        assert json.loads(podman("inspect", f"{compose.name}-edge-1"))[0]["HostConfig"]["Memory"] == 256 << 20
