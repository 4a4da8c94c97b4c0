"""Three real nodes for one test."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cortex.bench.cluster.local_cluster import LocalCluster, start_cluster

pytest.register_assert_rewrite("scenario")


@pytest.fixture(autouse=True)
def _fork_nodes(forked_nodes: None) -> None:
    """Fork the nodes in every test, also in those that start a cluster themselves."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    with start_cluster(tmp_path) as started:
        yield started
        for node in started.nodes:  # shown if the test failed
            print(f"--- log of {node.name}\n{node.read_log_tail()}")
