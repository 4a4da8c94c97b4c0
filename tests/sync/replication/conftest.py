"""Three nodes in memory."""

from pathlib import Path

import pytest
from tests.sync.replication.replicas import Clock, Replica


@pytest.fixture(scope="session")
def node_keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("keys")


@pytest.fixture
def trio(node_keys: Path) -> list[Replica]:
    clock = Clock()
    return [Replica(name, clock, node_keys) for name in ("ana", "ben", "cai")]
