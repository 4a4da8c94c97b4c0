"""Podman and the two images, which are built once for all test processes."""

from collections.abc import Iterator

import pytest
from containers import Podman, can_mount, find_obstacle
from image_builds import build_image, open_store

from suites import skip_for_privilege

# The first test that needs an image builds it.
BUILD_SECONDS = 1800


def pytest_itemcollected(item: pytest.Item) -> None:
    if "podman" in getattr(item, "fixturenames", ()) and not item.get_closest_marker("soak"):
        item.add_marker(pytest.mark.timeout(BUILD_SECONDS))


@pytest.fixture(scope="session")
def podman(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Podman]:
    if not can_mount():
        skip_for_privilege("mmdebstrap and podman need root with the right to mount")
    if obstacle := find_obstacle():
        pytest.skip(obstacle)
    with open_store(tmp_path_factory.mktemp("podman")) as podman:
        yield podman


@pytest.fixture(scope="session")
def node_image(podman: Podman) -> str:
    return build_image(podman, "Dockerfile")


@pytest.fixture(scope="session")
def edge_image(podman: Podman) -> str:
    return build_image(podman, "Dockerfile.edge")
