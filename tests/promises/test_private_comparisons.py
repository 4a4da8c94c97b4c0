"""The audit, the graph and a store's similar facts read private facts like shared ones, and keep them private."""

import asyncio
import random
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from uuid import uuid4

import apsw
import httpx2
import pytest

import cortex
from cortex import settings
from cortex.app import open_app
from cortex.client.client import Client
from cortex.dispatch.idempotency import IdempotentRequests
from cortex.errors import Conflict
from cortex.memory.audit import audit_rules
from cortex.memory.ops.facts import audit_samples, graph
from cortex.memory.ops.facts.write import ForgetFact, StoreFact, store
from nodes import Node, run_server

TEXTS = [
    "Invoices are sent on the 3rd of each month",
    "The API listens on port 8080",
    "Deploy the shop on Fridays",
    "Sessions are stored in Redis",
    "The nightly backup is written to the Frankfurt bucket",
    "CI pushes with ghp_" + "aB3dE5fG7hJ9kL1mN3pQ5rS7tU9vW1xY3zA5",
    "Thanks, looks good!",
    "Note: invoices are sent on the 3rd of each month.",
    "The API listens on port 9090",
    "Do not deploy the shop on Fridays",
    "Sessions are kept in Redis",
    "The nightly backup is now written to the Dublin bucket instead",
]
CHAIN = [
    "Ana owns `billing.py`",
    "`billing.py` uses `quokka.py`",
    "`quokka.py` uses `ledger.py`",
    "Bo owns `ledger.py`",
]

Opener = Callable[[], Any]
only_as_client = pytest.mark.parametrize("open_memory", ["client"], indirect=True)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with run_server(tmp_path_factory.mktemp("server")) as started:
        yield started


@pytest.fixture(params=["local", "client"])
def open_memory(request: pytest.FixtureRequest, tmp_path: Path, node: Node) -> Opener:
    """A function that opens a new project, in a local database or as a server's client."""
    server = {"url": node.url, "key": node.key} if request.param == "client" else {}
    return lambda: cortex.open(home=tmp_path, project=f"p{uuid4().hex}", embedder_kind="none", **server)


@pytest.fixture
def sent_requests(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """The requests that clients send to the server."""
    requests = []
    call = Client.send_request

    async def record(client: Client, request: Any, **options: Any) -> Any:
        requests.append(request)
        return await call(client, request, **options)

    monkeypatch.setattr(Client, "send_request", record)
    return requests


def audit_texts(open_memory: Opener, private: list[str], **options: Any) -> list[tuple[str, str, list[str]]]:
    with open_memory() as memory:
        for day, text in enumerate(TEXTS, 1):
            memory.store(text, private=text in private, valid_from=f"2026-01-{day:02}", allow_secret=True)
        report = memory.audit(**options)
    assert len(TEXTS) == report.looked_at == report.facts
    return sorted((each.kind, each.why, [fact.says for fact in each.facts]) for each in report.findings)


def test_a_private_third_changes_no_audit_finding(open_memory: Opener) -> None:
    expected = audit_texts(open_memory, [])
    assert {kind for kind, _, _ in expected} == {"secret", "junk", "duplicate", "contradiction", "update"}
    shuffled = random.Random(7).sample(TEXTS, len(TEXTS))
    for third in range(3):
        assert audit_texts(open_memory, shuffled[third::3]) == expected


def test_audit_pages_report_each_fact_once(open_memory: Opener, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit_samples, "AUDIT_FACTS_MAX", 2)
    monkeypatch.setattr(audit_samples, "AUDIT_STEP_FACTS", 2)
    words = [f"word{number}" for number in range(8)]
    with open_memory() as memory:
        for word in words:
            memory.store(word, private=word in words[::3])
        pages = [memory.audit()]
        while pages[-1].next:
            pages.append(memory.audit(before=pages[-1].next))
    assert words == sorted(each.facts[0].says for page in pages for each in page.findings)


def test_graph_joins_private_and_shared_facts(open_memory: Opener, sent_requests: list[Any]) -> None:
    def read_graph(private: list[str]) -> list[Any]:
        sent_requests.clear()
        with open_memory() as memory:
            for text in CHAIN:
                memory.store(text, private=text in private)
            edges = memory.graph("billing.py", depth=3).edges
            relations = {(edge.subject, edge.predicate, edge.object, edge.weight) for edge in edges}
            return [memory.entities(), relations, memory.path("billing.py", "ledger.py").nodes]

    expected = read_graph([])
    assert [node.name for node in expected[2]] == ["billing.py", "quokka.py", "ledger.py"]
    assert read_graph(CHAIN[::2]) == expected
    assert read_graph(CHAIN[1:3]) == expected
    assert "quokka" not in str(sent_requests)


def test_the_joined_graph_leaves_out_a_false_fact(open_memory: Opener) -> None:
    with open_memory() as memory:
        facts = [memory.store(text, private=text == CHAIN[0]) for text in CHAIN]
        assert memory.path("Ana", "ledger.py").edges

        memory.resolve(facts[1].id, "false")

        assert memory.path("Ana", "ledger.py").edges == []
        assert memory.path("Ana", "ledger.py", as_of="0s").edges == []


@only_as_client
def test_graph_says_if_the_server_has_too_many_facts(open_memory: Opener, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(graph, "GRAPH_FETCHED_MAX", 1)
    with open_memory() as memory:
        for text in CHAIN:
            memory.store(text, private="quokka" in text)
        assert "private facts were left out" in memory.graph("billing.py").notes[0]
        assert "only the server's newest" in memory.graph("quokka.py").notes[0]
        assert memory.graph("billing.py").exit_code == 1
        assert memory.call(graph.ListEntities()).exit_code == 1
        assert memory.path("billing.py", "Ana").exit_code == 1


def test_old_private_fact_is_confirmed_without_a_vote(open_memory: Opener, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit_rules, "FLAW_OLD_DAYS", 0)
    with open_memory() as memory:
        fact = memory.store("The office is in Berlin", private=True)
        assert memory.audit().findings[0].settle[0] == f"cortex revise {fact.id[-8:]} --confirm"

        memory.revise(fact.id, confirm=True)

        assert memory.audit().findings == []
        assert memory.list_facts(stale=True) == []
        assert memory.revise(fact.id, confirm=True).revision == 2


def test_stored_fact_resembles_facts_of_both_databases(open_memory: Opener, sent_requests: list[Any]) -> None:
    with open_memory() as memory:
        first = memory.store("The standup is held in the kitchen")
        private = memory.store("The standup is held in the quokka room", private=True, compare=True)
        last = memory.store("The standup is held in the garden", compare=True)
        memory.audit()
    assert ([] if sent_requests else [first.id]) == [fact.id for fact in private.nearest]
    assert {fact.id for fact in last.nearest} == {first.id, private.id}
    assert "quokka" not in str(sent_requests)
    assert private.id not in str(sent_requests)


@only_as_client
def test_private_store_sends_no_request(open_memory: Opener, sent_requests: list[Any]) -> None:
    with open_memory() as memory:
        first = memory.store("The standup is held in the kitchen", private=True)
        second = memory.store("The standup is held in the garden", private=True, compare=True)
    assert sent_requests == []
    assert [fact.id for fact in second.nearest] == [first.id]


def test_api_key_gets_no_private_fact_of_the_servers_owner(node: Node) -> None:
    with cortex.open(node.db, home=node.db.parent, project="here", embedder_kind="none") as owner:
        owner.store("`billing.py` uses `quokka.py` for invoices", private=True)
    with httpx2.Client(base_url=f"{node.url}/v1", headers={"Authorization": f"Bearer {node.key}"}) as http:
        responses = [
            http.post("/facts", json={"content": "`billing.py` uses `tax.py` for invoices", "compare": True}),
            http.post("/audit", json={}),
            http.post("/audit", json={"sample": True}),
            http.get("/entities"),
            http.get("/graph?entity=billing.py"),
        ]
    assert "quokka" not in "".join(response.raise_for_status().text for response in responses)


@pytest.mark.parametrize("forgotten", ["quokka room", "garden"])
def test_owner_can_retry_until_either_database_forgets(tmp_path: Path, forgotten: str) -> None:
    config = settings.load(flags={"home": tmp_path, "project": "shop", "embedder_kind": "none"})
    with closing(open_app(config, face="rest")) as app:

        def send(place: str) -> Any:
            request = StoreFact(content=f"The standup is held in the {place}", private="quokka" in place, compare=True)
            return asyncio.run(IdempotentRequests().call(app.context, store, request, "/v1/facts", place))

        stored = {place: send(place) for place in ("quokka room", "garden", "quokka hall")}
        assert "quokka" in str(stored["garden"])
        assert stored == {place: send(place) for place in stored}
        for path, foreign in ((config.db, "quokka"), (config.private_db, "garden")):
            with closing(apsw.Connection(str(path))) as database:
                assert foreign not in str(database.execute("SELECT answer FROM repeat").fetchall())

        asyncio.run(app.call(ForgetFact(id=stored[forgotten].id)))
        with pytest.raises(Conflict):
            send("quokka hall")
