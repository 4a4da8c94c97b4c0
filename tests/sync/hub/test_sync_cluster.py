"""A device whose hub is a member of a cluster."""

from contextlib import suppress
from pathlib import Path

import pytest
from sites import Sites, wait_for

from cortex.bench.cluster.local_cluster import start_cluster
from cortex.errors import Unavailable
from cortex.requests import CastVote, ReadHubStatus, SetHub, ShowFact
from suites import needs_program


@pytest.mark.soak
@needs_program("etcd")
@pytest.mark.usefixtures("forked_nodes")
def test_device_syncs_with_any_member(sites: Sites, tmp_path: Path) -> None:
    laptop = sites("laptop")

    def is_in_step() -> bool:
        with suppress(Unavailable):
            return laptop.sync().ok and laptop.call(ReadHubStatus()).in_step
        return False

    with start_cluster(tmp_path) as cluster:
        first = cluster.nodes[0]
        key = first.call("POST", "/v1/keys", {"name": "laptop", "scopes": ["write"]})["secret"]
        for node in cluster.nodes:
            node.call("GET", "/v1/agents?consistency=linearizable")  # it knows the key from here on
            laptop.call(SetHub(url=node.url, key=key))
            fact = laptop.store(f"through {node.name}")
            laptop.call(CastVote(id=fact.id, vote=-1, reason="no"))
            wait_for(is_in_step)
            assert laptop.call(ShowFact(id=fact.id)).objection.reason == "no"

        def count_objections() -> int:
            pages = [node.call("GET", "/v1/facts?project=work") for node in cluster.nodes]
            return sum(bool(fact.get("objection")) for page in pages for fact in page["facts"])

        wait_for(lambda: count_objections() == 9)
