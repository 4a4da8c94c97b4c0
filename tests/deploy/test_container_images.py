"""Both images, run with a read-only root, no writable /tmp and no capabilities."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from containers import (
    PYTHON_VERSION,
    ROOT,
    SHARES_THE_IMAGES,
    WAIT_SECONDS,
    CommandFailed,
    Container,
    Podman,
    make_name,
)
from image_builds import SUITE, build_debian, run_build

from cortex.bench.cluster.local_node import wait_for
from cortex.sync.etcd.program import list_version_warnings

pytestmark = SHARES_THE_IMAGES


@pytest.fixture(scope="module")
def node(podman: Podman, node_image: str) -> Iterator[Container]:
    with podman.start(node_image) as container:
        container.create_key()
        yield container


def wait_until_found(container: Container, question: str, fact: str) -> None:
    def is_found() -> bool:
        return fact in str(container.request("POST", "/v1/search", query=question))

    wait_for(f"an answer to {question!r}", is_found, WAIT_SECONDS)


def test_the_dockerfiles_share_their_first_stages() -> None:
    node, edge = ((ROOT / name).read_text().split("\nFROM ") for name in ("Dockerfile", "Dockerfile.edge"))

    assert node[1:4] == edge[1:4]


@pytest.mark.parametrize("name", ["Dockerfile", "Dockerfile.edge"])
def test_the_default_base_has_the_tested_python_and_debian(name: str) -> None:
    assert f"\nARG BASE=python:{PYTHON_VERSION}-slim-{SUITE}\n" in (ROOT / name).read_text()


def test_a_base_without_python_stops_the_build(podman: Podman) -> None:
    with pytest.raises(CommandFailed, match=f"(?m)^unsuitable BASE: .* Python {PYTHON_VERSION} "):
        run_build(podman, ROOT / "Dockerfile.edge", ROOT, make_name(), f"BASE={build_debian(podman)}")


def test_a_node_runs_unprivileged_with_etcd_and_its_extras(podman: Podman, node: Container) -> None:
    script = "id -u; etcd --version; python -c 'import cryptography, minio, tree_sitter_go'; touch /tmp/a 2>&1 || true"

    lines = podman("exec", node.name, "sh", "-ec", script).splitlines()

    assert lines[0] == "10001"
    assert list_version_warnings(lines[1].removeprefix("etcd Version: ")) == []
    assert lines[-1].endswith("Read-only file system")


def test_a_key_is_needed_and_never_logged(podman: Podman, node: Container) -> None:
    assert node.client.get(f"{node.url}/v1/facts").status_code == 401
    assert "cortex key create" in podman.read_log(node.name)
    assert "ctx_" not in podman.read_log(node.name)


def test_the_health_check_passes_only_where_a_node_answers(node: Container) -> None:
    node.check_health()

    with pytest.raises(CommandFailed, match="Connection refused"):
        node.check_health(f"--env=CORTEX_SERVE_PORT={node.mcp_port}")


def test_device_syncs_with_its_hub_and_both_have_semantic_search(
    podman: Podman, node: Container, edge_image: str
) -> None:
    from_hub = "Invoices are sent on Mondays"
    from_device = "The greenhouse pump is broken"
    node.request("POST", "/v1/facts", content=from_hub)
    key = node.request("POST", "/v1/keys", name="device", scopes=["write"])["secret"]

    with podman.start(edge_image, CORTEX_HUB_URL=node.url, CORTEX_HUB_KEY=key) as device:
        device.create_key()
        device.call_tool("cortex_store", content=from_device)

        wait_until_found(device, "billing day", from_hub)
        wait_until_found(node, "irrigation failure", from_device)
        assert device.request("GET", "/v1/edge/health")["memory_mb_max"] == 256
        assert device.stop() == 0


@pytest.mark.soak
def test_a_device_with_tls_and_no_network_is_healthy_and_has_its_model(
    podman: Podman, edge_image: str, tmp_path: Path
) -> None:
    pem = tmp_path / "node.pem"
    podman.run_tool(
        "openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=node", "-keyout", pem, "-out", pem
    )
    pem.chmod(0o600)
    os.chown(pem, 10001, 10001)
    # The image's own address, in a network namespace that has loopback alone.
    settings = {
        "CORTEX_SERVE_HOST": "0.0.0.0",
        "CORTEX_SERVE_TLS_CERT": "/node.pem",
        "CORTEX_SERVE_TLS_KEY": "/node.pem",
    }

    with podman.create(edge_image, "--network=none", f"--volume={pem}:/node.pem:ro", **settings) as device:
        podman("start", device.name)
        assert "API key" in wait_for("its log", lambda: podman.read_log(device.name), WAIT_SECONDS)
        device.cortex("store", "Invoices are sent on Mondays")

        device.check_health()
        assert device.cortex("search", "billing day")["mode"] == "hybrid"
