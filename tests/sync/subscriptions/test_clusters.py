"""A cluster of three real members, as a subscriber and as a publisher."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.sync.hub.sites import Sites
from tests.sync.subscriptions.servers import BOOK, ask, create_key, list_facts, read_files

from cortex import requests as r
from cortex.bench.cluster.local_cluster import LocalCluster, start_cluster
from cortex.bench.cluster.local_node import LocalNode, wait_for
from cortex.errors import Conflict
from suites import needs_program

pytestmark = [pytest.mark.soak, needs_program("etcd")]

RULE = "Every service logs in JSON"
SECRET = "Zebra crossings hide the quokka ledger"


@pytest.fixture
def cluster(tmp_path: Path, forked_nodes: None) -> Iterator[LocalCluster]:
    with start_cluster(tmp_path) as cluster:
        yield cluster


def wait_for_texts(nodes: list[LocalNode], project: str, *texts: str) -> None:
    def list_texts(node: LocalNode) -> list[str]:
        return sorted(fact["content"] for fact in list_facts(node, project))

    wait_for(f"{texts} in {project}", lambda: all(list_texts(node) == sorted(texts) for node in nodes))


def wait_for_scrub(nodes: list[LocalNode], word: bytes) -> None:
    def is_scrubbed(node: LocalNode) -> bool:
        return not any(word in content for content in read_files(node.folder).values())

    wait_for(f"{word} to be scrubbed", lambda: all(map(is_scrubbed, nodes)))


def test_cluster_subscribes(cluster: LocalCluster, sites: Sites) -> None:
    publisher = sites("publisher").serve()
    key = publisher.make_key(scopes=["read"], projects=[BOOK])
    rule = publisher.store(RULE, project=BOOK)
    secret = publisher.store(SECRET, project=BOOK)
    doomed = publisher.store("We deploy on Fridays", project=BOOK)
    nodes = cluster.nodes

    def subscribe(node: LocalNode) -> Any:
        state = ask(node, "POST /v1/subscriptions", url=publisher.url, name=BOOK, key=key, yes=True)["subscription"]
        assert state["error"] is None
        return state

    copy = subscribe(nodes[0])["name"]
    wait_for_texts(nodes, copy, RULE, SECRET, doomed.content)
    with pytest.raises(Conflict, match="only one member subscribes"):
        subscribe(nodes[1])

    publisher.call(r.ReviseFact(id=rule.id, content="Every wombat logs in logfmt"))
    publisher.call(r.RetractFact(id=doomed.id))
    publisher.call(r.ForgetFact(id=secret.id))
    subscribe(nodes[0])
    wait_for_texts(nodes, copy, "Every wombat logs in logfmt")
    wait_for_scrub(nodes, b"quokka")

    ask(nodes[0], "POST /v1/subscriptions/end", source=copy, yes=True)
    wait_for_texts(nodes, copy)
    wait_for_scrub(nodes, b"wombat")

    subscribe(nodes[1])
    wait_for_texts(nodes, copy, "Every wombat logs in logfmt")
    assert [len(ask(node, "GET /v1/status")["subscriptions"]) for node in nodes] == [0, 1, 0]
    assert all(ask(node, "GET /v1/ledger/verify")["ok"] for node in nodes)


def test_cluster_publishes(cluster: LocalCluster, sites: Sites) -> None:
    nodes = cluster.nodes
    key = create_key(nodes[0], "partner", "read", BOOK)
    texts = [RULE, SECRET, "Tests run in CI"]
    facts = [ask(node, "POST /v1/facts", content=text, project=BOOK) for node, text in zip(nodes, texts, strict=True)]
    wait_for_texts(nodes, BOOK, *texts)
    reader = sites("reader")

    def subscribe(node: LocalNode) -> str:
        ask(node, "GET /v1/agents?consistency=linearizable")  # it knows the API key from here on
        state = reader.call(r.Subscribe(url=node.url, name=BOOK, key=key, yes=True)).subscription
        assert state.error is None
        return state.name

    copy = subscribe(nodes[0])
    assert reader.texts() == sorted(texts)
    wait_for("the subscriber's mark", lambda: ask(nodes[2], "GET /v1/status")["subscribers"])

    ask(nodes[1], f"PATCH /v1/facts/{facts[0]['id']}", content="Every service logs in logfmt")
    receipt = ask(nodes[2], f"POST /v1/facts/{facts[1]['id']}/forget")
    wait_for_texts(nodes, BOOK, "Every service logs in logfmt", "Tests run in CI")
    nodes[0].kill()
    nodes[0].start()
    cluster.wait_until_healthy()
    subscribe(nodes[0])
    assert "subscriber partner" in receipt["unconfirmed"]
    assert reader.texts() == ["Every service logs in logfmt", "Tests run in CI"]
    assert not any(b"quokka" in content for content in read_files(reader.folder).values())

    reader.call(r.Unsubscribe(source=copy, yes=True))
    subscribe(nodes[1])
    assert reader.texts() == ["Every service logs in logfmt", "Tests run in CI"]
