"""The Compose example for PostgreSQL. Tests pull no images, so a local server stands in for its database."""

import json
import os
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from containers import LIFE_SECONDS, ROOT, WAIT_SECONDS, CommandFailed, Podman
from manifests import COMPOSE, needs_clients, read_commands
from test_compose import ComposeProject, relax_health_check

import cortex
from cortex.bench.cluster.local_node import reserve_port, wait_for
from postgres_servers import PASSWORD, SIGNING_KEY, PostgresServer, needs_postgres, run_sql

pytestmark = needs_clients

FILE = ROOT / "deploy" / "compose" / "postgresql.yml"
SERVERS = ("server1", "server2")
SECRETS = {"POSTGRES_PASSWORD": PASSWORD, "CORTEX_SIGNING_KEY": SIGNING_KEY}
OVERRIDE = """
  {name}:
    image: {image}
    pull_policy: never
    restart: "no"
    build: !reset null
    ports: !reset []
    depends_on: !reset null
    network_mode: host
    healthcheck: {health_check}
    environment: {{CORTEX_SERVE_HOST: 127.0.0.1, CORTEX_SERVE_PORT: {port}, PGHOSTADDR: 127.0.0.1, PGPORT: {database}}}
"""


class ServersProject(ComposeProject):
    """Its containers are on loopback, and only podman asks for their health."""

    def _check_health(self) -> None:
        for name in SERVERS:
            with suppress(CommandFailed):
                self._podman("healthcheck", "run", f"{self.name}-{name}-1")


def test_the_file_needs_secrets_and_publishes_only_the_servers(tmp_path: Path) -> None:
    command = [COMPOSE, f"--file={FILE}", f"--env-file={os.devnull}", "config", "--format=json"]
    environment = {"HOME": str(tmp_path), "DOCKER_HOST": f"unix://{tmp_path}/none"}

    refused = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    services = json.loads(subprocess.check_output(command, env=environment | SECRETS))["services"]

    assert "openssl rand" in refused.stderr
    ports = [(port["host_ip"], port["published"]) for service in services.values() for port in service.get("ports", [])]
    assert sorted(ports) == [("127.0.0.1", "8481"), ("127.0.0.1", "8482")]
    assert Path(services["server1"]["build"]["context"]) == ROOT


@needs_postgres
@pytest.mark.soak
def test_two_read_only_containers_share_a_user(
    podman: Podman, node_image: str, postgres: PostgresServer, tmp_path: Path
) -> None:
    run_sql(postgres.make_url(), f"CREATE ROLE cortex SUPERUSER LOGIN PASSWORD '{PASSWORD}'")
    run_sql(postgres.make_url(), "CREATE DATABASE cortex")
    (tmp_path / "env").write_text("".join(f"{name}={value}\n" for name, value in SECRETS.items()))
    with ExitStack() as stack:
        socket = Path(stack.enter_context(tempfile.TemporaryDirectory()), "podman.sock")
        command = ["podman", "system", "service", f"--time={LIFE_SECONDS}", f"unix://{socket}"]
        stack.callback(stack.enter_context(subprocess.Popen(command, env=podman.environment)).kill)
        wait_for("podman's socket", socket.exists, WAIT_SECONDS)
        compose = ServersProject(podman, socket, tmp_path)
        ports = {name: reserve_port(stack) for name in SERVERS}
        shared = {
            "image": node_image,
            "health_check": relax_health_check(podman, node_image),
            "database": postgres.port,
        }
        services = [OVERRIDE.format(name=name, port=port, **shared) for name, port in ports.items()]
        compose.override.write_text("services:\n  postgres: !reset null" + "".join(services))
        files = [f"--env-file={tmp_path}/env", f"--file={FILE}", f"--file={compose.override}"]
        stack.callback(compose, *files, "down", "--volumes")

        _, created = [compose(*files, *words[4:]) for words in read_commands("Two servers on PostgreSQL")[2:]]

        key = created.split()[0]
        first, second = [
            stack.enter_context(cortex.open(f"http://127.0.0.1:{port}", key=key)) for port in ports.values()
        ]
        first.for_user("ana").add([{"role": "user", "content": "I am allergic to peanuts"}])
        hits = wait_for("a semantic hit", lambda: list(second.for_user("ana").search("nut intolerance")), WAIT_SECONDS)
        assert "peanuts" in hits[0].fact.content
        assert compose(*files, "exec", "server1", "find", "/data", "-writable", "-o", "-type", "f") == ""
