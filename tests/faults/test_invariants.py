"""The post-fault checks detect real violations."""

from pathlib import Path

import pytest

from cortex.bench.cluster import invariants
from cortex.bench.cluster.local_cluster import start_cluster
from cortex.bench.cluster.workload import Workload


@pytest.mark.soak
def test_a_node_that_never_got_the_votes_and_facts_is_noticed(tmp_path: Path) -> None:
    with start_cluster(tmp_path / "a", 1) as written, start_cluster(tmp_path / "b", 1) as empty:
        workload = Workload(written)
        workload.cast_vote(written.nodes)
        workload.store_fact(written.nodes[0])

        violations = invariants.find_violations([*empty.nodes, *written.nodes], workload, seconds=0)

        assert [violation.partition(":")[0] for violation in violations] == ["diverged", "lost", "missing fact"]
        assert invariants.find_violations(written.nodes, workload) == []
